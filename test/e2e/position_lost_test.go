package e2e

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// If the slot is dropped, the events committed since the checkpoint can no longer be read.
//
//test:tier core
func TestDroppedSlotLosesPosition(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.deliverAndStop(50)
	f.callOnSlots("pg_drop_replication_slot(slot_name)")
	f.commit(50)
	f.requirePositionLost("slot")
}

// The position is also lost if the binlogs after the checkpoint are purged.
//
//test:tier core=mysql
func TestPurgedBinlogLosesPosition(t *testing.T) {
	eachExclusive(t, allServers(1)[1:4], func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(50)
		f.commit(50)
		f.db.(*harness.MySQL).PurgeLogs(t)
		f.requirePositionLost("purged")
	})
}

// requirePositionLost requires that every start mode fails with position_lost and publishes nothing. The connector must
// have delivered exactly 50 events before.
func (f *fixture) requirePositionLost(texts ...string) {
	f.t.Helper()
	for _, start := range []string{"auto", "now", "resume"} {
		requireExit(f.t, f.start("OUTBOXD_START="+start), 3, append([]string{"position_lost"}, texts...)...)
	}
	if records, _ := f.tail.Counts(); records != 50 {
		f.t.Errorf("%d records, want only the 50 delivered before the loss", records)
	}
}
