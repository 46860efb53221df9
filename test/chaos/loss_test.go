package chaos

import (
	"math/rand/v2"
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

// losePublication removes the table from the publications for one row.
func (r *run) losePublication(*rand.Rand) func() {
	r.justify("publication_lost")
	alter := func(change string) {
		for _, c := range r.connectors {
			r.exec("ALTER PUBLICATION " + strings.ReplaceAll(c.delivery, "-", "_") + change)
		}
	}
	alter(" DROP TABLE outbox")
	r.insert(0)
	alter(" ADD TABLE outbox")
	return nil
}
