package histories

import (
	"math/rand/v2"
	"regexp"

	"github.com/outboxd/outboxd/test/support/harness"
)

// restore backs the server up, lets the application and the connector carry on, and then goes back to the backup.
func (c *connector) restore(r *rand.Rand) {
	restoreServer, restoreModel := c.backUp()
	if chance(r, 80) {
		c.write(r)
		c.repair(r)
	}
	if chance(r, 25) {
		c.stop()
		pick(r, c.changeTopic, c.changeFormat)(r)
	}
	if chance(r, 50) {
		c.write(r)
	}
	for _, each := range c.connectors {
		each.stop()
	}
	c.auditTables()
	c.kafka.sync()
	c.app.close()
	restoreServer()
	c.server.setZone(c.history)
	c.app.connect()
	c.history.note("the server is restored from the backup")
	restoreModel()
	if chance(r, 75) { // otherwise the application may write before its id counters are raised
		for _, each := range c.connectors {
			each.repair(r)
		}
	}
}

// backUp copies the server's data, and what the model knows of the rows.
func (h *history) backUp() (restoreServer, restoreModel func()) {
	h.app.endTransactions()
	for _, c := range h.connectors {
		if c.env["OUTBOXD_PURGE_AFTER"] != "" || c.env["OUTBOXD_MARK_DELIVERED"] != "" {
			c.stop() // or the model could not tell which rows the backup has
		}
	}
	h.auditTables()
	saved := make(map[*event]rowState)
	for _, e := range filter(h.events, func(e *event) bool { return e.committed }) {
		saved[e] = e.rowState
	}
	h.note("the server is backed up")
	return harness.Backup(h.t, h.server.db.Service()), func() {
		for _, c := range h.connectors {
			c.unusual, c.restored = true, true
			for _, e := range c.events {
				state, inBackup := saved[e]
				e.rowState = state
				if !inBackup {
					e.undone, e.lost = true, !e.delivered()
				}
			}
			if h.world.database == postgres { // the slot is gone; a binlog may still have the checkpoint's position
				c.logBecameUnusable()
				c.streak++
			}
		}
	}
}

var counterStatement = regexp.MustCompile(`(SELECT setval\(.*?|ALTER TABLE \S+ AUTO_INCREMENT = \d+);`)

// raiseCounters runs the statements with which a result keeps new rows from getting the ids of published events.
func (c *connector) raiseCounters(r result) {
	for _, match := range counterStatement.FindAllStringSubmatch(r.fix+"\n"+r.stdout, -1) {
		c.note("%s", match[1])
		c.ddl(match[1])
	}
}
