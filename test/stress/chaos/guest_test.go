package chaos

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/outboxd/outboxd/test/support/load"
)

// The guest is a third connector, which lives for a few rounds. It has its own tables, which it purges, and it parks
// rejected events. The checks of the permanent connectors can therefore rely on a table that keeps its rows, and on a
// stop at every rejection. The guest suffers the general faults too, and one of its own kinds in each round.

func guestFaults() []fault {
	return []fault{
		{name: "snapshot", prepare: (*run).fillFirstTable, begin: (*run).startWithSnapshot},
		{name: "snapshot-added-table", needs: residentHost | transientHost, prepare: (*run).fillSecondTable, begin: (*run).addSecondTable},
		{name: "dead-letter-park", needs: brokerServer | primaryServer, begin: (*run).rejectEvents},
		{name: "dead-letter-release", prepare: (*run).parkBacklog, begin: (*run).releaseBacklog},
		{name: "purge", begin: (*run).purgeByCommand},
		{name: "bypass-child-table", stops: true, only: "postgres", needs: primaryServer, begin: (*run).fillChildTable},
		{name: "bypass-swap", stops: true, only: "mysql mariadb", needs: primaryServer, begin: (*run).swapTable},
		{name: "bypass-unlogged", stops: true, only: "mysql mariadb", searched: true, prepare: (*run).insertUnlogged},
	}
}

// The aggregate types of a guest's first and second table.
const firstType, secondType = "parcel", "refund"

// provideGuest makes sure that there is a guest that suits the round's fault. It runs before the writers start.
func (r *run) provideGuest(in *injection) {
	firstStart := in.name == "snapshot"
	hasAllTables := r.guest != nil && len(r.guest.tables) == 2
	mayBeLeftOut := r.guest != nil && (r.guest.suspect || r.guest.acceptGap) // by a search, because it has a gap without bounds
	if firstStart || (in.name == "snapshot-added-table" && hasAllTables) || (in.searched && mayBeLeftOut) {
		r.retireGuest()
	}
	if r.guest != nil {
		return
	}
	r.admitGuest(in.random)
	if !firstStart {
		r.startExited(r.guest.instances()...)
		r.awaitNewRow()
	}
}

// admitGuest creates a guest's table and topics, and does not start it.
func (r *run) admitGuest(random *rand.Rand) {
	r.totals.guests.admitted++
	name := fmt.Sprint("guest-", r.totals.guests.admitted)
	delivery := []string{atLeastOnce, exactlyOnce}[(r.seed+uint64(r.totals.guests.admitted))%2]
	r.guest = r.newConnector(name, delivery, []string{firstType, secondType}, map[string]string{"message.timestamp.type": "LogAppendTime"})
	r.guest.set("OUTBOXD_TABLES", r.createGuestTable(firstType).name)
	r.guest.set("OUTBOXD_ON_REJECT", "dead-letter")
	r.guest.set("OUTBOXD_PURGE_AFTER", pick(random, "0s", "0s", "5s", ""))
	for _, in := range r.guest.instances() {
		in.env["OUTBOXD_MAINTENANCE_URL"] = r.url(in.host)
		// A snapshot or a release of a few thousand events then lasts long enough to meet other faults.
		in.tuning = map[string]string{"OUTBOXD_BUFFER_EVENTS": "100", "OUTBOXD_KAFKA_LINGER": "200ms"}
	}
	r.history.printf("admit %s: %s, OUTBOXD_PURGE_AFTER=%s", name, delivery, r.guest.resident.env["OUTBOXD_PURGE_AFTER"])
}

// set changes a variable of both instances from their next start on.
func (c *connector) set(name, value string) {
	for _, in := range c.instances() {
		in.env[name] = value
	}
}

// retireGuest checks all that the guest has done, and removes it.
func (r *run) retireGuest() {
	c := r.guest
	if c == nil {
		return
	}
	r.history.printf("retire %s", c.name)
	if c.suspect { // it may not have examined its table yet
		r.await(c.name+" has no doubt", func() bool {
			return r.operate(true) && r.command(c.resident, "verify", "--allow-repeats").Wait(r.t) == 0
		})
	} else {
		r.verify(c)
	}
	if c.leftInDoubt {
		c.clearDoubt = true
		r.recoverGuest("released rows are in doubt")
		r.await(c.name+" is active again", func() bool { return r.operate(true) })
	}
	r.purgeAll(c)
	r.terminate(c.instances()...)
	r.observe()
	r.checkDeletions(c, r.checkTopics(c))
	r.mustSucceed(c.transient, "teardown", "--yes")
	r.totals.guests.interrupted += c.resumedSnapshots
	r.totals.guests.searches += int(c.searches.Load())
	r.totals.guests.rows += c.rows
	r.totals.guests.duplicates += c.duplicates
	r.guest = nil
}

// restartGuest kills both instances and starts them again.
func (r *run) restartGuest() {
	r.detail("kill %s", r.guest.name)
	for _, in := range r.guest.instances() {
		in.kill()
	}
	r.startExited(r.guest.instances()...)
}

func (r *run) fillFirstTable(random *rand.Rand) { r.fill(r.guest.tables[0], random) }

func (r *run) fillSecondTable(random *rand.Rand) {
	tb := r.createGuestTable(secondType)
	r.fill(tb, random)
	r.startTableWriters(tb)
}

func (r *run) fill(tb *table, random *rand.Rand) {
	r.commit(tb, load.Config{Events: 1500 + random.IntN(1500), Padding: 1000, SingleTransaction: true})
}

// startWithSnapshot is the guest's first start. One time in three, its very first save arrives after a restart.
func (r *run) startWithSnapshot(random *rand.Rand) (end func()) {
	r.guest.set("OUTBOXD_START", "snapshot")
	r.guest.newTable = true
	r.guest.set("OUTBOXD_SNAPSHOT_WHERE", pick(random, "", "id > 0"))
	if random.IntN(3) > 0 {
		r.startExited(r.guest.instances()...)
		r.interruptSnapshot(random)
		return nil
	}
	held := r.holdSave(r.guest)
	r.startExited(r.guest.instances()...)
	waitUpTo(3*time.Second, held.Caught)
	r.restartGuest()
	return func() {
		r.restore(brokerServer)
		r.deliver(held)
		r.restartGuest()
	}
}

func (r *run) addSecondTable(random *rand.Rand) func() {
	r.addTable(r.guest.tables[1].name)
	r.interruptSnapshot(random)
	return nil
}

// addTable restarts the guest with another table. Both instances stop first, since one with the old list would remove it.
func (r *run) addTable(name string) {
	r.terminate(r.guest.instances()...)
	r.guest.set("OUTBOXD_TABLES", r.guest.resident.env["OUTBOXD_TABLES"]+","+name)
	r.guest.newTable = true
	r.guest.set("OUTBOXD_START", "snapshot")
	r.startExited(r.guest.instances()...)
}

// interruptSnapshot strikes while the guest sets up or reads, or leaves it to the round's other faults.
func (r *run) interruptSnapshot(random *rand.Rand) {
	r.guest.snapshotting.Store(false)
	switch pick(random, "never", "setup", "reading", "reading") {
	case "never":
		return
	case "reading":
		waitUpTo(8*time.Second, r.guest.snapshotting.Load)
	}
	time.Sleep(between(random, 0, 3*time.Second))
	if random.IntN(2) == 0 {
		r.restartGuest()
	} else {
		r.restore(primaryServer)
		r.terminateSessions()
	}
}
