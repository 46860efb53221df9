package upgrade

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

var streamingSetups = []setup{
	{service: "postgres", mode: fileCheckpoint},
	{service: "postgres", mode: topicCheckpoint},
	{service: "postgres", mode: exactlyOnce},
	{service: "mysql", mode: topicCheckpoint},
	{service: "mysql", mode: exactlyOnce},
	{service: "mysql-nogtid", mode: fileCheckpoint},
	{service: "mariadb", mode: exactlyOnce},
	{service: "mariadb", mode: fileCheckpoint, settings: []string{"OUTBOXD_MYSQL_POSITION=file"}},
}

// The release, the current binary and the release again publish under load. First a standby of the other version takes
// over after each clean stop, without duplicates. Then the other version resumes after each SIGKILL, with no more
// duplicates than any crash causes.
func TestUpgradeAndRollbackWhileStreaming(t *testing.T) {
	forEachSetup(t, streamingSetups, func(t *testing.T, c *connector) {
		p := c.start(c.released)
		p.WaitActive(t)
		stopLoad := c.startLoad()
		c.waitForOwnCheckpoint(p)
		for _, binary := range []string{c.current, c.released} {
			standby := c.start(binary)
			c.waitFor(standby, "the standby", func() bool { return standby.Status()["role"] == "standby" })
			p.Stop(t)
			p = standby
			c.waitForOwnCheckpoint(p)
		}
		if records, events := c.Tail.Counts(); records != events {
			t.Errorf("the rolling upgrade and rollback duplicated %d events", records-events)
		}
		for _, binary := range []string{c.current, c.released} {
			p.Kill()
			p = c.start(binary)
			c.waitForOwnCheckpoint(p)
		}
		stopLoad()
		c.Finish(t, p, "upgrade and rollback", 2*crashDuplicates)
	})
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
