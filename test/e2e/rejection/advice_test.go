package rejection

import (
	"slices"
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
	advised := func() string {
		return strings.Join(slices.DeleteFunc(f.StatusCommands(), func(c string) bool { return c == "outboxd parked list" }), "; ")
	}
	expect.Contains(t, "commands without the topic", advised(), "--create")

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
