package e2e

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// They have their own URL database, table and checkpoint topic, but both tables are in one database.
func TestConnectorsWithOneNameBothPublish(t *testing.T) {
	t.Parallel()
	f := newNamedFixture(t, "mysql-nogtid", "at-least-once")
	f.createLikeOutbox("billing")
	other := f.neighbor()
	f.exec("GRANT SELECT ON " + databaseName(f.db) + ".* TO " + databaseName(other))
	second := f.copyWith("OUTBOXD_SOURCE_URL="+other.URL("cdc"), "OUTBOXD_TABLES="+databaseName(f.db)+".billing",
		"OUTBOXD_CHECKPOINT=kafka:"+harness.NewCheckpointTopic(t))

	f.startActive()
	second.startActive()
	f.requirePublishes(newLogOnlyWriter(f.db, "outbox"))
	second.requirePublishes(newLogOnlyWriter(f.db, "billing"))
}
