package cluster

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/stored"
)

// Each delivery mode ends its alarm in the way that it does not in TestUncleanElectionBreaksTheTopic.
func TestRecreatedTopicBreaks(t *testing.T) {
	for delivery, end := range map[string]func(*pair){atLeastOnce: (*pair).giveUpAsPrinted, exactlyOnce: (*pair).recoverAsPrinted} {
		t.Run(delivery, func(t *testing.T) {
			c := startPair(t, delivery)
			c.deliver(100)
			c.Tail.WaitEvents(t, 200)
			harness.DeleteTopic(t, c.Topics[0])
			waitTopicDeleted(t, c.Topics[0])
			harness.CreateTopic(t, c.Topics[0], pairPartitions, nil)
			c.requireLastingAlarm()
			end(c)
		})
	}
}

// requireLastingAlarm is for an idle connector that does not purge, after every partition of its first topic has lost
// records. The second topic has not, so the harness allows it no break.
func (c *pair) requireLastingAlarm() {
	t := c.t
	t.Helper()
	c.requireAllShort()
	name := lossNamedIn(t, c.run(1, "outboxd purge --older-than 0s --dry-run"))
	expect.Equal(t, "the name that verify prints", lossNamedIn(t, c.run(1, "outboxd verify")), name)
	expect.Equal(t, "a break is stored before the next write", stored.Load(t, c.Env).HasBreak, false)

	delivered := c.delivered()
	c.insert()
	c.requireAlarm("after the next write", name)
	c.waitSaved(delivered + 1)
	c.deliver(20) // reaches the other partitions
	c.requireAlarm("after writes to every partition", name)
	expect.Equal(t, "errors about the break", countBreaks(c.active), 1)

	c.crash()
	c.requireAlarm("after a takeover", name)
	c.stop()
	c.start()
	c.requireAlarm("after a restart", name)
	c.deliver(20)
	c.requireAlarm("after the successor's writes", name)
	expect.Equal(t, "the successor's errors about the break", countBreaks(c.active), 0)
}

// requireAllShort requires that every partition of the first topic is below its stored end.
func (c *pair) requireAllShort() {
	c.t.Helper()
	ends := stored.Load(c.t, c.Env).Ends[c.Topics[0]]
	watermarks := listWatermarks(c.t, c.Topics[0])
	expect.Equal(c.t, "partitions with an end", len(ends), pairPartitions)
	for partition, end := range ends {
		if watermarks[partition] >= end {
			c.t.Fatalf("%s: the watermarks are %v, and the ends %v", c.delivery, watermarks, ends)
		}
	}
}

// requireAlarm waits for the alarm, and requires that it is about one loss with that name.
func (c *pair) requireAlarm(when, name string) {
	c.t.Helper()
	harness.Eventually(c.t, c.delivery+" raises the alarm "+when, func() bool { return c.knownLosses() > 0 })
	expect.Equal(c.t, lossGauge+" "+when, c.knownLosses(), 1)
	expect.Equal(c.t, "the loss in the status "+when, lossNamedIn(c.t, c.run(0, "outboxd status")), name)
}

func (c *pair) knownLosses() float64 {
	c.t.Helper()
	n, ok := c.active.Metric(lossGauge)
	if !ok {
		c.t.Fatalf("%s has no %s", c.delivery, lossGauge)
	}
	return n
}

// giveUpAsPrinted ends the alarm with the status's last command.
func (c *pair) giveUpAsPrinted() {
	c.t.Helper()
	c.run(0, printed(c.t, c.run(0, "outboxd status"), "outboxd purge")+" --yes")
	harness.Eventually(c.t, "the alarm ends", func() bool { return c.knownLosses() == 0 })
	c.crash()
	c.requireQuiet()
	c.run(0, "outboxd purge --older-than 0s --yes")
	expect.Equal(c.t, "rows after a purge", len(c.DB.CommittedEvents(c.t, harness.Plain.Checker())), 0)
	c.stop()
}

// recoverAsPrinted ends the alarm with the status's first command, and those that follow from it.
func (c *pair) recoverAsPrinted() {
	c.t.Helper()
	findings := c.run(1, printed(c.t, c.run(0, "outboxd status"), "outboxd verify"))
	c.stop()
	refusal := c.run(2, printed(c.t, findings, "outboxd recover")+" --yes") // Kafka has later events of the same aggregates
	c.run(0, printed(c.t, refusal, "outboxd recover")+" --yes")
	c.start()
	c.requireQuiet()
	c.run(0, "outboxd purge --older-than 0s --dry-run")
	c.stop()

	report := checker.Check(c.DB.CommittedEvents(c.t, harness.Plain.Checker()), harness.RecordsAt(c.t, checker.Committed, c.Topics...))
	c.t.Logf("%s after the recovery: %s", c.delivery, report.Summary())
	expect.Equal(c.t, "missing events", report.Missing.Count, 0)
}

// requireQuiet writes to every partition, and requires that this raises no alarm.
func (c *pair) requireQuiet() {
	c.t.Helper()
	c.deliver(20)
	requireEndsWithoutBreak(c.t, c.Outbox)
	expect.Equal(c.t, lossGauge+" after the end of the alarm", c.knownLosses(), 0)
	expect.Equal(c.t, "errors about a break after the end of the alarm", countBreaks(c.active), 0)
}

func countBreaks(p *harness.Process) int {
	return len(slices.DeleteFunc(p.Lines(), func(l harness.Line) bool { return !strings.HasPrefix(l.Msg, harness.BreakMessage) }))
}

var lossName = regexp.MustCompile(`--give-up (loss-\w+)`)

// lossNamedIn returns the name of the only loss that an output offers to give up.
func lossNamedIn(t *testing.T, output string) string {
	t.Helper()
	var names []string
	for _, match := range lossName.FindAllStringSubmatch(output, -1) {
		names = append(names, match[1])
	}
	if names = slices.Compact(names); len(names) != 1 {
		t.Fatalf("the losses are %q, want one:\n%s", names, output)
	}
	return names[0]
}

// printed returns the first command with a prefix that an output has on a line of its own, or between backticks.
func printed(t *testing.T, output, prefix string) string {
	t.Helper()
	match := regexp.MustCompile("(?m)(?:^ +|`)(" + prefix + "[^`\n]*)").FindStringSubmatch(output)
	if match == nil {
		t.Fatalf("no %s in:\n%s", prefix, output)
	}
	return match[1]
}
