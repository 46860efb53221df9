package chaos

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// failOver kills the primary under load. The standby has everything that was published: on Postgres because of
// synchronized_standby_slots, and on MySQL because outboxd's links are stalled first.
func (r *run) failOver(*rand.Rand) func() {
	r.waitForStandby()
	r.justifyUnsyncedSlots()
	if r.mysql() != nil {
		r.eachDatabaseLink(func(p *faultproxy.Proxy) { p.Stall(faultproxy.ToClient) })
		time.Sleep(300 * time.Millisecond) // transactions reach the binlog before they count as executed
		r.waitForStandby()
	}
	harness.Ctl(r.t, "kill", r.primary.Service())
	r.eachDatabaseLink(func(p *faultproxy.Proxy) { p.Cut(); p.Heal() })
	r.stopWriters()
	r.promote()
	r.startWriters()
	return r.rebuildStandby
}

// switchOver follows the documented steps. A former MySQL primary stays up, read-only, until it is rebuilt.
func (r *run) switchOver(*rand.Rand) func() {
	r.stopWriters()
	former := r.primary.Service()
	if r.mysql() != nil {
		r.exec("SET GLOBAL read_only = ON")
	}
	r.waitForStandby()
	r.justifyUnsyncedSlots()
	if r.postgres() != nil {
		harness.Ctl(r.t, "stop", former)
	}
	r.promote()
	r.startWriters()
	return func() {
		if r.mysql() != nil {
			harness.Ctl(r.t, "kill", former)
		}
		r.rebuildStandby()
	}
}

// failOverToLaggingStandby loses the last transactions, which Kafka may already hold.
func (r *run) failOverToLaggingStandby(random *rand.Rand) func() {
	r.justify("diverged", "position_lost")
	if r.service == "mariadb" {
		r.justify("foreign")
	}
	if r.guest != nil && r.guest.newTable { // the change of its publication may be lost too
		r.justifyFor(r.guest, "publication_lost")
	}
	r.waitForStandby()
	if pg := r.postgres(); pg != nil {
		r.setPostgres("synchronized_standby_slots", "")
		pg.DropStandbySlot(r.t)
	} else {
		r.standby.(*harness.MySQL).StopReplication(r.t)
	}
	r.insert(0)
	time.Sleep(between(random, 0, 2*time.Second))
	r.stopWriters()
	before := tableRows{}
	for _, tb := range r.tables() {
		before[tb] = r.newRows(tb)
	}
	harness.Ctl(r.t, "kill", r.primary.Service())
	r.promote()
	for _, tb := range r.tables() {
		r.noteUndone(tb, before[tb])
	}
	r.startWriters()
	return r.rebuildStandby
}

// noteUndone records which of the former primary's rows are lost, and keeps their ids from being used again.
func (r *run) noteUndone(tb *table, before []checker.Event) {
	kept := map[string]bool{}
	for _, e := range r.newRows(tb) {
		kept[string(e.ID)] = true
	}
	last := tb.checked
	for _, e := range before {
		if !kept[string(e.ID)] {
			tb.undone[string(e.ID)] = true
			r.totals.undone++
		}
		last = max(last, rowID(e.ID))
	}
	r.detail("%d rows of %s are lost", len(before)-len(kept), tb.name)
	if r.postgres() != nil {
		r.exec(fmt.Sprintf("SELECT setval('%s_id_seq', %d)", tb.name, last+1))
	} else { // ALTER TABLE would wait for a snapshot
		r.exec(tb.insertWithIDSQL(tb.name, last+1))
	}
}

// justifyUnsyncedSlots allows position_lost for the connectors of whose slot a Postgres standby has no usable copy.
func (r *run) justifyUnsyncedSlots() {
	standby, ok := r.standby.(*harness.Postgres)
	if !ok {
		return
	}
	const usable = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1 AND synced AND NOT temporary AND invalidation_reason IS NULL"
	for _, c := range r.connectors() {
		if standby.Int(r.t, usable, c.slot()) == 0 {
			r.detail("the standby lacks the slot of %s", c.name)
			r.justifyFor(c, "position_lost")
		}
	}
}

// logStandbySnapshot lets the slots advance, which a Postgres standby needs before its copies become usable.
func (r *run) logStandbySnapshot() {
	if r.postgres() != nil {
		r.exec("SELECT pg_log_standby_snapshot()")
	}
}

func (r *run) waitForStandby() {
	discard(r.connect())
	if pg := r.postgres(); pg != nil {
		pg.WaitForStandby(r.t, r.standby.(*harness.Postgres))
	} else {
		r.mysql().WaitForStandby(r.t, r.standby.(*harness.MySQL))
	}
}

func (r *run) promote() {
	if r.service == "mariadb" && r.guest != nil && r.guest.newTable { // a snapshot's position names no last transaction
		r.justifyFor(r.guest, "diverged", "position_lost", "foreign")
	}
	r.primary, r.standby = r.standby, r.primary
	r.detail("promote %s", r.primary.Service())
	if pg := r.postgres(); pg != nil {
		pg.Promote(r.t)
		r.setPostgres("synchronized_standby_slots", "")
	} else {
		r.mysql().Promote(r.t)
	}
}

func (r *run) rebuildStandby() {
	discard(r.connect())
	if pg := r.postgres(); pg != nil {
		pg.RebuildStandby(r.t, r.standby.(*harness.Postgres))
		r.setPostgres("synchronized_standby_slots", "standby")
	} else {
		r.mysql().RebuildStandby(r.t, r.standby.(*harness.MySQL))
	}
}
