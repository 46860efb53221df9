package accounting

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// runPrintedTransaction runs the SQL transaction in a fix.
func runPrintedTransaction(f *e2e.Fixture, output string) {
	f.T.Helper()
	script := regexp.MustCompile(`(?s)BEGIN;.*COMMIT;`).FindString(output)
	if script == "" {
		f.T.Fatalf("no transaction in:\n%s", output)
	}
	f.Exec(script)
}

func newLossFixture(t *testing.T) *e2e.Fixture {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics().WithShortTimers()
	f.EnableCommands()
	return f
}

func TestRowsInAChildTableMakeItUnready(t *testing.T) {
	f := newLossFixture(t)
	f.DeliverOld(2)
	f.Exec("CREATE TABLE child () INHERITS (outbox)") // it has no key, and the role has no privilege on it
	p := f.StartActive()
	harness.Eventually(t, "a warning about the empty child", func() bool { return e2e.CountWarnings(p, "child") > 0 })
	f.RequireReady(p)
	p.Stop(t)

	f.Exec(f.PurgeInsert("child", "b", 3, e2e.PurgeOld, 0))
	f.RequireVerdict(1, "Not verified: rows in a child table", "verify", "--wait") // before the connector has seen them
	p = f.Start()
	f.WaitUnpublished(p, "public.child", "outboxd check")
	f.CommitOld("a", 1)
	f.Tail.WaitEvents(t, 3)
	p.Stop(t)
	f.RequirePurge(3, nil)
	f.RequireRows("outbox", e2e.RowCounts{"b": 3})
	f.RequireRecoverRefuses(2, "table_unusable", "OUTBOXD_TABLES")
	out := f.Run(2, "check")
	if !strings.Contains(out, `"public"."child" to OUTBOXD_TABLES and restart with OUTBOXD_START=snapshot`) {
		t.Errorf("check:\n%s", out)
	}
	if n := strings.Count(out, "FAIL "); n != 1 {
		t.Errorf("one child gives %d failures:\n%s", n, out)
	}

	runPrintedTransaction(f, out)
	f.Env["OUTBOXD_TABLES"], f.Env["OUTBOXD_START"] = "outbox,child", "snapshot"
	p = f.Start()
	f.Tail.WaitEvents(t, 6)
	p.WaitCode(t, "/readyz", http.StatusOK)
	f.Verify(0, "--wait")
	p.Stop(t)
	f.RequireRecords(6)
}

// Removing the evidence from the database does not end the alarm.
//
//test:tier nightly
func TestDroppedChildTableNeedsARecovery(t *testing.T) {
	f := newLossFixture(t)
	f.DeliverOld(2)
	f.Exec("CREATE TABLE child () INHERITS (outbox)")
	f.Exec(f.PurgeInsert("child", "b", 1, e2e.PurgeOld, 0))
	p := f.Start()
	f.WaitUnpublished(p)
	p.Stop(t)
	f.Exec("DROP TABLE child")
	p = f.Start()
	f.WaitUnpublished(p, "public.child")
	f.Verify(1, "--wait")
	p.Stop(t)
	out := f.Run(2, "check")
	f.Paste(e2e.ProblemIn(out, "checkpoint.place").Commands...)
	f.RequireAllPublished(2)
}

func TestRowsInAForeignPartitionMakeItUnready(t *testing.T) {
	f := newLossFixture(t)
	f.PartitionOutbox()
	f.DeliverOld(2)
	f.Exec(fmt.Sprintf(`CREATE EXTENSION postgres_fdw;
		CREATE SERVER loopback FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '%s', dbname '%s');
		CREATE USER MAPPING FOR PUBLIC SERVER loopback OPTIONS (user 'postgres', password_required 'false');
		CREATE TABLE remote (LIKE outbox);
		ALTER TABLE outbox DROP CONSTRAINT outbox_pkey;
		CREATE FOREIGN TABLE far PARTITION OF outbox FOR VALUES FROM ('2019-01-01') TO ('2020-01-01') SERVER loopback OPTIONS (table_name 'remote')`,
		f.QueryString("SHOW port"), f.QueryString("SELECT current_database()")))
	f.Env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "id"
	f.Exec(f.PurgeInsert("outbox", "b", 3, "2019-06-01 00:00:00", 0))
	p := f.Start()
	f.WaitUnpublished(p, "public.far")
	f.Verify(1, "--wait")
	p.Stop(t)
	f.RequireRecoverRefuses(2, "table_unusable", "foreign table")

	runPrintedTransaction(f, f.Run(2, "check"))
	f.RecoverJSON(0, map[string]int{"fromTable": 3})
	f.RequireAllPublished(5)
}

func TestRowsInAnAttachedPartitionMakeItUnready(t *testing.T) {
	f := newLossFixture(t)
	harness.RequireVersion(t, "postgres", "15") // any ATTACH stops the connector on 14
	f.PartitionOutbox()
	attach := func(year, rows int) {
		name, when := fmt.Sprint("y", year), fmt.Sprintf("%d-06-01 00:00:00", year)
		f.Exec("CREATE TABLE " + name + " (LIKE outbox INCLUDING DEFAULTS)")
		if rows > 0 {
			f.Exec(f.PurgeInsert(name, "imported", rows, when, 0))
		}
		f.Exec(fmt.Sprintf("ALTER TABLE outbox ATTACH PARTITION %s FOR VALUES FROM ('%d-01-01') TO ('%d-01-01')", name, year, year+1))
		f.Exec(f.PurgeInsert("outbox", "a", 1, when, 0))
	}
	f.DeliverOld(1)
	attach(2019, 0)
	f.Exec("CREATE TABLE other PARTITION OF outbox DEFAULT")
	f.Exec(f.PurgeInsert("outbox", "a", 1, "2001-01-01 00:00:00", 0))
	p := f.StartActive()
	f.Tail.WaitEvents(t, 3)
	harness.Eventually(t, "the monitor has examined the partitions", func() bool { return e2e.CountWarnings(p, "default partition") > 0 })
	f.Verify(0, "--wait")
	f.RequireReady(p)

	attach(2018, 3)
	f.WaitUnpublished(p, "public.outbox", "run: outboxd recover --allow-reorder")
	f.Tail.WaitEvents(t, 4)
	p.Stop(t)
	p = f.Start()
	f.WaitUnpublished(p)
	f.Verify(1, "--wait").RequireCounts(t, "attached", map[string]int{"missing": 3})
	fix := f.StatusCommands()
	p.Stop(t)
	f.Paste(fix...)
	f.RequireAllPublished(7)
}

// A table with years of partitions cannot be examined in one round of the monitor.
//
//test:tier nightly
func TestRowsInAnAttachedPartitionAreFoundWhileAnotherCannotBeRead(t *testing.T) {
	f := newLossFixture(t)
	harness.RequireVersion(t, "postgres", "15")
	f.PartitionOutbox()
	f.DeliverOld(1)
	for year := 2018; year <= 2019; year++ {
		name := fmt.Sprint("y", year)
		f.Exec("CREATE TABLE " + name + " (LIKE outbox INCLUDING DEFAULTS)")
		f.Exec(f.PurgeInsert(name, "imported", 1, fmt.Sprintf("%d-06-01 00:00:00", year), 0))
		f.Exec(fmt.Sprintf("ALTER TABLE outbox ATTACH PARTITION %s FOR VALUES FROM ('%d-01-01') TO ('%d-01-01')", name, year, year+1))
	}
	locker, err := f.DB.SQL().BeginTx(t.Context(), nil)
	if err == nil {
		defer locker.Rollback()
		_, err = locker.Exec("LOCK TABLE y2019")
	}
	if err != nil {
		t.Fatal(err)
	}
	f.Start()
	harness.Eventually(t, "the ledger has the suspicion or the loss", func() bool {
		saved, _ := os.ReadFile(filepath.Join(f.Dir, e2e.CheckpointFile))
		return strings.Contains(string(saved), "reached the table without being logged")
	})
}

// newImportFixture returns a stopped connector, and the statement that attaches the table y2018 with one row.
func newImportFixture(t *testing.T) (f *e2e.Fixture, attach string) {
	f = newLossFixture(t)
	harness.RequireVersion(t, "postgres", "15")
	f.PartitionOutbox()
	f.DeliverOld(1)
	f.Exec("CREATE TABLE y2018 (LIKE outbox INCLUDING DEFAULTS)")
	f.Exec(f.PurgeInsert("y2018", "imported", 1, "2018-06-01 00:00:00", 0))
	return f, "ALTER TABLE outbox ATTACH PARTITION y2018 FOR VALUES FROM ('2018-01-01') TO ('2019-01-01')"
}

// The rewrite makes the rows look younger than the ATTACH.
//
//test:tier nightly
func TestRowsInAnAttachedAndRewrittenPartitionMakeItUnready(t *testing.T) {
	f, attach := newImportFixture(t)
	f.Exec(attach + "; ALTER TABLE outbox ADD token uuid DEFAULT gen_random_uuid()")
	f.WaitUnpublished(f.Start(), "public.outbox")
}

//test:tier nightly
func TestRowsInAnAttachedPartitionMakeItUnreadyAfterACancelledQuery(t *testing.T) {
	f, attach := newImportFixture(t)
	f.Exec(attach)
	f.Exec("CREATE INDEX blocker ON y2018 (aggregate_id)")
	lock := purgeBegin(f, "REINDEX INDEX blocker") // blocks the query for rows, but not that for the size
	p := f.Start()
	harness.Eventually(t, "the query is cancelled", func() bool {
		return f.QueryString(`SELECT count(pg_cancel_backend(pid))::text FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event_type = 'Lock' AND query LIKE '%ctid <%'`) != "0"
	})
	f.PurgeCommit(lock)
	f.WaitUnpublished(p, "public.outbox")
}

// With a publication of all tables, the stream follows a table that takes the outbox's name.
//
//test:tier core
func TestRowsInASwappedPostgresTableMakeItUnready(t *testing.T) {
	f := newLossFixture(t)
	f.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "everything"
	f.Exec("CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert', publish_via_partition_root = true)")
	f.DeliverOld(2)
	f.Exec("SET ROLE cdc; CREATE TABLE next (LIKE outbox INCLUDING ALL); RESET ROLE; INSERT INTO next TABLE outbox")
	f.Exec(f.PurgeInsert("next", "b", 2, e2e.PurgeOld, 0))
	f.Exec("ALTER TABLE outbox RENAME TO old; ALTER TABLE next RENAME TO outbox")
	p := f.Start()
	f.WaitUnpublished(p, "public.outbox")
	p.Stop(t)

	// The operator gives the rows up.
	f.RecoverJSON(0, map[string]int{"fromTable": 0, "missingBeforeSince": 2}, "--since", "2021-01-01", "--accept-gap", "not events")
	f.RequireAllPublished(2)
}

// The procedure in the manual moves rows out of a default partition without publishing them again.
//
//test:tier nightly
func TestRowsCanBeMovedOutOfTheDefaultPartition(t *testing.T) {
	f := newLossFixture(t)
	harness.RequireVersion(t, "postgres", "15")
	manual, err := os.ReadFile(e2e.Root + "/docs/connect/postgres.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(manual), "## Default partitions")
	f.PartitionOutbox()
	f.Exec("DROP TABLE later; CREATE TABLE outbox_default PARTITION OF outbox DEFAULT")
	insert := func() { f.Exec(f.PurgeInsert("outbox", "a", 2, "2026-06-15 00:00:00", 0)) }
	const warning = "default partition"
	if out := f.Run(0, "check"); strings.Contains(out, warning) {
		t.Errorf("check warns of an empty partition:\n%s", out)
	}
	p := f.StartActive()
	insert()
	harness.Eventually(t, "a warning", func() bool { return e2e.CountWarnings(p, warning) > 0 })
	if out := f.Run(0, "check"); !regexp.MustCompile("WARN +pg.partitions.*outbox_default").MatchString(out) {
		t.Errorf("check:\n%s", out)
	}
	f.Run(0, "pause", "--yes")
	insert() // these are moved before they are published
	runPrintedTransaction(f, strings.ReplaceAll(section, "\n", " "))
	insert()
	f.RequireRows("outbox_default", e2e.RowCounts{})
	f.Run(0, "resume", "--yes")
	f.Tail.WaitEvents(t, 6)
	f.Verify(0, "--wait")
	f.RequireReady(p)
	p.Stop(t)
	if n := e2e.CountWarnings(p, warning); n != 1 {
		t.Errorf("%d warnings, want 1", n)
	}
	f.RequireAllPublished(6)
}
