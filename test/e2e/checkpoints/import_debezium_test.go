package checkpoints

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// With lsn.flush.mode=manual, Debezium's slot can lag its offset. The import reports that lag, and outboxd publishes
// everything after the slot's position. The import takes that position only once Debezium has let go of the slot.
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

	// A connector that has just been told to stop still holds its slot, and confirms it once more.
	reader, err := pgconn.Connect(t.Context(), f.DB.URL("cdc")+"?replication=database&application_name=Debezium+Streaming")
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close(t.Context())
	if err := pglogrepl.StartReplication(t.Context(), reader, slot, 0, pglogrepl.StartReplicationOptions{
		PluginArgs: []string{"proto_version '1'", "publication_names '" + slot + "'"},
	}); err != nil {
		t.Fatal(err)
	}
	f.Commit(1)
	last, err := pglogrepl.ParseLSN(f.QueryString("SELECT (confirmed_flush_lsn + 1)::text FROM pg_replication_slots WHERE slot_name = '" + slot + "'"))
	if err != nil {
		t.Fatal(err)
	}
	importing := harness.Start(t, f.CommandWithArgs("import-debezium", file, "--apply", "--yes", "--offset",
		fmt.Sprintf(`{"lsn":%d,"lsn_commit":%[1]d,"ts_usec":1700000000000000}`, uint64(last))))
	// Only a command that waits for the slot reads it again and again in one session.
	harness.Eventually(t, "the import waits for the slot", func() bool {
		return f.QueryString(`SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND usename = 'cdc'
			AND query LIKE '%active_pid%' AND query_start > backend_start + interval '1 s'`) != "0"
	})
	if err := pglogrepl.SendStandbyStatusUpdate(t.Context(), reader, pglogrepl.StandbyStatusUpdate{WALWritePosition: last}); err != nil {
		t.Fatal(err)
	}
	if _, err := pglogrepl.SendStandbyCopyDone(t.Context(), reader); err != nil {
		t.Fatal(err)
	}
	if code := importing.Wait(t); code != 0 {
		t.Fatalf("the import exited with %d:\n%s", code, importing.Log())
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
