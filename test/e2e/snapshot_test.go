package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// snapshotResumedField is a field of the warning that is logged when an interrupted snapshot resumes.
const snapshotResumedField = `"all_of_them_known"`

// seqExpr returns the SQL expression for an event's sequence number within its aggregate.
func (at variant) seq() string {
	if at.isPostgres() {
		return "(payload->>'seq')::bigint"
	}
	return "CAST(JSON_VALUE(payload, '$.seq') AS UNSIGNED)"
}

// snapshotSettings requests a snapshot, with an explicit order for tables that have no integer key or timestamp.
func snapshotSettings(at variant) []string {
	settings := []string{"OUTBOXD_START=snapshot"}
	if at.shape != harness.Plain {
		settings = append(settings, "OUTBOXD_SNAPSHOT_ORDER_BY="+at.seq())
	}
	return settings
}

// Existing rows, and rows committed during the snapshot, are published once and in order.
func TestSnapshot(t *testing.T) {
	eachParallel(t, allServers(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		s.commitBacklog(3000)
		if at.shape != harness.Plain {
			requireExit(t, s.start("OUTBOXD_START=snapshot"), 2, "snapshot_order_needed", "OUTBOXD_SNAPSHOT_ORDER_BY")
		}
		load := s.startLoad(300)
		p := s.start(snapshotSettings(at)...)
		s.tail.WaitEvents(t, 3000)
		s.stopLoad(load)
		s.finish(p, "snapshot under load", 0)
		s.commit(100)
		s.finish(s.startActive("restart after the snapshot"), "and a restart", 0)
	})
}

// The connector is killed twice during a snapshot under load. Nothing is lost or reordered, and duplicates stay within
// the limit. Missing topics stall the snapshot at the points where it is killed.
func TestSnapshotKilled(t *testing.T) {
	stages := []variant{{"postgres", inTopic, harness.Debezium},
		{"mysql-nogtid", inTopic, harness.Plain}, {"mariadb", inFile, harness.Debezium}}
	eachParallel(t, stages, func(t *testing.T, at variant) {
		rows := harness.Repetitions(7500, 200_000)
		s := newFixture(t, at).smallWindow()
		all := []string{harness.Unique("a-"), harness.Unique("b-"), harness.Unique("c-")}
		s.topics = nil
		for _, name := range all {
			s.types = []string{name}
			s.topics = append(s.topics, "outbox.event."+name)
			s.commitBacklog(rows / len(all))
		}
		harness.CreateTopics(t, partitions, s.topics[0])
		s.types = all[:1]
		load := s.startLoad(100)
		settings := []string{"OUTBOXD_START=snapshot"}
		if at.shape != harness.Plain {
			settings = append(settings, "OUTBOXD_SNAPSHOT_ORDER_BY=aggregatetype, "+at.seq())
		}
		for _, missing := range s.topics[1:] {
			p := s.start(settings...)
			p.WaitLog(t, missing, 0)
			harness.Eventually(t, "a position inside the snapshot is saved", func() bool {
				positions, _ := p.Status()["positions"].(map[string]any)
				saved, _ := positions["saved"].(string)
				return strings.Contains(saved, "%22after%22")
			})
			p.Kill()
			if at.isPostgres() {
				s.exec(`UPDATE outbox SET payload = payload WHERE (payload->>'seq')::bigint % 2 = 0`)
			} else if at.shape == harness.Plain {
				s.exec(`UPDATE outbox SET retry_count = retry_count + 1 WHERE id % 2 = 0`)
			}
			harness.CreateTopics(t, partitions, missing)
		}
		s.tail = harness.NewTail(t, s.topics...)
		p := s.start(settings...)
		s.tail.WaitEvents(t, rows/len(all)*len(all))
		s.stopLoad(load)
		const batch = 1000 // a batch larger than the buffer is admitted alone
		s.finish(p, "snapshot killed twice under load", 2*(maxDuplicates+2*batch))
		line, _ := p.WaitLog(t, snapshotResumedField, 0)
		if line.Fields["all_of_them_known"] != true {
			t.Errorf("the resumed snapshot does not know all rows that the log will deliver: %s", line.Text)
		}
	})
}

// setup creates the slot and saves the position; the next run publishes the existing rows.
func TestSetupStartsSnapshot(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, at variant) {
		at.shape = harness.Plain
		s := newFixture(t, at).withTopics()
		s.commit(500)
		requireExit(t, s.start(), 2, "start_choice_needed", "OUTBOXD_START=snapshot")
		if out := s.run(0, "setup", "--start", "snapshot", "--yes"); !strings.Contains(out, "position") || !strings.Contains(out, "snapshot=") {
			t.Errorf("setup: %s", out)
		}
		s.commit(500)
		s.finish(s.startActive("OUTBOXD_START=resume"), "setup with a snapshot", 0)
	})
}

// OUTBOXD_SNAPSHOT_WHERE limits the snapshot to the matching rows.
func TestSnapshotWhere(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	s.commit(400)
	s.exec(`UPDATE outbox SET published_at = now() WHERE id % 3 > 0`)
	// Renumber the remaining events of each aggregate from 1 for the checker.
	s.exec(`UPDATE outbox o SET payload = jsonb_set(payload, '{seq}', to_jsonb(n)) FROM
		(SELECT id, row_number() OVER (PARTITION BY aggregate_type, aggregate_id ORDER BY id) n FROM outbox WHERE published_at IS NULL) k WHERE k.id = o.id`)
	s.exec(`CREATE TABLE aside AS SELECT * FROM outbox WHERE published_at IS NOT NULL`)
	p := s.startActive("OUTBOXD_START=snapshot", "OUTBOXD_SNAPSHOT_WHERE=published_at IS NULL")
	var left int
	if err := s.db.SQL().QueryRowContext(t.Context(), `SELECT count(*) FROM outbox WHERE published_at IS NULL`).Scan(&left); err != nil {
		t.Fatal(err)
	}
	s.tail.WaitEvents(t, left)
	p.Stop(t)
	s.exec(`DELETE FROM outbox WHERE published_at IS NOT NULL`)
	checker.Require(t, s.report("snapshot with a condition"), 0)
}

// The transaction that blocks slot creation is logged repeatedly until it ends.
func TestSlotWaitsForATransaction(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	s.commit(50)
	tx, err := s.db.SQL().BeginTx(t.Context(), nil)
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
	p := s.start("OUTBOXD_START=snapshot")
	n := 0
	for range 2 {
		var line harness.Line
		line, n = p.WaitLog(t, "waits for an open transaction", n)
		if line.Fields["pid"] != pid || line.Fields["user"] != "postgres" || line.Fields["application_name"] != "month end" {
			t.Errorf("logged %s, want pid %v", line.Text, pid)
		}
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	s.finish(p, "snapshot after a long transaction", 0)
}

// /status reports the snapshot's progress, and the log reports its end.
func TestSnapshotProgress(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, at variant) {
		s := newFixture(t, at)
		s.commitBacklog(3000)
		// The topics do not exist and the buffer holds one batch, so the snapshot stalls.
		p := s.start(append(snapshotSettings(at), "OUTBOXD_BUFFER_EVENTS=1000")...)
		harness.Eventually(t, "/status reports the snapshot", func() bool {
			snapshot, _ := p.Status()["snapshot"].(map[string]any)
			rows, _ := snapshot["rows"].(float64)
			return rows > 0 && snapshot["rows_estimate"] != nil
		})
		s.withTopics()
		s.waitDelivered()
		p.WaitLog(t, "the rows that were there are read", 0)
		harness.Eventually(t, "/status no longer reports the snapshot", func() bool {
			_, body := p.Get("/status")
			return !strings.Contains(body, `"rows_estimate"`)
		})
		s.finish(p, "snapshot without topics", 0)
	})
}
