package checkpoints

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// With lsn.flush.mode=manual, Debezium's slot can lag its offset. The import reports that lag, and outboxd publishes
// everything after the slot's position.
func TestImportReportsLaggingSlot(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Debezium}).WithTopics()
	slot := harness.Unique("dbz_")
	f.Exec("CREATE PUBLICATION " + slot + " FOR TABLE outbox")
	f.Exec("SELECT pg_create_logical_replication_slot('" + slot + "', 'pgoutput')")
	file := filepath.Join(t.TempDir(), "connector.json")
	if err := os.WriteFile(file, fmt.Appendf(nil, `{"name": "orders", "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "topic.prefix": "shop",
		"plugin.name": "pgoutput", "slot.name": %q, "publication.name": %[1]q, "lsn.flush.mode": "manual", "table.include.list": "public.outbox", "database.hostname": "db",
		"key.converter": "StringConverter", "value.converter": "StringConverter", "transforms": "o", "transforms.o.type": "io.debezium.transforms.outbox.EventRouter"}`, slot), 0o600); err != nil {
		t.Fatal(err)
	}
	apply := func(lsn string) string {
		offset := f.QueryString("SELECT (" + lsn + " - '0/0')::bigint::text FROM pg_replication_slots WHERE slot_name = '" + slot + "'")
		return f.Run(0, "import-debezium", file, "--apply", "--yes", "--offset", fmt.Sprintf(`{"lsn":%s,"lsn_commit":%[1]s,"ts_usec":1700000000000000}`, offset))
	}
	const lagNotice = "of WAL since the slot was last confirmed"
	if out := apply("confirmed_flush_lsn"); strings.Contains(out, lagNotice) {
		t.Errorf("a lag is reported although the slot is at the offset: %s", out)
	}
	f.Commit(100)
	if out := apply("pg_current_wal_lsn()"); !strings.Contains(out, lagNotice) {
		t.Errorf("the slot's lag is not reported: %s", out)
	}
	f.Env["OUTBOXD_POSTGRES_SLOT"], f.Env["OUTBOXD_POSTGRES_PUBLICATION"], f.Env["OUTBOXD_NAME"] = slot, slot, "orders"
	f.Finish(f.StartActive(), "imported from a lagging slot", 0)
}

// MySQL has no position until --apply. A first start with another OUTBOXD_START would lose or repeat events.
func TestCheckAfterImportAdvisesApply(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql-nogtid", Store: e2e.InTopic, Shape: harness.Debezium}).WithTopics().WithName()
	file := filepath.Join(t.TempDir(), "connector.json")
	if err := os.WriteFile(file, []byte(`{"name": "orders", "connector.class": "io.debezium.connector.mysql.MySqlConnector", "topic.prefix": "shop",
		"table.include.list": "shop.outbox", "database.hostname": "db", "database.user": "cdc",
		"key.converter": "StringConverter", "value.converter": "StringConverter", "transforms": "o", "transforms.o.type": "io.debezium.transforms.outbox.EventRouter"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	converted := f.RunProcess(0, "import-debezium", file)
	e2e.RequireText(t, converted.Stdout(), "OUTBOXD_START=resume", true)
	e2e.RequireText(t, converted.Log(), "mysql.first_start", true)

	f.Env["OUTBOXD_START"], f.Env["OUTBOXD_TABLES"] = "resume", "outbox"
	report := f.Run(2, "check")
	e2e.RequireText(t, report, "FAIL mysql.first_start", true)
	firstAdvice, _, _ := strings.Cut(report, "snapshot")
	e2e.RequireText(t, firstAdvice, "--apply", true)

	status := "SELECT LOCAL->>'$.binary_log_%s' FROM performance_schema.log_status"
	offset := fmt.Sprintf(`{"file":%q,"pos":%s}`, f.QueryString(fmt.Sprintf(status, "file")), f.QueryString(fmt.Sprintf(status, "position")))
	f.Commit(3)
	f.Run(0, "import-debezium", file, "--apply", "--yes", "--offset", offset)
	f.Run(0, "check")
	f.Finish(f.StartActive(), "imported from MySQL", 0)
}
