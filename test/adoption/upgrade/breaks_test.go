package upgrade

import (
	"maps"
	"slices"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/stored"
)

// The current version and the release are a pair, and take over from each other under load. Neither finds a break in
// the other's ends. After a real loss, each keeps the break that is stored, and does not report it as a second one.
func TestPairWithTheReleaseBreaksOnlyAfterALoss(t *testing.T) {
	setups := []setup{{service: "postgres", mode: topicCheckpoint}, {service: "postgres", mode: exactlyOnce}}
	forEachSetup(t, setups, func(t *testing.T, c *connector) {
		c.set("OUTBOXD_NAME=" + harness.Unique("pair-"))
		topic := c.Topics[0]
		active := c.start(c.current)
		active.WaitActive(t)
		takeOver := func(binary string, end func(*harness.Process)) {
			t.Helper()
			standby := c.start(binary)
			c.waitFor(standby, "the standby", func() bool { return standby.Status()["role"] == "standby" })
			end(active)
			active = standby
			c.waitForOwnCheckpoint(active)
		}
		stop, kill := func(p *harness.Process) { p.Stop(t) }, (*harness.Process).Kill
		requireStored := func(when string, hasBreak bool) {
			t.Helper()
			c.waitFor(active, "ends "+when, func() bool { return stored.Load(t, c.Env).Total(topic) > 0 })
			expect.Equal(t, "a break is stored "+when, stored.Load(t, c.Env).HasBreak, hasBreak)
		}

		stopLoad := c.startLoad()
		c.waitForOwnCheckpoint(active)
		requireStored("at first", false)
		takeOver(c.released, kill)
		c.command(c.current, active, "purge", "--older-than", "0s", "--dry-run")
		takeOver(c.current, stop)
		requireStored("after the release's turn", false)
		c.command(c.current, active, "verify", "--allow-repeats")

		// With enough events, the next write to any partition is below its end.
		c.waitFor(active, "an end for each partition", func() bool {
			ends := stored.Load(t, c.Env).Ends[topic]
			return len(ends) == 3 && slices.Min(ends) > 10
		})
		harness.DeleteTopic(t, topic)
		harness.CreateTopic(t, topic, 3, nil)
		active.WaitLog(t, harness.BreakMessage, 0)
		c.waitFor(active, "a stored break", func() bool { return stored.Load(t, c.Env).HasBreak })
		requireStored("after the loss", true)
		c.command(c.released, active, "checkpoint", "show")
		takeOver(c.released, stop)
		requireStored("during the release's second turn", true)
		expect.Lacks(t, "the log of the release's second turn", active.Log(), harness.BreakMessage)
		takeOver(c.current, kill)
		requireStored("after the release's second turn", true)
		stopLoad()
		active.Stop(t)

		expect.Lacks(t, "the log after the release's second turn", active.Log(), harness.BreakMessage)
		expect.Contains(t, "verify", c.offline(c.current, 1, "verify", "--allow-repeats").Stdout(), "missing")
	})
}

// Each version's command reads the other one's labels, and borrows its lease only if their settings are the same.
func TestRecoverBorrowsTheLeaseOfTheOtherVersion(t *testing.T) {
	forEachTurn(t, rotation{{{service: "postgres", mode: topicCheckpoint}, {service: "mysql", mode: topicCheckpoint}}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		arguments := []string{"recover", "--all-missing", "--yes"}
		otherSettings := maps.Clone(c.Env)
		otherSettings["OUTBOXD_KAFKA_PARTITIONER"] = "crc32"
		for _, step := range []struct{ lends, borrows string }{{c.released, c.current}, {c.current, c.released}} {
			active := c.start(step.lends)
			active.WaitActive(t)
			refused := harness.Start(t, harness.Command{Binary: step.borrows, Args: arguments, Env: otherSettings, Dir: c.dir})
			expect.Equal(t, "the exit code with other settings", refused.Wait(t), 2)
			expect.Contains(t, "the refusal", refused.Log(), "lease_held", "differs from this command in OUTBOXD_KAFKA_PARTITIONER")
			expect.Lacks(t, "the instance's log", active.Log(), "lending the lease")

			c.command(step.borrows, active, arguments...)
			active.WaitLog(t, "lending the lease", 0)
			o.commit("delivered", 3, 0)
			c.Tail.WaitEvents(t, len(o.events))
			active.Stop(t)
		}
		o.expectPublished()
	})
}
