package histories

import (
	"math/rand/v2"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// retention is Kafka's default.
const retention = 7 * day

func (c *connector) timePasses(*rand.Rand) { c.app.advanceTo(c.app.period + 1) }

// expire deletes records as retention would. If rows show their age, they must be older than the retention.
func (c *connector) expire(r *rand.Rand) {
	if c.running() && chance(r, 80) {
		c.await()
	}
	c.app.advanceTo(pick(r, c.app.period+1, present))
	deleted := c.kafka.deleteOldest(func(r record) bool {
		return c.world.created == noTime || r.event.age > max(retention, periodAges[c.app.period])
	})
	if deleted > 0 {
		c.history.note("retention deletes %d records", deleted)
	}
}

// outage stops the connector in one of two ways, and usually lets the application write meanwhile.
func (c *connector) outage(r *rand.Rand) {
	if chance(r, 20) {
		c.kill()
	}
	c.stop()
	if chance(r, 85) {
		c.write(r)
	}
}

func (c *connector) loseLog(r *rand.Rand) {
	c.outage(r)
	c.discardLog()
	if chance(r, 50) {
		c.repair(r)
	}
}

// discardLog drops the stopped connector's slot, or purges the binlog of all connectors.
func (c *connector) discardLog() {
	affected := c.connectors
	if c.world.database == postgres {
		affected = []*connector{c}
		admin := c.server.connect(c.history)
		defer admin.close()
		var err error
		poll(patience, func() bool { // a slot stays active for a moment after its reader has gone
			_, err = admin.try("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '" + c.slot() + "'")
			return err == nil
		})
		c.must(err)
		c.note("the slot is dropped")
	} else {
		c.app.commitLongTransaction() // MariaDB keeps a binlog while a transaction that began in it is open
		for _, other := range affected {
			other.stop()
		}
		c.server.db.(*harness.MySQL).PurgeLogs(c.t)
		c.history.note("the binlog is purged")
	}
	for _, a := range affected {
		a.logBecameUnusable()
		a.logLost = true
		a.streak++
	}
}

func (c *connector) stopStep(r *rand.Rand) {
	c.stop()
	if chance(r, 60) {
		c.write(r)
	}
}

// killStep kills the connector while it may have events in flight.
func (c *connector) killStep(r *rand.Rand) {
	c.write(r)
	time.Sleep(time.Duration(r.IntN(30)) * time.Millisecond)
	c.kill()
	if chance(r, 50) {
		c.start()
	}
}

// restartLoop restarts the connector as a supervisor would, with nobody reading its messages.
func (c *connector) restartLoop(r *rand.Rand) {
	for range 2 + r.IntN(2) {
		c.kill()
		c.start()
		c.instance.exitsWithin(time.Duration(r.IntN(600)) * time.Millisecond)
	}
}
