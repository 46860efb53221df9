package rejection

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// An entry outlives its cause, so the advice follows what has become of the topic.
func TestAdviceForParkedEventsFollowsTheirDeletedTopic(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres"))
	f.Topics, f.Types = f.Topics[:1], f.Types[:1]
	f.WithTopics().WithDeadLetter()
	f.Set("OUTBOXD_REJECT_AFTER=1s")
	p := f.StartActive()
	f.CommitEvent("old", 1)
	f.WaitKey("old")
	p.Stop(t)

	harness.DeleteTopic(t, f.Topics[0])
	p = f.StartActive()
	f.CommitEvent("new", 1)
	f.WaitMetric(p, "outboxd_parked_events", 1)
	advised := func() string { return strings.Join(f.StatusCommands(), "; ") }
	requireDeletionNamed(f, p)
	expect.Equal(t, "commands without the topic", advised(), "outboxd recover; outboxd parked release --all")
	p.Stop(t)
	p = f.StartActive()
	expect.Equal(t, "commands after a restart", advised(), "outboxd recover; outboxd parked release --all")
	requireDeletionNamed(f, nil)

	f.CreateTopic(f.Topics[0], e2e.Partitions, nil)
	expect.Equal(t, "commands with an empty topic", advised(), "outboxd verify; outboxd parked release --all")

	p.Stop(t)
	f.Run(0, "recover", "--yes")
	f.StartActive()
	expect.Equal(t, "commands after the recovery", advised(), "outboxd parked release --all")
	for _, args := range [][]string{{"parked", "list"}, {"parked", "show", f.Topics[0]}} {
		printed := e2e.PastedLines(f.Run(0, args...))
		expect.Equal(t, "last line of parked "+args[1], printed[len(printed)-1], "outboxd parked release '"+f.Topics[0]+"'")
		expect.Lacks(t, "parked "+args[1], strings.Join(printed, "\n"), "outboxd setup")
	}
	f.Paste(advised())
	f.RequireRecords(2)
	f.Verify(0, "--wait")
}

// requireDeletionNamed requires that every report advises a recovery, and none the topic's creation. p may be nil.
func requireDeletionNamed(f *e2e.Fixture, p *harness.Process) {
	f.T.Helper()
	reports := map[string]string{"status": f.StatusOnOneLine(), "check": f.Reported("kafka.topic")}
	if len(f.ParkedList()) > 0 {
		reports["parked list"] = f.Run(0, "parked", "list")
	}
	if p != nil {
		reports["log"] = p.Log()
	}
	for name, text := range reports {
		text = strings.ToLower(strings.Join(strings.Fields(text), " "))
		expect.Contains(f.T, name, text, "was deleted", "outboxd recover")
		for _, wrong := range []string{"create it", "--create", "outboxd setup", "if the topic was deleted", "nothing is lost"} {
			expect.Lacks(f.T, name, text, wrong)
		}
	}
}

// The topic is deleted under a producer that has written to it.
//
//test:tier nightly=mysql
func TestDeletedTopicIsNamedAtOnce(t *testing.T) {
	e2e.EachAlternatingMode(t, 0, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, f *e2e.Fixture) {
		f.Topics, f.Types = f.Topics[:1], f.Types[:1]
		f.WithTopics().EnableCommands()
		f.Set("OUTBOXD_REJECT_AFTER=1h", "OUTBOXD_DRAIN_TIMEOUT=1s") // the recovery waits for the event in flight
		p := f.StartActive()
		f.CommitEvent("old", 1)
		f.Verify(0, "--wait")

		harness.DeleteTopic(t, f.Topics[0])
		f.CommitEvent("old", 1)
		p.WaitLog(t, "topic was deleted", 0)
		requireDeletionNamed(f, p)
		f.RequireVerdict(1, `Not verified: topic "`+f.Topics[0]+`" was deleted, and 1 event is missing from Kafka.`, "verify")
		f.Paste(f.StatusCommands()...)
		harness.Eventually(t, "both events are in the topic", func() bool { // exactly-once may have parked the second
			return len(harness.RecordsAt(t, f.Level, f.Topics...)) == 2
		})
		f.Verify(0, "--wait")
	})
}
