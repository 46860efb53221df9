package upgrade

import (
	"slices"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/stored"
)

// The current version and the release are a pair, and take over from each other under load. The current one then finds
// no break, although the topics have grown without it. After a real loss, the release takes over a checkpoint that has one.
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
		takeOver(c.current, kill)
		stopLoad()
		active.Stop(t)

		expect.Lacks(t, "the log after the release's second turn", active.Log(), harness.BreakMessage)
		expect.Contains(t, "verify", c.offline(c.current, 1, "verify", "--allow-repeats").Stdout(), "missing")
	})
}

func TestRecoverSaysToStopAnInstanceOfTheRelease(t *testing.T) {
	forEachTurn(t, rotation{{{service: "postgres", mode: topicCheckpoint}, {service: "mysql", mode: topicCheckpoint}}}, func(t *testing.T, c *connector) {
		c.set("OUTBOXD_DRAIN_TIMEOUT=1s")
		active := c.start(c.released)
		active.WaitActive(t)
		stopLoad := c.startLoad()
		c.waitForOwnCheckpoint(active)
		stopLoad()

		arguments := []string{"recover", "--all-missing", "--yes"}
		refused := harness.Start(t, harness.Command{Binary: c.current, Args: arguments, Env: c.Env, Dir: c.dir})
		expect.Equal(t, "exit code", refused.Wait(t), 2)
		expect.Contains(t, "the refusal", refused.Log(), "lease_held", "stop every instance", "0.8.0")
		expect.Equal(t, "the release's state", active.Status()["state"], any("active"))
		active.Stop(t)
		c.offline(c.current, 0, arguments...)
	})
}
