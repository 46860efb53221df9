package upgrade

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// streamingSetups is shared by two tests that take opposite turns. Each test has every mode, and together they have every
// kind of position.
func streamingSetups() rotation {
	return rotation{
		{{service: "postgres", mode: exactlyOnce}, {service: "postgres", mode: topicCheckpoint}},
		{{service: "mysql", mode: topicCheckpoint}, {service: "mysql-nogtid", mode: fileCheckpoint}},
		{{service: "mariadb", mode: fileCheckpoint, settings: []string{"OUTBOXD_MYSQL_POSITION=file"}}, {service: "mariadb", mode: exactlyOnce}},
		{{service: "postgres", mode: fileCheckpoint, extra: true}, {service: "mysql", mode: exactlyOnce, extra: true}},
	}
}

// A standby of the other version takes over after a clean stop, without duplicates.
func TestRollingUpgradeAndRollback(t *testing.T) {
	forEachTurn(t, streamingSetups(), func(t *testing.T, c *connector) {
		c.upgradeAndRollBack(0, func(old *harness.Process, binary string) *harness.Process {
			standby := c.start(binary)
			c.waitFor(standby, "the standby", func() bool { return standby.Status()["role"] == "standby" })
			old.Stop(t)
			return standby
		})
	})
}

// The other version resumes after SIGKILL, with no more duplicates than any crash causes.
func TestUpgradeAndRollbackAfterCrash(t *testing.T) {
	forEachTurn(t, streamingSetups().shifted(), func(_ *testing.T, c *connector) {
		c.upgradeAndRollBack(2*crashDuplicates, func(old *harness.Process, binary string) *harness.Process {
			old.Kill()
			return c.start(binary)
		})
	})
}

// upgradeAndRollBack runs the release, the current binary and the release again, all under load.
func (c *connector) upgradeAndRollBack(duplicates int, replace func(old *harness.Process, binary string) *harness.Process) {
	p := c.start(c.released)
	p.WaitActive(c.t)
	stopLoad := c.startLoad()
	c.waitForOwnCheckpoint(p)
	for _, binary := range []string{c.current, c.released} {
		p = replace(p, binary)
		c.waitForOwnCheckpoint(p)
	}
	stopLoad()
	c.Finish(c.t, p, "upgrade and rollback", duplicates)
}

// waitForOwnCheckpoint waits until p has delivered events and then saved, so that its successor reads what p wrote.
func (c *connector) waitForOwnCheckpoint(p *harness.Process) {
	c.t.Helper()
	var before string
	c.waitFor(p, "delivered events", func() bool {
		delivered, _ := p.Metric("outboxd_events_delivered_total")
		before = savedPosition(p)
		return delivered >= 20 && before != ""
	})
	c.waitFor(p, "a new checkpoint", func() bool {
		saved := savedPosition(p)
		return saved != "" && saved != before
	})
	c.t.Logf("version %v saved %s", p.Status()["version"], savedPosition(p))
}
