package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// The application writes Tokyo time without a zone. Read as UTC it is nine hours ahead, which Kafka 4 rejects.
func TestTimestampZoneCorrectsLocalTimes(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql"), on("mariadb")}, func(t *testing.T, v variant) {
		const variable = "OUTBOXD_COLUMN_TIMESTAMP_ZONE"
		f := newFixture(t, v).withTopics()
		if v.isPostgres() {
			f.exec("ALTER TABLE outbox ADD written timestamp(3)")
		} else {
			f.exec("ALTER TABLE outbox ADD written datetime(3)")
		}
		f.env["OUTBOXD_COLUMN_TIMESTAMP"] = "written"
		if out := f.run(0, "check"); !strings.Contains(out, variable) {
			t.Fatalf("check of the empty table does not name %s:\n%s", variable, out)
		}
		p := f.startActive()
		now := time.Now().Truncate(time.Second)
		f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, written) VALUES ('" + f.types[0] +
			"', 'a', 'created', '{}', '" + now.UTC().Add(9*time.Hour).Format(time.DateTime) + "')")
		if code, lines := p.Wait(t), p.Lines(); code != 4 || !strings.Contains(lines[len(lines)-1].Text, variable) {
			t.Fatalf("exit code %d, want 4 and %s in the last line:\n%s", code, variable, p.Log())
		}
		if out := f.run(0, "check"); !strings.Contains(out, "WARN record.timestamp") {
			t.Errorf("check does not flag the row:\n%s", out)
		}

		f.env[variable] = "Asia/Tokio"
		f.run(2, "check")
		f.env[variable] = "Asia/Tokyo"
		p = f.startActive()
		f.tail.WaitEvents(t, 1)
		p.Stop(t)
		if got := harness.Records(t, f.topics[0])[0].Timestamp; !got.Equal(now) {
			t.Errorf("timestamp %s, want %s", got, now)
		}
		if out := f.run(0, "check"); strings.Contains(out, variable) {
			t.Errorf("check still warns:\n%s", out)
		}
	})
}

// The record's timestamp is the commit time, not the time of the insert or the delivery.
func TestRecordTimestampIsCommitTime(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).withTopics()
		f.startActive().Stop(t)
		tx := f.insertUncommitted()
		f.sleepOnServer()
		before := f.serverTime()
		if err := tx.Commit(); err != nil {
			t.Fatal(err)
		}
		after := f.serverTime()
		f.sleepOnServer()
		p := f.startActive()
		f.finish(p, "committed late and delivered late", 0)
		got := harness.Records(t, f.topics...)[0].Timestamp
		if strings.HasPrefix(v.service, "mariadb") { // MariaDB logs whole seconds
			before = before.Truncate(time.Second)
		}
		if got.Before(before.Truncate(time.Millisecond)) || got.After(after) {
			t.Errorf("the timestamp is %v, the commit was between %v and %v", got, before, after)
		}
	})
}

// sleepOnServer returns when the server's clock has advanced by two seconds.
func (f *fixture) sleepOnServer() {
	f.t.Helper()
	if f.isPostgres() {
		f.exec("SELECT pg_sleep(2)")
	} else {
		f.exec("DO SLEEP(2)")
	}
}

// serverTime returns the server's current time.
func (f *fixture) serverTime() time.Time {
	f.t.Helper()
	query := "SELECT CAST(1000000 * UNIX_TIMESTAMP(NOW(6)) AS SIGNED)"
	if f.isPostgres() {
		query = "SELECT (1000000 * extract(epoch FROM clock_timestamp()))::bigint"
	}
	var micros int64
	if err := f.db.SQL().QueryRowContext(f.t.Context(), query).Scan(&micros); err != nil {
		f.t.Fatal(err)
	}
	return time.UnixMicro(micros)
}

// The application writes the time of a zone west of UTC, so its new rows look eight hours old.
func TestTimeBoundsUseTheColumnsZone(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		const variable = "OUTBOXD_COLUMN_TIMESTAMP_ZONE"
		f := newFixture(t, v).withTopics()
		insert := func(age time.Duration) {
			f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('" + f.types[0] +
				"', 'a', 'created', '{}', '" + time.Now().UTC().Add(-8*time.Hour-age).Format(time.DateTime) + "')")
		}
		p := f.startActive()
		insert(3 * time.Hour)
		insert(0)
		f.tail.WaitEvents(t, 2)
		p.Stop(t)
		if got := f.verify(0, "--since", "2h").Report.Events; got != 1 {
			t.Errorf("verify compared %d events under an assumed zone, want 1", got)
		}
		if log := f.runProcess(0, "verify", "--since", "2h").Log(); !strings.Contains(log, variable) {
			t.Errorf("verify does not name %s:\n%s", variable, log)
		}
		f.env[variable] = "-08:00"
		f.requireReplay(0, 1, nil, "--since", "2h")
		f.allowPurge()
		f.run(0, "purge", "--older-than", "2h", "--yes")
		if left := f.queryString("SELECT count(*) FROM outbox"); left != "1" {
			t.Errorf("purge left %s rows, want the new one", left)
		}
	})
}
