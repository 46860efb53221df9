package upgrade

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests hand over, in both directions, what 0.5.0 was the first to store.

// Once Kafka has deleted the records, only the ledger knows which rows were updated after their insert.
func TestAlteredRowsAreHandedOver(t *testing.T) {
	forEachSetupOf(t, withAlteredRows, []setup{{service: "mysql", mode: topicCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		for i, step := range []struct{ notices, purges string }{{c.released, c.current}, {c.current, c.released}} {
			o.commit("altered", 1, 0)
			o.exec(`UPDATE outbox SET payload = JSON_SET(payload, '$.fill', 'later') WHERE aggregate_id = 'altered'`)
			o.deliver(step.notices)
			harness.DeleteRecords(t, c.Topics...)
			o.purge(step.purges, map[string]int{"altered": i + 1})
		}
	})
}

// Without the other version's note, the dead letters would show that the checkpoint file was lost.
func TestDeletionNoteIsHandedOver(t *testing.T) {
	forEachSetupOf(t, withAlteredRows, []setup{{service: "postgres", mode: fileCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		c.set("OUTBOXD_ON_REJECT=dead-letter", "OUTBOXD_START=now")
		for _, step := range []struct{ removes, starts string }{{c.released, c.current}, {c.current, c.released}} {
			o.firstStart(step.removes)
			o.commit("parked", 1, 2*sizeLimit)
			o.deliver(step.removes)
			o.offline(step.removes, 0, "teardown", "--yes", "--abandon", "--reason", "start over")
			o.firstStart(step.starts)
		}
	})
}
