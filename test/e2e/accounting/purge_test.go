package accounting

import (
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

var purgeVariants = []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, e2e.On("mysql"), {Service: "mariadb", Store: e2e.InTopic, Shape: harness.Plain}}

//test:tier core=postgres
func TestPurgeKeepsPendingParkedDroppedAndLeftOutRows(t *testing.T) {
	e2e.EachParallel(t, purgeVariants[:2], func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge()
		if v.IsPostgres() {
			f.ExactlyOnce()
		}
		deadLetters := f.WithDeadLetter()
		f.WithLimitedTopics()
		f.CommitOld("before", 5)
		requirePurgeError(f, 2, []string{"--yes"}, "config_invalid", "nothing proves")

		p := f.StartActive("OUTBOXD_START=" + harness.DatedNow)
		late := purgeBegin(f, f.PurgeInsert("outbox", "late", 1, "2019-01-01 00:00:00", 0)) // the lowest id and the oldest time
		commitOldRejected(f, "parked", 1)
		f.CommitOld("parked", 2)
		commitOldRejected(f, "dropped", 1)
		f.CommitOld("dropped", 1)
		f.CommitOld("delivered", 40)
		f.CommitEvent("young", 0)
		f.Tail.WaitEvents(t, 41)
		harness.Eventually(t, "the events are parked", func() bool { return f.ParkedList()[f.Topics[0]+"/dropped"] == 2 })
		f.Run(0, "parked", "drop", f.Topics[0]+"/dropped", "--yes", "--reason", "test")

		kept := e2e.RowCounts{"left_out": 5, "parked": 3, "skipped": 2}
		if dry := f.WaitPurgeable(); dry.Deleted != 40 || !maps.Equal(dry.Kept, kept) {
			t.Fatalf("dry run: %+v", dry)
		}
		requirePurgeError(f, 2, nil, "config_invalid", "--yes")
		f.RequireRows("outbox", e2e.RowCounts{"before": 5, "parked": 3, "dropped": 2, "delivered": 40, "young": 1})
		command := f.RunProcess(0, "purge", "--older-than", "1d", "--yes", "--batch-size", "7", "--rate", "1000", "--reason", "weekly")
		if out := command.Stdout(); !strings.HasPrefix(out, "Purged 40 rows from ") || !strings.Contains(out, "and kept 10 old rows.") || !strings.Contains(out, "3 parked") {
			t.Errorf("purge printed %s", out)
		}
		if log := command.Log(); strings.Count(log, `"audit"`) != 1 || !strings.Contains(log, "weekly") || !strings.Contains(log, "40 deleted") {
			t.Errorf("purge logged %s", log)
		}

		// The connector is stopped, and Kafka no longer has the delivered records.
		f.CommitOld("expired", 10)
		f.Tail.WaitEvents(t, 51)
		p.Stop(t)
		harness.DeleteRecords(t, f.Topics...)
		f.PurgeCommit(late)
		f.CommitOld("pending", 4)
		kept["pending"] = 5
		f.RequirePurge(10, kept, "--since", "2000-01-01") // a boundary overrides none of these reasons
		f.RequireRows("outbox", e2e.RowCounts{"before": 5, "parked": 3, "dropped": 2, "young": 1, "late": 1, "pending": 4})

		p = f.StartActive()
		f.Tail.WaitEvents(t, 56)
		p.Stop(t)
		if v.Service == "mysql" { // without the letters, any row may be a parked one
			harness.DeleteRecords(t, deadLetters)
			if got := f.RequirePurge(0, e2e.RowCounts{"left_out": 5, "parked": 8, "skipped": 2}); !strings.Contains(got.Note, "/parked") {
				t.Errorf("the note does not name the entry: %q", got.Note)
			}
			return
		}
		f.SetSizeLimit("1000000")
		p = f.StartActive()
		harness.Eventually(t, "the entry is released", func() bool { // the new limit takes a moment to apply
			return harness.Start(t, f.CommandWithArgs("parked", "release", "--all", "--yes")).Wait(t) == 0
		})
		p.Stop(t)
		f.RequirePurge(9, e2e.RowCounts{"left_out": 5, "skipped": 2}, "--older-than", "0s")
		f.RequireRows("outbox", e2e.RowCounts{"before": 5, "dropped": 2})
	})
}

//test:tier nightly=mariadb
func TestPurgeKeepsFilteredSnapshotSkipsAndGaps(t *testing.T) {
	e2e.EachParallel(t, postgresAndMariaDB, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		f.Env["OUTBOXD_ON_REJECT"], f.Env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "skip", "2048"
		f.CommitOld("omitted", 3)
		f.CommitOld("snapshot", 6)
		f.CommitOld("omitted", 2)
		p := f.StartActive("OUTBOXD_START=snapshot", "OUTBOXD_SNAPSHOT_WHERE=aggregate_id = 'snapshot'")
		f.Exec(f.PurgeInsert("outbox", "skipped", 130, e2e.PurgeOld, 3000)) // more than Checkpoint.Skipped holds
		f.CommitOld("delivered", 4)
		f.Tail.WaitEvents(t, 10)
		p.Stop(t)
		f.RequirePurge(10, e2e.RowCounts{"left_out": 5, "skipped": 130})

		f.CommitOld("gap", 7)
		f.Run(0, "checkpoint", "set", "--to", f.PurgeLogEnd(), "--yes")
		p = f.StartActive()
		f.CommitOld("delivered", 8)
		f.Tail.WaitEvents(t, 18)
		p.Stop(t)
		f.RequirePurge(8, e2e.RowCounts{"left_out": 5, "skipped": 130, "gap": 7}, "--from-id", "1")
		if dry := f.Purge("--include-left-out", "--dry-run"); dry.Deleted != 5 || !maps.Equal(dry.Kept, e2e.RowCounts{"skipped": 130, "gap": 7}) {
			t.Errorf("with --include-left-out: %+v", dry)
		}

		if v.IsPostgres() { // an unusable position proves nothing
			p = f.StartActive()
			f.CommitOld("delivered", 1)
			f.Tail.WaitEvents(t, 19)
			p.Stop(t)
			f.LosePosition()
			requirePurgeError(f, 3, []string{"--yes"}, "position_lost")
			f.RequireRows("outbox", e2e.RowCounts{"omitted": 5, "skipped": 130, "gap": 7, "delivered": 1})
		}
	})
}

func TestPurgeNeedsBoundaryWithoutLedger(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).AllowPurge()
	f.WithDeadLetter()
	f.WithLimitedTopics()
	f.Exec(f.PurgeInsert("outbox", "before", 3, "2019-01-01 00:00:00", 0))
	p := f.StartActive("OUTBOXD_START=" + harness.DatedNow)
	f.CommitOld("first", 4)
	commitOldRejected(f, "dropped", 1)
	f.CommitOld("second", 5)
	f.Tail.WaitEvents(t, 9)
	harness.Eventually(t, "the event is parked", func() bool { return len(f.ParkedList()) == 1 })
	f.Run(0, "parked", "drop", f.Topics[0]+"/dropped", "--yes", "--reason", "test")
	p.Stop(t)
	f.RemoveLedger()
	f.CommitOld("pending", 2)

	requirePurgeError(f, 2, []string{"--yes"}, "decision_needed", "--since", "--from-id")
	requirePurgeError(f, 2, []string{"--yes", "--from-id", "first"}, "config_invalid", "not an integer")
	second := f.QueryString("SELECT min(id) FROM outbox WHERE aggregate_id = 'second'")
	f.RequirePurge(5, e2e.RowCounts{"unverified": 8, "pending": 2}, "--from-id", second)

	// Continuous purging begins a ledger, which proves the rows from then on.
	p = f.StartActive("OUTBOXD_PURGE_AFTER=1s")
	f.CommitOld("recorded", 6)
	f.Tail.WaitEvents(t, 17)
	harness.Eventually(t, "the new rows are purged", func() bool { n, _ := p.Metric("outboxd_rows_purged_total"); return n >= 6 })
	p.Stop(t)
	if n := e2e.CountWarnings(p, "--since"); n != 1 {
		t.Errorf("%d warnings about unverified rows, want 1", n)
	}
	if out := f.Run(0, "purge", "--older-than", "1d", "--yes"); !strings.Contains(out, "unverified") || !strings.Contains(out, "--since") {
		t.Errorf("purge printed %s", out)
	}
	if rows := f.RowsByAggregate("outbox"); rows["recorded"] != 0 || rows["first"] != 4 {
		t.Errorf("the outbox holds %v", rows)
	}
	f.Purge("--since", "2020-01-01")
	f.RequireRows("outbox", e2e.RowCounts{"before": 3, "dropped": 1})
}

//test:tier nightly=postgres,mariadb
func TestPurgeDropsPartitionsAndGivesWayToLocks(t *testing.T) {
	e2e.EachParallel(t, purgeVariants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		f.PartitionOutbox()
		createArchive(f)
		commit := func(aggregate string, n int, day string) {
			f.Exec(f.PurgeInsert("outbox", aggregate, n, day+" 12:00:00", 0))
		}
		dropped := func(r e2e.PurgeResult) (names []string) {
			for _, p := range r.Partitions {
				if p.Dropped {
					names = append(names, p.Name[strings.LastIndex(p.Name, ".")+1:])
				}
			}
			return names
		}
		p := f.StartActive()
		commit("january", 10, "2020-01-15")
		commit("february", 5, "2020-02-15")
		commit("march", 3, "2020-03-15")
		commit("may", 2, "2020-05-15")
		commit("young", 1, time.Now().AddDate(0, 0, 1).Format(time.DateOnly))
		f.Tail.WaitEvents(t, 21)
		p.Stop(t)
		commit("pending", 1, "2020-02-20")
		commit("pending", 1, "2020-03-20")

		for _, flags := range [][]string{{"--drop-partitions", "--dry-run"}, {"--drop-partitions"}} {
			if got := f.RequirePurge(20, e2e.RowCounts{"pending": 2}, flags...); !slices.Equal(dropped(got), []string{"m1"}) {
				t.Fatalf("purge %v: %+v", flags, got)
			}
		}
		f.RequireRows("outbox", e2e.RowCounts{"pending": 2, "young": 1})

		// A locked row stays, and its transaction stops the first drop. The others are archived.
		p = f.StartActive()
		commit("locked", 1, "2020-03-21")
		f.Tail.WaitEvents(t, 24)
		f.WaitPurgeable()
		id := f.QueryString("SELECT id FROM outbox WHERE aggregate_id = 'locked'")
		lock := purgeBegin(f, "SELECT id FROM outbox WHERE id = "+id+" AND created_at = '2020-03-21 12:00:00' FOR UPDATE")
		f.RequirePurge(2, e2e.RowCounts{"locked": 1}, "--archive-to", "archive")
		requirePurgeError(f, 1, []string{"--yes", "--drop-partitions"}, "not_reached", "is in use by", "m2 was not dropped")
		f.PurgeCommit(lock)
		if got := f.RequirePurge(1, e2e.RowCounts{}, "--drop-partitions", "--archive-to", "archive"); !slices.Contains(dropped(got), "m3") {
			t.Fatalf("purge: %+v", got)
		}
		f.RequireRows("archive", e2e.RowCounts{"pending": 2, "locked": 1})

		commit("may", 1, "2020-05-16") // the connector is unaffected, and the id is a new one
		f.Tail.WaitEvents(t, 25)
		p.Stop(t)
		requirePurgeError(f, 2, []string{"--yes", "--archive-to", "missing"}, "table_unusable", "CREATE TABLE")
		f.Env["OUTBOXD_MAINTENANCE_URL"] = newPurgeDecoy(f)
		requirePurgeError(f, 2, []string{"--yes"}, "config_invalid", "OUTBOXD_MAINTENANCE_URL")
		f.RequireRows("outbox", e2e.RowCounts{"may": 1, "young": 1})
	})
}

// newPurgeDecoy returns the URL of another database that has an outbox table too.
func newPurgeDecoy(f *e2e.Fixture) string {
	f.T.Helper()
	db := harness.NewDatabase(f.T, f.Service)
	db.CreateOutbox(f.T, harness.Plain)
	return db.URL("cdc")
}

func TestPurgeKeepsRowsThatNeverEnteredTheLog(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.EnableCommands()
		if version, _ := strconv.Atoi(f.QueryString("SHOW server_version_num")); version < 150000 {
			t.Skip("row filters need Postgres 15")
		}
		f.PartitionOutbox()
		f.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "filtered"
		f.Exec("CREATE PUBLICATION filtered FOR TABLE outbox WHERE (aggregate_id <> 'filtered') WITH (publish = 'insert', publish_via_partition_root = true)")
		p := f.StartActive()
		f.CommitOld("filtered", 3)
		f.CommitOld("delivered", 4)
		f.Tail.WaitEvents(t, 4)
		p.Stop(t)
		f.Exec("SET ROLE cdc; CREATE TABLE imported (LIKE outbox INCLUDING DEFAULTS); RESET ROLE")
		f.Exec(f.PurgeInsert("imported", "attached", 5, "2019-06-01 00:00:00", 0))
		f.Exec("ALTER TABLE outbox ATTACH PARTITION imported FOR VALUES FROM ('2019-01-01') TO ('2020-01-01')")
		kept := e2e.RowCounts{"row_filter": 3, "attached": 5}
		f.RequirePurge(4, kept, "--dry-run") // before the connector has noticed the partition

		p = f.Start()
		f.WaitUnpublished(p) // while it is still comparing the table with its tally, purge keeps every row
		f.Exec(f.PurgeInsert("outbox", "delivered", 1, "2020-02-15 00:00:00", 0))
		f.Tail.WaitEvents(t, 5)
		p.Stop(t)
		f.RequirePurge(5, kept, "--drop-partitions", "--since", "2000-01-01")
		f.RequireRows("outbox", e2e.RowCounts{"filtered": 3, "attached": 5})
	})
}

// Marking updates every row, after which the server no longer shows whether a row preceded its partition's ATTACH.
func TestMarksAndPurgesAttachedPartitions(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	if version, _ := strconv.Atoi(f.QueryString("SHOW server_version_num")); version < 150000 {
		t.Skip("ATTACH PARTITION stops the connector before Postgres 15")
	}
	f.PartitionOutbox()
	f.Exec("ALTER TABLE outbox ADD published_at TIMESTAMP")
	f.WithMarking()
	create := func(year int) {
		f.Exec(fmt.Sprintf("SET ROLE cdc; CREATE TABLE y%d (LIKE outbox INCLUDING DEFAULTS); RESET ROLE", year))
	}
	attach := func(year int) {
		f.Exec(fmt.Sprintf("ALTER TABLE outbox ATTACH PARTITION y%d FOR VALUES FROM ('%[1]d-01-01') TO ('%d-01-01')", year, year+1))
	}
	insert := func(table, aggregate string, year int) {
		f.Exec(f.PurgeInsert(table, aggregate, 3, fmt.Sprintf("%d-06-01 00:00:00", year), 0))
	}
	const earlier = "aggregate_id = 'unmarked'"
	p := f.StartActive()
	for _, year := range []int{2016, 2017, 2018, 2019} {
		create(year)
	}
	insert("y2016", "unmarked", 2016)
	insert("y2017", "marked", 2017)
	attach(2016)
	attach(2017)
	attach(2018)
	attach(2019)
	f.Exec("UPDATE outbox SET event_type = 'changed', published_at = CASE WHEN aggregate_id = 'marked' THEN now() END")
	insert("outbox", "delivered", 2018) // 2019 is still empty when marking examines it, and 2018 is not
	f.WaitUnmarked(p, "the new rows are marked", earlier)
	insert("outbox", "delivered", 2019)
	f.WaitUnmarked(p, "the new rows are marked", earlier)
	p.Stop(t)

	// These rows are left to the search for unmarked rows.
	p = f.Start("OUTBOXD_MARK_DELIVERED=") // it is not ready if it has noticed the earlier rows
	insert("outbox", "delivered", 2018)
	insert("outbox", "delivered", 2019)
	f.Tail.WaitEvents(t, 12)
	p.Stop(t)
	p = f.Start()
	f.WaitUnmarked(p, "the missed rows are marked", earlier)
	p.Stop(t)

	// The evidence moves with the checkpoint.
	f.Run(0, "checkpoint", "copy", "--to", "file:"+e2e.CheckpointFile, "--yes")
	f.Env["OUTBOXD_CHECKPOINT"] = "file:" + e2e.CheckpointFile
	f.RequirePurge(12, e2e.RowCounts{"attached": 6})
	f.RequireRows("outbox", e2e.RowCounts{"unmarked": 3, "marked": 3})
}

// The tables have UUID ids and no creation time. The archive shows that every row was deleted once and published.
//
//test:tier race nightly=postgres,mysql
func TestPurgeCanBeKilledAndRepeated(t *testing.T) {
	variants := []e2e.Variant{{Service: "postgres", Store: e2e.InFile, Shape: harness.Debezium}, {Service: "mysql", Store: e2e.InTopic, Shape: harness.Binary}, {Service: "mariadb", Store: e2e.InFile, Shape: harness.Debezium}}
	e2e.EachParallel(t, variants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge()
		if !v.IsPostgres() {
			f.ExactlyOnce()
		}
		f.EnableCommands()
		createArchive(f.WithTopics())
		p := f.StartActive()
		f.CommitBacklog(1000)
		f.WaitDelivered()
		p.Stop(t)
		delivered := f.CommittedEvents()
		f.CommitBacklog(50)
		all := f.CommittedEvents()

		requirePurgeError(f, 2, []string{"--yes"}, "table_unusable", "0s")
		flags := []string{"--older-than", "0s", "--archive-to", "archive"}
		command := harness.Start(t, f.CommandWithArgs(append([]string{"purge", "--yes", "--batch-size", "1"}, flags...)...))
		harness.Eventually(t, "rows are archived", func() bool { return f.QueryString("SELECT count(*) FROM archive") != "0" })
		command.Kill()
		harness.Eventually(t, "a repeated purge finishes", func() bool { return maps.Equal(f.Purge(flags...).Kept, e2e.RowCounts{"pending": 50}) })
		remaining := f.CommittedEvents()
		if len(remaining) != 50 || len(e2e.Without(remaining, delivered)) != 50 || f.QueryString("SELECT count(*) FROM archive") != "1000" {
			t.Fatalf("%d rows remain, and %s are archived", len(remaining), f.QueryString("SELECT count(*) FROM archive"))
		}
		p = f.StartActive()
		f.Tail.WaitEvents(t, len(all))
		checker.Require(t, f.Compare("purge", all), 0)

		// The proof is exact beside a busy connector, and beside a paused one.
		_, consumed := f.Tail.Counts()
		l := f.StartLoad(200)
		f.WaitRecords(50)
		deleted := f.Purge(flags...).Deleted
		f.StopLoad(l)
		f.Tail.WaitEvents(t, consumed+deleted-50+len(f.CommittedEvents()))
		f.Run(0, "pause", "--yes", "--reason", "test")
		f.WaitState(p, "paused")
		old := len(f.CommittedEvents())
		f.CommitBacklog(20)
		if f.RequirePurge(old, e2e.RowCounts{"pending": 20}, flags...); deleted < 100 {
			t.Errorf("%d rows were deleted beside the busy connector, want at least 100", deleted)
		}
		p.Stop(t)
	})
}

func TestPurgesContinuously(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, {Service: "mariadb", Store: e2e.InTopic, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		if v.Service == "mariadb" {
			f.ExactlyOnce()
		}
		f.WithDeadLetter()
		f.WithLimitedTopics()
		if v.IsPostgres() {
			f.Exec("REVOKE DELETE ON outbox FROM cdc")
		}
		f.CommitOld("before", 2)
		p := f.StartActive("OUTBOXD_START="+harness.DatedNow, "OUTBOXD_PURGE_AFTER=1s")

		// A purge that fails is reported once, and publishing goes on.
		f.CommitOld("delivered", 20)
		f.Tail.WaitEvents(t, 20)
		harness.Eventually(t, "purging has failed twice", func() bool { n, _ := p.Metric("outboxd_purge_errors_total"); return n >= 2 })
		if log := p.Log(); strings.Count(log, "cannot purge") != 1 || !strings.Contains(log, "GRANT") {
			t.Errorf("the log does not report the failure once, with its fix:\n%s", log)
		}
		if f.AllowPurge(); v.IsPostgres() {
			f.Exec("GRANT DELETE ON outbox TO cdc")
		}

		late := purgeBegin(f, f.PurgeInsert("outbox", "late", 1, e2e.PurgeOld, 0))
		commitOldRejected(f, "parked", 1)
		f.Exec(f.PurgeInsert("outbox", "young", 1, time.Now().AddDate(0, 0, 2).Format(time.DateTime), 0)) // precedes old rows
		f.Commit(300)
		f.WaitRows(e2e.RowCounts{"before": 2, "parked": 1, "young": 1})
		f.PurgeCommit(late)
		f.Tail.WaitEvents(t, 322)
		f.WaitRows(e2e.RowCounts{"before": 2, "parked": 1, "young": 1})
		harness.Eventually(t, "the metrics count the rows", func() bool {
			purged, _ := p.Metric("outboxd_rows_purged_total")
			parked, _ := p.Metric("outboxd_purge_kept_rows", `reason="parked"`)
			leftOut, _ := p.Metric("outboxd_purge_kept_rows", `reason="left_out"`)
			succeeded, _ := p.Metric("outboxd_purge_last_success_timestamp_seconds")
			return fmt.Sprint(purged, parked, leftOut) == "321 1 2" && succeeded > 0
		})
		p.Stop(t)
	})
}

// commitOldRejected commits n old events of an aggregate that exceed the limit of WithLimitedTopics.
func commitOldRejected(f *e2e.Fixture, aggregate string, n int) {
	f.T.Helper()
	f.Exec(f.PurgeInsert("outbox", aggregate, n, e2e.PurgeOld, 21000))
}

// purgeBegin runs a statement in a transaction and leaves that open.
func purgeBegin(f *e2e.Fixture, statement string) *sql.Tx {
	f.T.Helper()
	tx, err := f.DB.SQL().BeginTx(f.T.Context(), nil)
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() { _ = tx.Rollback() })
	if _, err := tx.ExecContext(f.T.Context(), statement); err != nil {
		f.T.Fatal(err)
	}
	return tx
}

// requirePurgeError requires purge to fail with an exit code, and with the error code and texts of RequireExit.
func requirePurgeError(f *e2e.Fixture, exit int, flags []string, texts ...string) {
	f.T.Helper()
	e2e.RequireExit(f.T, harness.Start(f.T, f.CommandWithArgs(append([]string{"purge", "--older-than", "1d"}, flags...)...)), exit, texts...)
}

// createArchive creates the table "archive" with the outbox's columns and a primary key.
func createArchive(f *e2e.Fixture) {
	f.T.Helper()
	if f.IsPostgres() {
		f.Exec("CREATE TABLE archive (LIKE outbox INCLUDING INDEXES)")
		f.Exec("ALTER TABLE archive OWNER TO cdc")
	} else {
		f.Exec("CREATE TABLE archive (PRIMARY KEY (id)) SELECT * FROM outbox WHERE false")
	}
}
