package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// A purge of old rows does not explain why new ones are gone.
func TestAutoRecoveryTellsDeletionsFromPurging(t *testing.T) {
	eachExclusive(t, postgresOnly, func(t *testing.T, v variant) {
		f := newRecoveringFixture(t, v).withTopics()
		f.env["OUTBOXD_PURGE_AFTER"] = "168h"
		p := f.startActive()
		for _, aggregate := range []string{"old", "kept", "deleted", "newest"} {
			f.commitEvent(aggregate, 1)
		}
		f.waitDelivered()
		f.exec("UPDATE outbox SET created_at = '2020-01-01' WHERE aggregate_id = 'old'")
		harness.Eventually(t, "the old row is purged", func() bool { return f.markingCount("true") == 3 })
		p.Stop(t)
		f.losePosition()
		f.recoverAndStop()

		f.losePosition()
		for _, rows := range []string{"aggregate_id = 'deleted'", "true"} {
			f.exec("DELETE FROM outbox WHERE " + rows)
			f.requireRecoveryStops("the application deletes its rows")
			f.requireFix(f.run(2, "check"), "table.recovery")
			f.requireRecoverRefuses(2, "decision_needed", "the application deletes its rows", "--accept-gap")
		}
		f.run(0, "recover", "--accept-gap", "they were delivered", "--yes")
	})
}

func TestAutoRecoveryDoesNotGuessTheOrder(t *testing.T) {
	eachExclusive(t, postgresOnly, func(t *testing.T, v variant) {
		f := newRecoveringFixture(t, v).withTopics()
		f.exec(`CREATE TABLE timed (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregate_type text, aggregate_id text, event_type text, payload jsonb, created_at timestamptz);
			ALTER TABLE timed OWNER TO cdc`)
		f.env["OUTBOXD_TABLES"] = "outbox,timed"
		insert := func(aggregate, age string) {
			f.exec("INSERT INTO timed SELECT gen_random_uuid(), aggregate_type, $1, event_type, payload, now() - $2::interval FROM outbox LIMIT 1", aggregate, age)
		}
		p := f.startActive()
		f.commitEvent("first", 1)
		insert("contended", "0")
		insert("contended", "1 hour") // its transaction began earlier, and waited for the aggregate's lock
		f.tail.WaitEvents(t, 3)
		p.Stop(t)
		if out := f.run(0, "check"); !strings.Contains(out, "track_commit_timestamp") {
			t.Errorf("check does not warn of the order:\n%s", out)
		}

		insert("a", "0")
		insert("a", "0")
		f.losePosition()
		f.requireRecoveryStops("does not follow the commit order")
		f.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "created_at" // naming the column does not make it right
		f.requireRecoveryStops("does not follow the commit order")
		f.pasteFix(f.runProcess(2, "recover", "--yes"))

		insert("b", "0")
		f.commitEvent("b", 1)
		f.losePosition()
		f.requireRecoveryStops("in different tables")
	})
}
