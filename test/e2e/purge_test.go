package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

var purgeVariants = []variant{{"postgres", inTopic, harness.Plain}, on("mysql"), {"mariadb", inTopic, harness.Plain}}

//test:tier core=postgres
func TestPurgeKeepsPendingParkedDroppedAndLeftOutRows(t *testing.T) {
	eachParallel(t, purgeVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).allowPurge()
		if v.isPostgres() {
			f.exactlyOnce()
		}
		deadLetters := f.withDeadLetter()
		f.withLimitedTopics()
		f.commitOld("before", 5)
		f.requirePurgeError(2, []string{"--yes"}, "config_invalid", "nothing proves")

		p := f.startActive("OUTBOXD_START=now")
		late := f.purgeBegin(f.purgeInsert("outbox", "late", 1, "2019-01-01 00:00:00", 0)) // the lowest id and the oldest time
		f.commitOldRejected("parked", 1)
		f.commitOld("parked", 2)
		f.commitOldRejected("dropped", 1)
		f.commitOld("dropped", 1)
		f.commitOld("delivered", 40)
		f.commitEvent("young", 0)
		f.tail.WaitEvents(t, 41)
		harness.Eventually(t, "the events are parked", func() bool { return f.parkedList()[f.topics[0]+"/dropped"] == 2 })
		f.run(0, "parked", "drop", f.topics[0]+"/dropped", "--yes", "--reason", "test")

		kept := rowCounts{"left_out": 5, "parked": 3, "skipped": 2}
		if dry := f.waitPurgeable(); dry.Deleted != 40 || !maps.Equal(dry.Kept, kept) {
			t.Fatalf("dry run: %+v", dry)
		}
		f.requirePurgeError(2, nil, "config_invalid", "--yes")
		f.requireRows("outbox", rowCounts{"before": 5, "parked": 3, "dropped": 2, "delivered": 40, "young": 1})
		command := f.runProcess(0, "purge", "--older-than", "1d", "--yes", "--batch-size", "7", "--rate", "1000", "--reason", "weekly")
		if out := command.Stdout(); !strings.HasPrefix(out, "Purged 40 rows, and kept 10 old rows.\n") || !strings.Contains(out, "3 parked") {
			t.Errorf("purge printed %s", out)
		}
		if log := command.Log(); strings.Count(log, `"audit"`) != 1 || !strings.Contains(log, "weekly") || !strings.Contains(log, "40 deleted") {
			t.Errorf("purge logged %s", log)
		}

		// The connector is stopped, and Kafka no longer has the delivered records.
		f.commitOld("expired", 10)
		f.tail.WaitEvents(t, 51)
		p.Stop(t)
		harness.DeleteRecords(t, f.topics...)
		f.purgeCommit(late)
		f.commitOld("pending", 4)
		kept["pending"] = 5
		f.requirePurge(10, kept, "--since", "2000-01-01") // a boundary overrides none of these reasons
		f.requireRows("outbox", rowCounts{"before": 5, "parked": 3, "dropped": 2, "young": 1, "late": 1, "pending": 4})

		p = f.startActive()
		f.tail.WaitEvents(t, 56)
		p.Stop(t)
		if v.service == "mysql" { // without the letters, any row may be a parked one
			harness.DeleteRecords(t, deadLetters)
			if got := f.requirePurge(0, rowCounts{"left_out": 5, "parked": 8, "skipped": 2}); !strings.Contains(got.Note, "/parked") {
				t.Errorf("the note does not name the entry: %q", got.Note)
			}
			return
		}
		f.setSizeLimit("1000000")
		p = f.startActive()
		harness.Eventually(t, "the entry is released", func() bool { // the new limit takes a moment to apply
			return harness.Start(t, f.commandWithArgs("parked", "release", "--all", "--yes")).Wait(t) == 0
		})
		p.Stop(t)
		f.requirePurge(9, rowCounts{"left_out": 5, "skipped": 2}, "--older-than", "0s")
		f.requireRows("outbox", rowCounts{"before": 5, "dropped": 2})
	})
}

func TestPurgeKeepsFilteredSnapshotSkipsAndGaps(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), {"mysql", inTopic, harness.Plain}, on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).allowPurge().withTopics()
		f.env["OUTBOXD_ON_REJECT"], f.env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "skip", "2048"
		f.commitOld("omitted", 3)
		f.commitOld("snapshot", 6)
		f.commitOld("omitted", 2)
		p := f.startActive("OUTBOXD_START=snapshot", "OUTBOXD_SNAPSHOT_WHERE=aggregate_id = 'snapshot'")
		f.exec(f.purgeInsert("outbox", "skipped", 130, purgeOld, 3000)) // more than Checkpoint.Skipped holds
		f.commitOld("delivered", 4)
		f.tail.WaitEvents(t, 10)
		p.Stop(t)
		f.requirePurge(10, rowCounts{"left_out": 5, "skipped": 130})

		f.commitOld("gap", 7)
		f.run(0, "checkpoint", "set", "--to", f.purgeLogEnd(), "--yes")
		p = f.startActive()
		f.commitOld("delivered", 8)
		f.tail.WaitEvents(t, 18)
		p.Stop(t)
		f.requirePurge(8, rowCounts{"left_out": 5, "skipped": 130, "gap": 7}, "--from-id", "1")
		if dry := f.purge("--include-left-out", "--dry-run"); dry.Deleted != 5 || !maps.Equal(dry.Kept, rowCounts{"skipped": 130, "gap": 7}) {
			t.Errorf("with --include-left-out: %+v", dry)
		}

		if v.isPostgres() { // an unusable position proves nothing
			p = f.startActive()
			f.commitOld("delivered", 1)
			f.tail.WaitEvents(t, 19)
			p.Stop(t)
			f.losePosition()
			f.requirePurgeError(3, []string{"--yes"}, "position_lost")
			f.requireRows("outbox", rowCounts{"omitted": 5, "skipped": 130, "gap": 7, "delivered": 1})
		}
	})
}

func TestPurgeNeedsBoundaryWithoutLedger(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql"), on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).allowPurge()
		f.withDeadLetter()
		f.withLimitedTopics()
		f.exec(f.purgeInsert("outbox", "before", 3, "2019-01-01 00:00:00", 0))
		p := f.startActive("OUTBOXD_START=now")
		f.commitOld("first", 4)
		f.commitOldRejected("dropped", 1)
		f.commitOld("second", 5)
		f.tail.WaitEvents(t, 9)
		harness.Eventually(t, "the event is parked", func() bool { return len(f.parkedList()) == 1 })
		f.run(0, "parked", "drop", f.topics[0]+"/dropped", "--yes", "--reason", "test")
		p.Stop(t)
		f.removeLedger()
		f.commitOld("pending", 2)

		f.requirePurgeError(2, []string{"--yes"}, "decision_needed", "--since", "--from-id")
		f.requirePurgeError(2, []string{"--yes", "--from-id", "first"}, "config_invalid", "not an integer")
		second := f.queryString("SELECT min(id) FROM outbox WHERE aggregate_id = 'second'")
		f.requirePurge(5, rowCounts{"unverified": 8, "pending": 2}, "--from-id", second)

		// Continuous purging begins a ledger, which proves the rows from then on.
		p = f.startActive("OUTBOXD_PURGE_AFTER=1s")
		f.commitOld("recorded", 6)
		f.tail.WaitEvents(t, 17)
		harness.Eventually(t, "the new rows are purged", func() bool { n, _ := p.Metric("outboxd_rows_purged_total"); return n >= 6 })
		p.Stop(t)
		if n := countWarnings(p, "--since"); n != 1 {
			t.Errorf("%d warnings about unverified rows, want 1", n)
		}
		if out := f.run(0, "purge", "--older-than", "1d", "--yes"); !strings.Contains(out, "unverified") || !strings.Contains(out, "--since") {
			t.Errorf("purge printed %s", out)
		}
		if rows := f.rowsByAggregate("outbox"); rows["recorded"] != 0 || rows["first"] != 4 {
			t.Errorf("the outbox holds %v", rows)
		}
		f.purge("--since", "2020-01-01")
		f.requireRows("outbox", rowCounts{"before": 3, "dropped": 1})
	})
}

// removeLedger rewrites the checkpoint file as a version without a ledger would have saved it.
func (f *fixture) removeLedger() {
	f.t.Helper()
	path := filepath.Join(f.dir, checkpointFile)
	var fields map[string]json.RawMessage
	data, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(data, &fields)
	}
	if err != nil || fields["ledger"] == nil {
		f.t.Fatalf("no ledger in %s: %v", data, err)
	}
	maps.DeleteFunc(fields, func(name string, _ json.RawMessage) bool { return strings.HasPrefix(name, "ledger") })
	if data, err = json.Marshal(fields); err == nil {
		err = os.WriteFile(path, data, 0o600)
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

func TestPurgeDropsPartitionsAndGivesWayToLocks(t *testing.T) {
	eachParallel(t, purgeVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).allowPurge().withTopics()
		f.partitionOutbox()
		f.createArchive()
		commit := func(aggregate string, n int, day string) {
			f.exec(f.purgeInsert("outbox", aggregate, n, day+" 12:00:00", 0))
		}
		dropped := func(r purgeResult) (names []string) {
			for _, p := range r.Partitions {
				if p.Dropped {
					names = append(names, p.Name[strings.LastIndex(p.Name, ".")+1:])
				}
			}
			return names
		}
		p := f.startActive()
		commit("january", 10, "2020-01-15")
		commit("february", 5, "2020-02-15")
		commit("march", 3, "2020-03-15")
		commit("may", 2, "2020-05-15")
		commit("young", 1, time.Now().AddDate(0, 0, 1).Format(time.DateOnly))
		f.tail.WaitEvents(t, 21)
		p.Stop(t)
		commit("pending", 1, "2020-02-20")
		commit("pending", 1, "2020-03-20")

		for _, flags := range [][]string{{"--drop-partitions", "--dry-run"}, {"--drop-partitions"}} {
			if got := f.requirePurge(20, rowCounts{"pending": 2}, flags...); !slices.Equal(dropped(got), []string{"m1"}) {
				t.Fatalf("purge %v: %+v", flags, got)
			}
		}
		f.requireRows("outbox", rowCounts{"pending": 2, "young": 1})

		// A locked row stays, and its transaction stops the first drop. The others are archived.
		p = f.startActive()
		commit("locked", 1, "2020-03-21")
		f.tail.WaitEvents(t, 24)
		f.waitPurgeable()
		id := f.queryString("SELECT id FROM outbox WHERE aggregate_id = 'locked'")
		lock := f.purgeBegin("SELECT id FROM outbox WHERE id = " + id + " AND created_at = '2020-03-21 12:00:00' FOR UPDATE")
		f.requirePurge(2, rowCounts{"locked": 1}, "--archive-to", "archive")
		f.requirePurgeError(1, []string{"--yes", "--drop-partitions"}, "not_reached", "is in use by", "m2 was not dropped")
		f.purgeCommit(lock)
		if got := f.requirePurge(1, rowCounts{}, "--drop-partitions", "--archive-to", "archive"); !slices.Contains(dropped(got), "m3") {
			t.Fatalf("purge: %+v", got)
		}
		f.requireRows("archive", rowCounts{"pending": 2, "locked": 1})

		commit("may", 1, "2020-05-16") // the connector is unaffected, and the id is a new one
		f.tail.WaitEvents(t, 25)
		p.Stop(t)
		f.requirePurgeError(2, []string{"--yes", "--archive-to", "missing"}, "table_unusable", "CREATE TABLE")
		f.env["OUTBOXD_MAINTENANCE_URL"] = newPurgeDecoy(f)
		f.requirePurgeError(2, []string{"--yes"}, "config_invalid", "OUTBOXD_MAINTENANCE_URL")
		f.requireRows("outbox", rowCounts{"may": 1, "young": 1})
	})
}

// newPurgeDecoy returns the URL of another database that has an outbox table too.
func newPurgeDecoy(f *fixture) string {
	f.t.Helper()
	db := harness.NewDatabase(f.t, f.service)
	db.CreateOutbox(f.t, harness.Plain)
	return db.URL("cdc")
}

func TestPurgeKeepsRowsThatNeverEnteredTheLog(t *testing.T) {
	eachParallel(t, []variant{on("postgres")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.enableCommands()
		if version, _ := strconv.Atoi(f.queryString("SHOW server_version_num")); version < 150000 {
			t.Skip("row filters need Postgres 15")
		}
		f.partitionOutbox()
		f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "filtered"
		f.exec("CREATE PUBLICATION filtered FOR TABLE outbox WHERE (aggregate_id <> 'filtered') WITH (publish = 'insert', publish_via_partition_root = true)")
		p := f.startActive()
		f.commitOld("filtered", 3)
		f.commitOld("delivered", 4)
		f.tail.WaitEvents(t, 4)
		p.Stop(t)
		f.exec("SET ROLE cdc; CREATE TABLE imported (LIKE outbox INCLUDING DEFAULTS); RESET ROLE")
		f.exec(f.purgeInsert("imported", "attached", 5, "2019-06-01 00:00:00", 0))
		f.exec("ALTER TABLE outbox ATTACH PARTITION imported FOR VALUES FROM ('2019-01-01') TO ('2020-01-01')")
		kept := rowCounts{"row_filter": 3, "attached": 5}
		f.requirePurge(4, kept, "--dry-run") // before the connector has noticed the partition

		p = f.start()
		f.waitUnpublished(p) // while it is still comparing the table with its tally, purge keeps every row
		f.exec(f.purgeInsert("outbox", "delivered", 1, "2020-02-15 00:00:00", 0))
		f.tail.WaitEvents(t, 5)
		p.Stop(t)
		f.requirePurge(5, kept, "--drop-partitions", "--since", "2000-01-01")
		f.requireRows("outbox", rowCounts{"filtered": 3, "attached": 5})
	})
}

// Marking updates every row, after which the server no longer shows whether a row preceded its partition's ATTACH.
func TestMarksAndPurgesAttachedPartitions(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), {"postgres", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		if version, _ := strconv.Atoi(f.queryString("SHOW server_version_num")); version < 150000 {
			t.Skip("ATTACH PARTITION stops the connector before Postgres 15")
		}
		f.partitionOutbox()
		f.exec("ALTER TABLE outbox ADD published_at TIMESTAMP")
		f.withMarking()
		create := func(year int) {
			f.exec(fmt.Sprintf("SET ROLE cdc; CREATE TABLE y%d (LIKE outbox INCLUDING DEFAULTS); RESET ROLE", year))
		}
		attach := func(year int) {
			f.exec(fmt.Sprintf("ALTER TABLE outbox ATTACH PARTITION y%d FOR VALUES FROM ('%[1]d-01-01') TO ('%d-01-01')", year, year+1))
		}
		insert := func(table, aggregate string, year int) {
			f.exec(f.purgeInsert(table, aggregate, 3, fmt.Sprintf("%d-06-01 00:00:00", year), 0))
		}
		const earlier = "aggregate_id = 'unmarked'"
		p := f.startActive()
		for _, year := range []int{2016, 2017, 2018, 2019} {
			create(year)
		}
		insert("y2016", "unmarked", 2016)
		insert("y2017", "marked", 2017)
		attach(2016)
		attach(2017)
		attach(2018)
		attach(2019)
		f.exec("UPDATE outbox SET event_type = 'changed', published_at = CASE WHEN aggregate_id = 'marked' THEN now() END")
		insert("outbox", "delivered", 2018) // 2019 is still empty when marking examines it, and 2018 is not
		f.waitUnmarked(p, "the new rows are marked", earlier)
		insert("outbox", "delivered", 2019)
		f.waitUnmarked(p, "the new rows are marked", earlier)
		p.Stop(t)

		// These rows are left to the search for unmarked rows.
		p = f.start("OUTBOXD_MARK_DELIVERED=") // it is not ready if it has noticed the earlier rows
		insert("outbox", "delivered", 2018)
		insert("outbox", "delivered", 2019)
		f.tail.WaitEvents(t, 12)
		p.Stop(t)
		p = f.start()
		f.waitUnmarked(p, "the missed rows are marked", earlier)
		p.Stop(t)

		if v.store == inTopic { // the evidence moves with the checkpoint
			f.run(0, "checkpoint", "copy", "--to", "file:"+checkpointFile, "--yes")
			f.env["OUTBOXD_CHECKPOINT"] = "file:" + checkpointFile
		}
		f.requirePurge(12, rowCounts{"attached": 6})
		f.requireRows("outbox", rowCounts{"unmarked": 3, "marked": 3})
	})
}

// The tables have UUID ids and no creation time. The archive shows that every row was deleted once and published.
//
//test:tier race
func TestPurgeCanBeKilledAndRepeated(t *testing.T) {
	variants := []variant{{"postgres", inFile, harness.Debezium}, {"mysql", inTopic, harness.Binary}, {"mariadb", inFile, harness.Debezium}}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		f := newFixture(t, v).allowPurge()
		if !v.isPostgres() {
			f.exactlyOnce()
		}
		f.enableCommands()
		f.withTopics().createArchive()
		p := f.startActive()
		f.commitBacklog(1000)
		f.waitDelivered()
		p.Stop(t)
		delivered := f.committedEvents()
		f.commitBacklog(50)
		all := f.committedEvents()

		f.requirePurgeError(2, []string{"--yes"}, "table_unusable", "0s")
		flags := []string{"--older-than", "0s", "--archive-to", "archive"}
		command := harness.Start(t, f.commandWithArgs(append([]string{"purge", "--yes", "--batch-size", "1"}, flags...)...))
		harness.Eventually(t, "rows are archived", func() bool { return f.queryString("SELECT count(*) FROM archive") != "0" })
		command.Kill()
		harness.Eventually(t, "a repeated purge finishes", func() bool { return maps.Equal(f.purge(flags...).Kept, rowCounts{"pending": 50}) })
		remaining := f.committedEvents()
		if len(remaining) != 50 || len(without(remaining, delivered)) != 50 || f.queryString("SELECT count(*) FROM archive") != "1000" {
			t.Fatalf("%d rows remain, and %s are archived", len(remaining), f.queryString("SELECT count(*) FROM archive"))
		}
		p = f.startActive()
		f.tail.WaitEvents(t, len(all))
		checker.Require(t, f.compare("purge", all), 0)

		// The proof is exact beside a busy connector, and beside a paused one.
		_, consumed := f.tail.Counts()
		l := f.startLoad(200)
		f.waitRecords(50)
		deleted := f.purge(flags...).Deleted
		f.stopLoad(l)
		f.tail.WaitEvents(t, consumed+deleted-50+len(f.committedEvents()))
		f.run(0, "pause", "--yes", "--reason", "test")
		f.waitState(p, "paused")
		old := len(f.committedEvents())
		f.commitBacklog(20)
		if f.requirePurge(old, rowCounts{"pending": 20}, flags...); deleted < 100 {
			t.Errorf("%d rows were deleted beside the busy connector, want at least 100", deleted)
		}
		p.Stop(t)
	})
}

func TestPurgesContinuously(t *testing.T) {
	eachParallel(t, purgeVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v)
		if v.service == "mariadb" {
			f.exactlyOnce()
		}
		f.withDeadLetter()
		f.withLimitedTopics()
		if v.isPostgres() {
			f.exec("REVOKE DELETE ON outbox FROM cdc")
		}
		f.commitOld("before", 2)
		p := f.startActive("OUTBOXD_START=now", "OUTBOXD_PURGE_AFTER=1s")

		// A purge that fails is reported once, and publishing goes on.
		f.commitOld("delivered", 20)
		f.tail.WaitEvents(t, 20)
		harness.Eventually(t, "purging has failed twice", func() bool { n, _ := p.Metric("outboxd_purge_errors_total"); return n >= 2 })
		if log := p.Log(); strings.Count(log, "cannot purge") != 1 || !strings.Contains(log, "GRANT") {
			t.Errorf("the log does not report the failure once, with its fix:\n%s", log)
		}
		if f.allowPurge(); v.isPostgres() {
			f.exec("GRANT DELETE ON outbox TO cdc")
		}

		late := f.purgeBegin(f.purgeInsert("outbox", "late", 1, purgeOld, 0))
		f.commitOldRejected("parked", 1)
		f.exec(f.purgeInsert("outbox", "young", 1, time.Now().AddDate(0, 0, 2).Format(time.DateTime), 0)) // precedes old rows
		f.commit(300)
		f.waitRows(rowCounts{"before": 2, "parked": 1, "young": 1})
		f.purgeCommit(late)
		f.tail.WaitEvents(t, 322)
		f.waitRows(rowCounts{"before": 2, "parked": 1, "young": 1})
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
