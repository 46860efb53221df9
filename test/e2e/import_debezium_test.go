package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// With lsn.flush.mode=manual, Debezium's slot can lag its offset. The import reports that lag, and outboxd publishes
// everything after the slot's position.
func TestImportReportsLaggingSlot(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Debezium}).withTopics()
	slot := harness.Unique("dbz_")
	f.exec("CREATE PUBLICATION " + slot + " FOR TABLE outbox")
	f.exec("SELECT pg_create_logical_replication_slot('" + slot + "', 'pgoutput')")
	file := filepath.Join(t.TempDir(), "connector.json")
	if err := os.WriteFile(file, fmt.Appendf(nil, `{"name": "orders", "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "topic.prefix": "shop",
		"plugin.name": "pgoutput", "slot.name": %q, "publication.name": %[1]q, "lsn.flush.mode": "manual", "table.include.list": "public.outbox", "database.hostname": "db",
		"key.converter": "StringConverter", "value.converter": "StringConverter", "transforms": "o", "transforms.o.type": "io.debezium.transforms.outbox.EventRouter"}`, slot), 0o600); err != nil {
		t.Fatal(err)
	}
	apply := func(lsn string) string {
		offset := f.queryString("SELECT (" + lsn + " - '0/0')::bigint::text FROM pg_replication_slots WHERE slot_name = '" + slot + "'")
		return f.run(0, "import-debezium", file, "--apply", "--yes", "--offset", fmt.Sprintf(`{"lsn":%s,"lsn_commit":%[1]s,"ts_usec":1700000000000000}`, offset))
	}
	const lagNotice = "of WAL since the slot was last confirmed"
	if out := apply("confirmed_flush_lsn"); strings.Contains(out, lagNotice) {
		t.Errorf("a lag is reported although the slot is at the offset: %s", out)
	}
	f.commit(100)
	if out := apply("pg_current_wal_lsn()"); !strings.Contains(out, lagNotice) {
		t.Errorf("the slot's lag is not reported: %s", out)
	}
	f.env["OUTBOXD_POSTGRES_SLOT"], f.env["OUTBOXD_POSTGRES_PUBLICATION"], f.env["OUTBOXD_NAME"] = slot, slot, "orders"
	f.finish(f.startActive(), "imported from a lagging slot", 0)
}
