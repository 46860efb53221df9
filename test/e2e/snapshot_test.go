package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// startAndStallInSnapshot commits rows of two aggregate types, creates a topic for only the first, and starts the
// connector. It returns once the connector has saved a position inside the snapshot and is waiting for the second
// topic.
func (f *fixture) startAndStallInSnapshot(rows int, settings ...string) *harness.Process {
	f.t.Helper()
	types := f.types
	for _, name := range types {
		f.types = []string{name}
		f.commitBacklog(rows / len(types))
	}
	f.types = types
	harness.CreateTopics(f.t, partitions, f.topics[0])
	p := f.start(settings...)
	p.WaitLog(f.t, f.topics[1], 0)
	harness.Eventually(f.t, "a position inside the snapshot is saved", func() bool {
		positions, _ := p.Status()["positions"].(map[string]any)
		saved, _ := positions["saved"].(string)
		return strings.Contains(saved, "%22after%22")
	})
	return p
}

// If the position is lost during a snapshot, the printed recovery publishes the rest and nothing is missing.
func TestSnapshotRestartsAfterLostPosition(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).smallWindow()
		p := f.startAndStallInSnapshot(4000, "OUTBOXD_START=snapshot")
		p.Kill()
		f.commit(20)
		f.losePosition()
		for _, start := range []string{"resume", "snapshot"} {
			requireExit(t, f.start("OUTBOXD_START="+start), 3, "position_lost", "`outboxd recover`")
		}
		harness.CreateTopics(t, partitions, f.topics[1])
		f.tail = harness.NewTail(t, f.topics...)
		f.run(0, "recover", "--yes")
		f.finish(f.startActive("OUTBOXD_START=snapshot"), "a recovered snapshot", 0)
	})
}

// After repeated SIGKILLs during a snapshot under load, a read_committed consumer sees each event once, in order.
//
//test:tier race
func TestExactlyOnceSnapshotResumesWhenKilled(t *testing.T) {
	variants := []variant{{"postgres", inTopic, harness.Debezium}, on("mysql")}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		f := newFixture(t, v).exactlyOnce().withTopics()
		f.env["OUTBOXD_BUFFER_EVENTS"], f.env["OUTBOXD_KAFKA_LINGER"] = "300", "300ms" // slows delivery down
		f.commitBacklog(harness.Repetitions(10_000, 200_000))
		l := f.startLoad(100)
		settings := snapshotSettings(v)
		p := f.start(settings...)
		inSnapshot, before := 0, 0
		for _, n := range []int{1, 700, 1, 1300} {
			f.tail.WaitRecords(t, before+n)
			p.Kill()
			before, _ = f.tail.Counts()
			p = f.startActive(settings...)
			for _, line := range p.Lines() {
				if strings.Contains(line.Text, snapshotResumedField) {
					inSnapshot++
				}
			}
		}
		f.stopLoad(l)
		if inSnapshot < 3 {
			t.Errorf("only %d kills landed in the snapshot, want at least 3", inSnapshot)
		}
		f.finish(p, "exactly once, a snapshot killed", 0)
	})
}

// snapshotResumedField is a field of the warning that is logged when an interrupted snapshot resumes.
const snapshotResumedField = `"all_of_them_known"`

// seqExpr returns the SQL expression for an event's sequence number within its aggregate.
func (v variant) seqExpr() string {
	if v.isPostgres() {
		return "(payload->>'seq')::bigint"
	}
	return "CAST(JSON_VALUE(payload, '$.seq') AS UNSIGNED)"
}

// snapshotSettings requests a snapshot, with an explicit order for tables that have no integer key or timestamp.
func snapshotSettings(v variant) []string {
	settings := []string{"OUTBOXD_START=snapshot"}
	if v.shape != harness.Plain {
		settings = append(settings, "OUTBOXD_SNAPSHOT_ORDER_BY="+v.seqExpr())
	}
	return settings
}

// Existing rows, and rows committed during the snapshot, are published once and in order.
func TestSnapshotPublishesExistingRows(t *testing.T) {
	eachParallel(t, allServers(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.commitBacklog(3000)
		if v.shape != harness.Plain {
			requireExit(t, f.start("OUTBOXD_START=snapshot"), 2, "snapshot_order_needed", "OUTBOXD_SNAPSHOT_ORDER_BY")
		}
		load := f.startLoad(300)
		p := f.start(snapshotSettings(v)...)
		f.tail.WaitEvents(t, 3000)
		f.stopLoad(load)
		f.finish(p, "snapshot under load", 0)
		f.commit(100)
		f.finish(f.startActive("OUTBOXD_START=resume"), "restart after the snapshot", 0)
	})
}

// The connector is killed twice during a snapshot under load. Nothing is lost or reordered, and duplicates stay within
// the limit. Missing topics stall the snapshot at the points where it is killed.
//
//test:tier core=postgres,mysql-nogtid race databases
func TestSnapshotResumesWhenKilled(t *testing.T) {
	variants := []variant{{"postgres", inTopic, harness.Debezium},
		{"mysql-nogtid", inTopic, harness.Plain}, {"mariadb", inFile, harness.Debezium}}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		rows := harness.Repetitions(7500, 200_000)
		f := newFixture(t, v).smallWindow()
		all := []string{harness.Unique("a-"), harness.Unique("b-"), harness.Unique("c-")}
		f.topics = nil
		for _, name := range all {
			f.types = []string{name}
			f.topics = append(f.topics, "outbox.event."+name)
			f.commitBacklog(rows / len(all))
		}
		harness.CreateTopics(t, partitions, f.topics[0])
		f.types = all[:1]
		load := f.startLoad(100)
		settings := []string{"OUTBOXD_START=snapshot"}
		if v.shape != harness.Plain {
			settings = append(settings, "OUTBOXD_SNAPSHOT_ORDER_BY=aggregatetype, "+v.seqExpr())
		}
		for _, missing := range f.topics[1:] {
			p := f.start(settings...)
			p.WaitLog(t, missing, 0)
			harness.Eventually(t, "a position inside the snapshot is saved", func() bool {
				positions, _ := p.Status()["positions"].(map[string]any)
				saved, _ := positions["saved"].(string)
				return strings.Contains(saved, "%22after%22")
			})
			p.Kill()
			if v.isPostgres() {
				f.exec(`UPDATE outbox SET payload = payload WHERE (payload->>'seq')::bigint % 2 = 0`)
			} else if v.shape == harness.Plain {
				f.exec(`UPDATE outbox SET retry_count = retry_count + 1 WHERE id % 2 = 0`)
			}
			harness.CreateTopics(t, partitions, missing)
		}
		f.tail = harness.NewTail(t, f.topics...)
		p := f.start(settings...)
		f.tail.WaitEvents(t, rows/len(all)*len(all))
		f.stopLoad(load)
		const batch = 1000 // a batch larger than the buffer is admitted alone
		f.finish(p, "snapshot killed twice under load", 2*(maxDuplicates+2*batch))
		line, _ := p.WaitLog(t, snapshotResumedField, 0)
		if line.Fields["all_of_them_known"] != true {
			t.Errorf("the resumed snapshot does not know all rows that the log will deliver: %s", line.Text)
		}
	})
}

// OUTBOXD_SNAPSHOT_WHERE limits the snapshot to the matching rows.
func TestSnapshotWhereFiltersRows(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.commit(400)
	f.exec(`UPDATE outbox SET published_at = now() WHERE id % 3 > 0`)
	// Renumber the remaining events of each aggregate from 1 for the checker.
	f.exec(`UPDATE outbox o SET payload = jsonb_set(payload, '{seq}', to_jsonb(n)) FROM
		(SELECT id, row_number() OVER (PARTITION BY aggregate_type, aggregate_id ORDER BY id) n FROM outbox WHERE published_at IS NULL) k WHERE k.id = o.id`)
	f.exec(`CREATE TABLE aside AS SELECT * FROM outbox WHERE published_at IS NOT NULL`)
	p := f.startActive("OUTBOXD_START=snapshot", "OUTBOXD_SNAPSHOT_WHERE=published_at IS NULL")
	var left int
	if err := f.db.SQL().QueryRowContext(t.Context(), `SELECT count(*) FROM outbox WHERE published_at IS NULL`).Scan(&left); err != nil {
		t.Fatal(err)
	}
	f.tail.WaitEvents(t, left)
	p.Stop(t)
	f.exec(`DELETE FROM outbox WHERE published_at IS NOT NULL`)
	checker.Require(t, f.report("snapshot with a condition"), 0)
}

// The transaction that blocks slot creation is logged repeatedly until it ends.
func TestSlotCreationReportsBlockingTransaction(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.commit(50)
	tx, err := f.db.SQL().BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback() }()
	var pid float64
	var name, xid string
	const begin = `SELECT pg_backend_pid(), set_config('application_name', 'month end', true), pg_current_xact_id()::text`
	if err := tx.QueryRowContext(t.Context(), begin).Scan(&pid, &name, &xid); err != nil {
		t.Fatal(err)
	}
	p := f.start("OUTBOXD_START=snapshot")
	n := 0
	for range 2 {
		var line harness.Line
		line, n = p.WaitLog(t, "waiting for an open transaction", n)
		if line.Fields["pid"] != pid || line.Fields["user"] != "postgres" || line.Fields["application_name"] != "month end" {
			t.Errorf("logged %s, want pid %v", line.Text, pid)
		}
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	f.finish(p, "snapshot after a long transaction", 0)
}

// /status reports the snapshot's progress, and the log reports its end.
func TestSnapshotReportsProgress(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, v variant) {
		f := newFixture(t, v)
		f.commitBacklog(3000)
		// The topics do not exist and the buffer holds one batch, so the snapshot stalls.
		p := f.start(append(snapshotSettings(v), "OUTBOXD_BUFFER_EVENTS=1000")...)
		harness.Eventually(t, "/status reports the snapshot", func() bool {
			snapshot, _ := p.Status()["snapshot"].(map[string]any)
			rows, _ := snapshot["rows"].(float64)
			return rows > 0 && snapshot["rows_estimate"] != nil
		})
		f.withTopics()
		f.waitDelivered()
		p.WaitLog(t, "snapshot complete", 0)
		harness.Eventually(t, "/status no longer reports the snapshot", func() bool {
			_, body := p.Get("/status")
			return !strings.Contains(body, `"rows_estimate"`)
		})
		f.finish(p, "snapshot without topics", 0)
	})
}
