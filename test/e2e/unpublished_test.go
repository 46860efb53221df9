package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// waitUnpublished waits until the connector is unready because of unpublished rows and has saved that, and requires the
// status command to print the texts. The fixture needs enableCommands.
func (f *fixture) waitUnpublished(p *harness.Process, texts ...string) {
	f.t.Helper()
	harness.Eventually(f.t, "the status reports unpublished rows", func() bool {
		return p.Status()["headline"] == "Some committed rows are not being published."
	})
	p.WaitCode(f.t, "/readyz", http.StatusServiceUnavailable)
	if n, _ := p.Metric("outboxd_unpublished_tables"); n != 1 {
		f.t.Errorf("outboxd_unpublished_tables = %v, want 1", n)
	}
	harness.Eventually(f.t, "the ledger is saved", func() bool {
		saved, _ := os.ReadFile(filepath.Join(f.dir, checkpointFile))
		return regexp.MustCompile("rows reached the table|has rows that are not published").Match(saved)
	})
	out := f.statusOnOneLine()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			f.t.Errorf("the status lacks %q:\n%s", text, out)
		}
	}
}

// requireReady requires that the connector is ready, and has never reported unpublished rows.
func (f *fixture) requireReady(p *harness.Process) {
	f.t.Helper()
	p.WaitCode(f.t, "/readyz", http.StatusOK)
	if strings.Contains(p.Log(), "not ready: ") {
		f.t.Errorf("a needless alarm:\n%s", p.Log())
	}
}

// runPrintedTransaction runs the SQL transaction in a fix.
func (f *fixture) runPrintedTransaction(output string) {
	f.t.Helper()
	script := regexp.MustCompile(`(?s)BEGIN;.*COMMIT;`).FindString(output)
	if script == "" {
		f.t.Fatalf("no transaction in:\n%s", output)
	}
	f.exec(script)
}

// requireAllPublished starts the connector, and requires it to be ready with each of n events in Kafka once.
func (f *fixture) requireAllPublished(n int) {
	f.t.Helper()
	p := f.startActive()
	f.commitOld("last", 1)
	f.tail.WaitEvents(f.t, n+1)
	f.verify(0, "--wait")
	f.requireReady(p)
	p.Stop(f.t)
	f.requireRecords(n + 1)
}

func newLossFixture(t *testing.T) *fixture {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics().withShortTimers()
	f.enableCommands()
	return f
}

func TestRowsInAChildTableMakeItUnready(t *testing.T) {
	f := newLossFixture(t)
	f.deliverOld(2)
	f.exec("CREATE TABLE child () INHERITS (outbox)") // it has no key, and the role has no privilege on it
	p := f.startActive()
	harness.Eventually(t, "a warning about the empty child", func() bool { return countWarnings(p, "child") > 0 })
	f.requireReady(p)
	p.Stop(t)

	f.exec(f.purgeInsert("child", "b", 3, purgeOld, 0))
	f.requireVerdict(1, "Undecided: rows in a child table", "verify", "--wait") // before the connector has seen them
	p = f.start()
	f.waitUnpublished(p, "public.child", "`outboxd check`")
	f.commitOld("a", 1)
	f.tail.WaitEvents(t, 3)
	p.Stop(t)
	f.requirePurge(3, nil)
	f.requireRows("outbox", rowCounts{"b": 3})
	f.requireRecoverRefuses(2, "table_unusable", "OUTBOXD_TABLES")
	out := f.run(2, "check")
	if !strings.Contains(out, `"public"."child" to OUTBOXD_TABLES and restart with OUTBOXD_START=snapshot`) {
		t.Errorf("check:\n%s", out)
	}

	f.runPrintedTransaction(out)
	f.env["OUTBOXD_TABLES"], f.env["OUTBOXD_START"] = "outbox,child", "snapshot"
	p = f.start()
	f.tail.WaitEvents(t, 6)
	p.WaitCode(t, "/readyz", http.StatusOK)
	f.verify(0, "--wait")
	p.Stop(t)
	f.requireRecords(6)
}

// deliverOld starts the connector, commits n old events, waits for them, and stops it.
func (f *fixture) deliverOld(n int) {
	f.t.Helper()
	p := f.startActive()
	f.commitOld("a", n)
	f.tail.WaitEvents(f.t, n)
	p.Stop(f.t)
}

// Removing the evidence from the database does not end the alarm.
func TestDroppedChildTableNeedsARecovery(t *testing.T) {
	f := newLossFixture(t)
	f.deliverOld(2)
	f.exec("CREATE TABLE child () INHERITS (outbox)")
	f.exec(f.purgeInsert("child", "b", 1, purgeOld, 0))
	p := f.start()
	f.waitUnpublished(p)
	p.Stop(t)
	f.exec("DROP TABLE child")
	p = f.start()
	f.waitUnpublished(p, "public.child")
	f.verify(1, "--wait")
	p.Stop(t)
	out := f.run(2, "check")
	f.paste(problemIn(out, "checkpoint.place").commands...)
	f.requireAllPublished(2)
}

func TestRowsInAForeignPartitionMakeItUnready(t *testing.T) {
	f := newLossFixture(t)
	f.partitionOutbox()
	f.deliverOld(2)
	f.exec(fmt.Sprintf(`CREATE EXTENSION postgres_fdw;
		CREATE SERVER loopback FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '%s', dbname '%s');
		CREATE USER MAPPING FOR PUBLIC SERVER loopback OPTIONS (user 'postgres', password_required 'false');
		CREATE TABLE remote (LIKE outbox);
		ALTER TABLE outbox DROP CONSTRAINT outbox_pkey;
		CREATE FOREIGN TABLE far PARTITION OF outbox FOR VALUES FROM ('2019-01-01') TO ('2020-01-01') SERVER loopback OPTIONS (table_name 'remote')`,
		f.queryString("SHOW port"), f.queryString("SELECT current_database()")))
	f.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "id"
	f.exec(f.purgeInsert("outbox", "b", 3, "2019-06-01 00:00:00", 0))
	p := f.start()
	f.waitUnpublished(p, "public.far")
	f.verify(1, "--wait")
	p.Stop(t)
	f.requireRecoverRefuses(2, "table_unusable", "foreign table")

	f.runPrintedTransaction(f.run(2, "check"))
	f.recoverJSON(0, map[string]int{"fromTable": 3})
	f.requireAllPublished(5)
}

func TestRowsInAnAttachedPartitionMakeItUnready(t *testing.T) {
	f := newLossFixture(t)
	harness.RequireVersion(t, "postgres", "15") // any ATTACH stops the connector on 14
	f.partitionOutbox()
	attach := func(year, rows int) {
		name, when := fmt.Sprint("y", year), fmt.Sprintf("%d-06-01 00:00:00", year)
		f.exec("CREATE TABLE " + name + " (LIKE outbox INCLUDING DEFAULTS)")
		if rows > 0 {
			f.exec(f.purgeInsert(name, "imported", rows, when, 0))
		}
		f.exec(fmt.Sprintf("ALTER TABLE outbox ATTACH PARTITION %s FOR VALUES FROM ('%d-01-01') TO ('%d-01-01')", name, year, year+1))
		f.exec(f.purgeInsert("outbox", "a", 1, when, 0))
	}
	f.deliverOld(1)
	attach(2019, 0)
	f.exec("CREATE TABLE other PARTITION OF outbox DEFAULT")
	f.exec(f.purgeInsert("outbox", "a", 1, "2001-01-01 00:00:00", 0))
	p := f.startActive()
	f.tail.WaitEvents(t, 3)
	harness.Eventually(t, "the monitor has examined the partitions", func() bool { return countWarnings(p, "default partition") > 0 })
	f.verify(0, "--wait")
	f.requireReady(p)

	attach(2018, 3)
	f.waitUnpublished(p, "public.outbox", "run: outboxd recover")
	f.tail.WaitEvents(t, 4)
	p.Stop(t)
	p = f.start()
	f.waitUnpublished(p)
	f.verify(1, "--wait").requireCounts(t, "attached", map[string]int{"missing": 3})
	p.Stop(t)
	f.recoverJSON(0, map[string]int{"fromTable": 3})
	f.requireAllPublished(7)
}

// A table with years of partitions cannot be examined in one round of the monitor.
func TestRowsInAnAttachedPartitionAreFoundWhileAnotherCannotBeRead(t *testing.T) {
	f := newLossFixture(t)
	harness.RequireVersion(t, "postgres", "15")
	f.partitionOutbox()
	f.deliverOld(1)
	for year := 2018; year <= 2019; year++ {
		name := fmt.Sprint("y", year)
		f.exec("CREATE TABLE " + name + " (LIKE outbox INCLUDING DEFAULTS)")
		f.exec(f.purgeInsert(name, "imported", 1, fmt.Sprintf("%d-06-01 00:00:00", year), 0))
		f.exec(fmt.Sprintf("ALTER TABLE outbox ATTACH PARTITION %s FOR VALUES FROM ('%d-01-01') TO ('%d-01-01')", name, year, year+1))
	}
	locker, err := f.db.SQL().BeginTx(t.Context(), nil)
	if err == nil {
		defer locker.Rollback()
		_, err = locker.Exec("LOCK TABLE y2019")
	}
	if err != nil {
		t.Fatal(err)
	}
	f.start()
	harness.Eventually(t, "the ledger has the suspicion or the loss", func() bool {
		saved, _ := os.ReadFile(filepath.Join(f.dir, checkpointFile))
		return strings.Contains(string(saved), "reached the table without being logged")
	})
}

// newImportFixture returns a stopped connector, and the statement that attaches the table y2018 with one row.
func newImportFixture(t *testing.T) (f *fixture, attach string) {
	f = newLossFixture(t)
	harness.RequireVersion(t, "postgres", "15")
	f.partitionOutbox()
	f.deliverOld(1)
	f.exec("CREATE TABLE y2018 (LIKE outbox INCLUDING DEFAULTS)")
	f.exec(f.purgeInsert("y2018", "imported", 1, "2018-06-01 00:00:00", 0))
	return f, "ALTER TABLE outbox ATTACH PARTITION y2018 FOR VALUES FROM ('2018-01-01') TO ('2019-01-01')"
}

// The rewrite makes the rows look younger than the ATTACH.
func TestRowsInAnAttachedAndRewrittenPartitionMakeItUnready(t *testing.T) {
	f, attach := newImportFixture(t)
	f.exec(attach + "; ALTER TABLE outbox ADD token uuid DEFAULT gen_random_uuid()")
	f.waitUnpublished(f.start(), "public.outbox")
}

func TestRowsInAnAttachedPartitionMakeItUnreadyAfterACancelledQuery(t *testing.T) {
	f, attach := newImportFixture(t)
	f.exec(attach)
	f.exec("CREATE INDEX blocker ON y2018 (aggregate_id)")
	lock := f.purgeBegin("REINDEX INDEX blocker") // blocks the query for rows, but not that for the size
	p := f.start()
	harness.Eventually(t, "the query is cancelled", func() bool {
		return f.queryString(`SELECT count(pg_cancel_backend(pid))::text FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event_type = 'Lock' AND query LIKE '%ctid <%'`) != "0"
	})
	f.purgeCommit(lock)
	f.waitUnpublished(p, "public.outbox")
}

// With a publication of all tables, the stream follows a table that takes the outbox's name.
//
//test:tier core
func TestRowsInASwappedPostgresTableMakeItUnready(t *testing.T) {
	f := newLossFixture(t)
	f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "everything"
	f.exec("CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert', publish_via_partition_root = true)")
	f.deliverOld(2)
	f.exec("SET ROLE cdc; CREATE TABLE next (LIKE outbox INCLUDING ALL); RESET ROLE; INSERT INTO next TABLE outbox")
	f.exec(f.purgeInsert("next", "b", 2, purgeOld, 0))
	f.exec("ALTER TABLE outbox RENAME TO old; ALTER TABLE next RENAME TO outbox")
	p := f.start()
	f.waitUnpublished(p, "public.outbox")
	p.Stop(t)

	// The operator gives the rows up.
	f.recoverJSON(0, map[string]int{"fromTable": 0, "missingBeforeSince": 2}, "--since", "2021-01-01", "--accept-gap", "not events")
	f.requireAllPublished(2)
}

// imitateHypertable gives the outbox the catalog entry and the chunk of a TimescaleDB hypertable.
func (f *fixture) imitateHypertable() {
	f.exec(`CREATE SCHEMA _timescaledb_catalog; CREATE SCHEMA _timescaledb_internal; GRANT USAGE ON SCHEMA _timescaledb_catalog TO PUBLIC;
		CREATE TABLE _timescaledb_catalog.hypertable AS SELECT 'public'::name AS schema_name, 'outbox'::name AS table_name;
		GRANT SELECT ON _timescaledb_catalog.hypertable TO PUBLIC`)
}

func TestHypertableIsRefused(t *testing.T) {
	f := newLossFixture(t)
	f.imitateHypertable()
	if fix := f.requireFix(f.run(2, "check"), "pg.tables"); !strings.Contains(fix, "ordinary table") {
		t.Errorf("fix: %s", fix)
	}
	requireExit(t, f.runProcess(2, "setup"), 2, "table_unusable", "TimescaleDB hypertable")
	requireExit(t, f.start(), 2, "table_unusable", "TimescaleDB hypertable")
}

func TestTableThatBecomesAHypertableStopsIt(t *testing.T) {
	f := newLossFixture(t)
	p := f.startActive()
	f.commitOld("a", 2)
	f.tail.WaitEvents(t, 2)
	f.imitateHypertable()
	f.exec("CREATE TABLE _timescaledb_internal._hyper_1_1_chunk () INHERITS (outbox)")
	f.exec(f.purgeInsert("_timescaledb_internal._hyper_1_1_chunk", "a", 3, purgeOld, 0))
	harness.Eventually(t, "it names the cause", func() bool { return strings.Contains(p.Log(), "TimescaleDB hypertable") })
	p.WaitCode(t, "/readyz", http.StatusServiceUnavailable)
	p.Stop(t)
	f.requireVerdict(1, "Undecided: ", "verify", "--wait=1s")
	f.run(2, "purge", "--older-than", "1d", "--yes")

	f.runPrintedTransaction(f.run(2, "check"))
	f.exec("ALTER TABLE outbox OWNER TO cdc; UPDATE _timescaledb_catalog.hypertable SET table_name = 'outbox_hypertable'")
	f.recoverJSON(0, map[string]int{"fromTable": 3})
	f.requireAllPublished(5)
}

// The procedure in the manual moves rows out of a default partition without publishing them again.
func TestRowsCanBeMovedOutOfTheDefaultPartition(t *testing.T) {
	f := newLossFixture(t)
	harness.RequireVersion(t, "postgres", "15")
	manual, err := os.ReadFile("../../docs/connect/postgres.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(manual), "## Default partitions")
	f.partitionOutbox()
	f.exec("DROP TABLE later; CREATE TABLE outbox_default PARTITION OF outbox DEFAULT")
	insert := func() { f.exec(f.purgeInsert("outbox", "a", 2, "2026-06-15 00:00:00", 0)) }
	const warning = "default partition"
	if out := f.run(0, "check"); strings.Contains(out, warning) {
		t.Errorf("check warns of an empty partition:\n%s", out)
	}
	p := f.startActive()
	insert()
	harness.Eventually(t, "a warning", func() bool { return countWarnings(p, warning) > 0 })
	if out := f.run(0, "check"); !regexp.MustCompile("WARN +pg.partitions.*outbox_default").MatchString(out) {
		t.Errorf("check:\n%s", out)
	}
	f.run(0, "pause", "--yes")
	insert() // these are moved before they are published
	f.runPrintedTransaction(strings.ReplaceAll(section, "\n", " "))
	insert()
	f.requireRows("outbox_default", rowCounts{})
	f.run(0, "resume", "--yes")
	f.tail.WaitEvents(t, 6)
	f.verify(0, "--wait")
	f.requireReady(p)
	p.Stop(t)
	if n := countWarnings(p, warning); n != 1 {
		t.Errorf("%d warnings, want 1", n)
	}
	f.requireAllPublished(6)
}

func TestNonTransactionalOutboxIsFlagged(t *testing.T) {
	engines := map[string][]string{"mysql": {"MyISAM"}, "mariadb": {"MyISAM", "Aria"}}
	eachParallel(t, []variant{on("mysql"), on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		const warning = "engine, which has no transactions"
		var out string
		for _, engine := range engines[v.service] {
			f.exec("ALTER TABLE outbox ENGINE = " + engine)
			if out = f.run(0, "check"); !strings.Contains(out, engine+" "+warning) {
				t.Errorf("check:\n%s", out)
			}
		}
		p := f.startActive()
		p.Stop(t)
		if n := countWarnings(p, warning); n != 1 {
			t.Errorf("%d warnings at the start, want 1", n)
		}
		f.exec(regexp.MustCompile("ALTER TABLE .* InnoDB").FindString(out))
		if out := f.run(0, "check"); strings.Contains(out, warning) {
			t.Errorf("after the fix:\n%s", out)
		}
	})
}
