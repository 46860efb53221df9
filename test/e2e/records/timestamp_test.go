package records

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The application writes Tokyo time without a zone. Read as UTC it is nine hours ahead, which Kafka 4 rejects.
//
//test:tier nightly=postgres
func TestTimestampZoneCorrectsLocalTimes(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		const variable = "OUTBOXD_COLUMN_TIMESTAMP_ZONE"
		f := e2e.NewFixture(t, v).WithTopics()
		if v.IsPostgres() {
			f.Exec("ALTER TABLE outbox ADD written timestamp(3)")
		} else {
			f.Exec("ALTER TABLE outbox ADD written datetime(3)")
		}
		f.Env["OUTBOXD_COLUMN_TIMESTAMP"] = "written"
		if out := f.Run(0, "check"); strings.Contains(out, variable) {
			t.Fatalf("check asks for %s, although the server is in UTC:\n%s", variable, out)
		}
		p := f.StartActive()
		now := time.Now().Truncate(time.Second)
		f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, written) VALUES ('" + f.Types[0] +
			"', 'a', 'created', '{}', '" + now.UTC().Add(9*time.Hour).Format(time.DateTime) + "')")
		if code, lines := p.Wait(t), p.Lines(); code != 4 || !strings.Contains(lines[len(lines)-1].Text, variable) {
			t.Fatalf("exit code %d, want 4 and %s in the last line:\n%s", code, variable, p.Log())
		}
		if out := f.Run(0, "check"); !strings.Contains(out, "WARN record.timestamp") {
			t.Errorf("check does not flag the row:\n%s", out)
		}

		f.Env[variable] = "Asia/Tokio"
		f.Run(2, "check")
		f.Env[variable] = "Asia/Tokyo"
		p = f.StartActive()
		f.Tail.WaitEvents(t, 1)
		p.Stop(t)
		if got := harness.Records(t, f.Topics[0])[0].Timestamp; !got.Equal(now) {
			t.Errorf("timestamp %s, want %s", got, now)
		}
		if out := f.Run(0, "check"); strings.Contains(out, variable) {
			t.Errorf("check still warns:\n%s", out)
		}
	})
}

// The server writes its local time, which is eight hours behind UTC.
//
//test:tier nightly=mysql,mariadb
func TestTimestampWithoutZoneIsRefusedOutsideUTC(t *testing.T) {
	variants := []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb")}
	e2e.EachExclusive(t, variants, func(t *testing.T, v e2e.Variant) {
		const refusal = "has no time zone, and the server is not in UTC"
		f := e2e.NewFixture(t, v).WithTopics()
		if v.IsPostgres() {
			f.Exec("ALTER TABLE outbox ADD written timestamp")
			f.Exec("ALTER DATABASE " + e2e.DatabaseName(f.DB) + " SET timezone = 'Etc/GMT+8'")
		} else {
			f.Exec("ALTER TABLE outbox ADD written datetime")
			f.Exec("SET GLOBAL time_zone = '-08:00'")
			t.Cleanup(func() { _, _ = f.DB.SQL().Exec("SET GLOBAL time_zone = DEFAULT") })
		}
		now := time.Now().Truncate(time.Second)
		commit := func() {
			f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, written) VALUES ('" + f.Types[0] +
				"', 'a', 'created', '{}', '" + now.UTC().Add(-8*time.Hour).Format(time.DateTime) + "')")
		}
		active := f.StartActive() // the commit time needs no zone
		commit()
		f.Tail.WaitEvents(t, 1)

		f.Env["OUTBOXD_COLUMN_TIMESTAMP"] = "written"
		e2e.RequireText(t, f.Problem("record.timestamp").Found, refusal, true)
		standby := f.Start()
		standby.WaitLog(t, refusal, 0)
		standby.Stop(t)
		active.Stop(t)
		refused := f.Start()
		e2e.RequireExit(t, refused, 2, "table_unusable", refusal)
		for _, command := range []string{"recover --all-missing --yes", "replay --id 1 --yes"} {
			e2e.RequireText(t, f.RunProcess(2, strings.Fields(command)...).Log(), refusal, true)
		}
		for _, command := range []string{"verify", "purge --older-than 1d --dry-run", "teardown --dry-run"} {
			done := harness.Start(t, f.CommandWithArgs(strings.Fields(command)...))
			done.Wait(t)
			e2e.RequireText(t, done.Stdout()+done.Log(), refusal, false)
		}

		f.Set(e2e.PrintedFix(t, refused, `OUTBOXD_\w+=\S+`))
		commit()
		p := f.StartActive()
		f.Tail.WaitEvents(t, 2)
		p.Stop(t)
		if got := harness.Records(t, f.Topics[0])[1].Timestamp; !got.Equal(now) {
			t.Errorf("timestamp %s, want %s", got, now)
		}
	})
}

// The record's timestamp is the commit time, not the time of the insert or the delivery. TestCommitTime in package
// mysqlsource covers the other servers.
func TestRecordTimestampIsCommitTime(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.StartActive().Stop(t)
	tx := f.InsertUncommitted()
	f.Exec("SELECT pg_sleep(2)")
	before := serverTime(f)
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	after := serverTime(f)
	f.Exec("SELECT pg_sleep(2)")
	f.Finish(f.StartActive(), "committed late and delivered late", 0)
	got := harness.Records(t, f.Topics...)[0].Timestamp
	if got.Before(before.Truncate(time.Millisecond)) || got.After(after) {
		t.Errorf("the timestamp is %v, the commit was between %v and %v", got, before, after)
	}
}

// serverTime returns the current time of a Postgres server.
func serverTime(f *e2e.Fixture) (now time.Time) {
	f.T.Helper()
	if err := f.DB.SQL().QueryRowContext(f.T.Context(), "SELECT clock_timestamp()").Scan(&now); err != nil {
		f.T.Fatal(err)
	}
	return now
}

// The application writes the time of a zone west of UTC, so its new rows look eight hours old.
//
//test:tier nightly=mysql
func TestTimeBoundsUseTheColumnsZone(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		const variable = "OUTBOXD_COLUMN_TIMESTAMP_ZONE"
		f := e2e.NewFixture(t, v).WithTopics()
		insert := func(age time.Duration) {
			f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('" + f.Types[0] +
				"', 'a', 'created', '{}', '" + time.Now().UTC().Add(-8*time.Hour-age).Format(time.DateTime) + "')")
		}
		p := f.StartActive()
		insert(3 * time.Hour)
		insert(0)
		f.Tail.WaitEvents(t, 2)
		p.Stop(t)
		if got := f.Verify(0, "--since", "2h").Report.Events; got != 1 {
			t.Errorf("verify compared %d events under an assumed zone, want 1", got)
		}
		if log := f.RunProcess(0, "verify", "--since", "2h").Log(); !strings.Contains(log, variable) {
			t.Errorf("verify does not name %s:\n%s", variable, log)
		}
		f.Env[variable] = "-08:00"
		f.RequireReplay(0, 1, nil, "--since", "2h")
		f.AllowPurge()
		f.Run(0, "purge", "--older-than", "2h", "--yes")
		if left := f.QueryString("SELECT count(*) FROM outbox"); left != "1" {
			t.Errorf("purge left %s rows, want the new one", left)
		}
	})
}
