package chaos

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/faultproxy"
)

// leaveGap disconnects outboxd while rows are committed, and returns the function that reconnects it.
func (r *run) leaveGap(random *rand.Rand) func() {
	r.justify("position_lost")
	r.eachDatabaseLink(disconnect)
	r.insert(0)
	time.Sleep(between(random, 0, 2*time.Second))
	return func() { r.eachDatabaseLink((*faultproxy.Proxy).Heal) }
}

func (r *run) loseSlot(random *rand.Rand) func() {
	defer r.leaveGap(random)()
	switch pick(random, "drop", "advance") {
	case "drop":
		r.detail("drop the slots")
		r.primary.LosePosition(r.t)
	default:
		r.detail("advance the slots")
		r.postgres().CallOnSlots(r.t, "pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
	}
	return nil
}

func (r *run) loseBinlog(random *rand.Rand) func() {
	defer r.leaveGap(random)()
	r.exec("FLUSH BINARY LOGS")
	_, newest := r.mysql().LogFiles(r.t)
	r.waitForStandby()
	r.mysql().PurgeLogsTo(r.t, newest)
	return nil
}

// losePublication removes the table from the publications for one row. One transaction does it all, so that the writers'
// rows stay published: recover could not restore their order.
func (r *run) losePublication(*rand.Rand) func() {
	r.justify("publication_lost")
	var drop, add []string
	for _, c := range r.connectors {
		alter := "ALTER PUBLICATION " + strings.ReplaceAll(c.delivery, "-", "_")
		drop, add = append(drop, alter+" DROP TABLE outbox"), append(add, alter+" ADD TABLE outbox")
	}
	insert, _ := r.insertSQL(0)
	r.exec(slices.Concat([]string{"BEGIN"}, drop, []string{insert}, add, []string{"COMMIT"})...)
	return nil
}
