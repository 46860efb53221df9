package chaos

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/outboxd/outboxd/test/support/faultproxy"
)

// leaveGap disconnects outboxd while rows are committed, and returns the function that reconnects it.
func (r *run) leaveGap(random *rand.Rand) func() {
	r.justify("position_lost")
	r.eachDatabaseLink(disconnect)
	for _, tb := range r.tables() { // an empty table would need a decision
		insert, _ := tb.insertSQL(0)
		r.exec(insert)
	}
	time.Sleep(between(random, 0, 2*time.Second))
	return func() { r.eachDatabaseLink((*faultproxy.Proxy).Heal) }
}

func (r *run) loseLog(random *rand.Rand) func() {
	defer r.leaveGap(random)()
	r.discardLog(random)
	return nil
}

// discardLog makes the positions of disconnected connectors unusable.
func (r *run) discardLog(random *rand.Rand) {
	if r.mysql() != nil {
		r.discardBinlogs()
		return
	}
	switch pick(random, "drop", "advance") {
	case "drop":
		r.detail("drop the slots")
		r.primary.LosePosition(r.t)
	default:
		r.detail("advance the slots")
		r.postgres().CallOnSlots(r.t, "pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
	}
}

func (r *run) discardBinlogs() {
	r.exec("FLUSH BINARY LOGS")
	_, newest := r.mysql().LogFiles(r.t)
	r.waitForStandby()
	r.await("the binlogs are purged", func() bool {
		r.terminateSessions() // the server is slow to notice that a reader has disconnected
		return r.purgeBinlogs(newest)
	})
}

// purgeBinlogs reports whether the files before file are gone. The server keeps one that is being read.
func (r *run) purgeBinlogs(file string) bool {
	r.exec("PURGE BINARY LOGS TO '" + file + "'")
	oldest, _ := r.mysql().LogFiles(r.t)
	return oldest == file
}

// losePublication removes the table from the publications for one row. One transaction does it all, so that the writers'
// rows stay published: recover could not restore their order.
func (r *run) losePublication(*rand.Rand) func() {
	var drop, add []string
	for _, c := range r.permanent {
		r.justifyFor(c, "publication_lost", unloggedRows) // a search may come before the check of the publication
		alter := "ALTER PUBLICATION " + c.slot()
		drop, add = append(drop, alter+" DROP TABLE outbox"), append(add, alter+" ADD TABLE outbox")
	}
	insert, _ := r.outbox.insertSQL(0)
	r.exec(slices.Concat([]string{"BEGIN"}, drop, []string{insert}, add, []string{"COMMIT"})...)
	return nil
}
