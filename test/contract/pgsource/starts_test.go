package pgsource

import (
	"errors"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestStartReports(t *testing.T) {
	t.Parallel()
	sourcesuite.StartReports(t, reusingBackend(t))
}

func TestResumedSnapshotReports(t *testing.T) {
	t.Parallel()
	sourcesuite.ResumedSnapshotReports(t, backend)
}

func TestStartReportsManyRows(t *testing.T) {
	t.Parallel()
	sourcesuite.StartReportsManyRows(t, backend)
}

func TestStartReportsRowsOutsideTheRowFilter(t *testing.T) {
	t.Parallel()
	harness.RequireVersion(t, server, "15")
	for mode, want := range map[source.Start]string{source.StartNow: "yyyn", source.StartSnapshot: "ynnn"} {
		d := keyed(t)
		d.Exec(t, `INSERT INTO outbox SELECT i, 'a' FROM generate_series(1, 3) i; CREATE PUBLICATION `+d.slot+` FOR TABLE outbox WHERE (id > 1)`)
		c := d.config()
		c.Columns = sourcesuite.EventColumns
		s := newSource(t, c)
		sourcesuite.Begin(t, s, mode)
		if got := sourcesuite.Members(sourcesuite.OnlyStart(t, s, "outbox").LeftOut, 4); got != want {
			t.Errorf("%s: %s, want %s", mode, got, want)
		}
	}
}

func TestStartReportsAddedTable(t *testing.T) {
	t.Parallel()
	d, at, c := withNewTable(t, 3)
	c.New, c.Columns = harness.DatedNow, sourcesuite.EventColumns
	s := newProcess(t, c)
	r := sourcesuite.Read(t, s, at)
	for sourcesuite.AddedPosition(at) == "" {
		b, err := r.Stream.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		at = b.Position
	}
	d.Exec(t, `INSERT INTO more VALUES (4, 'a')`)
	if got := sourcesuite.Members(sourcesuite.OnlyStart(t, s, "more").LeftOut, 4); got != "yyyn" {
		t.Errorf("left out: %s", got)
	}
	if covered, err := s.CoveredTables(t.Context(), at); err != nil || len(covered) != 1 || covered[0] != "public.outbox" {
		t.Errorf("covered while the table is being added: %v, %v", covered, err)
	}
}

// A first start succeeds without SELECT. Repeated in the same process it reports the same; another process adopts the slot.
func TestStartReportsWhatItCannotKnow(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	d.Exec(t, `INSERT INTO outbox VALUES (1, 'a'); REVOKE SELECT ON outbox FROM cdc`)
	c := d.config()
	c.Columns = sourcesuite.EventColumns
	begin := func(s database.Database) database.TableStart {
		t.Helper()
		if _, err := s.Begin(t.Context(), database.First{Mode: source.StartNow, Intended: true}); err != nil {
			t.Fatal(err)
		}
		return sourcesuite.OnlyStart(t, s, "outbox")
	}
	s := newProcess(t, c)
	for range 2 {
		if start := begin(s); !start.LeftOut.Unbounded() || start.Unknown {
			t.Errorf("without SELECT: %+v", start)
		}
	}
	d.Exec(t, `GRANT SELECT ON outbox TO cdc`)
	if start := begin(newProcess(t, c)); !start.Unknown {
		t.Errorf("an adopted slot: %+v", start)
	}
	d.Exec(t, `DELETE FROM outbox`)
	if start := begin(newProcess(t, c)); start.Unknown || !start.LeftOut.Empty() {
		t.Errorf("an adopted slot and an empty table: %+v", start)
	}
}

// A commit that waits for a synchronous standby is in the WAL but not visible.
func TestCurrentRowsWaitsForSynchronousCommit(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	c := d.config()
	c.Columns = sourcesuite.EventColumns
	writer := d.session(t)
	d.setting(t, "synchronous_standby_names", "absent")
	harness.Eventually(t, "commits wait for the standby", func() bool {
		return d.Int(t, `SELECT count(*) FROM pg_settings WHERE name = 'synchronous_standby_names' AND setting <> ''`) == 1
	})
	exec(t, writer, `SET synchronous_commit = on`)
	committed := make(chan error, 1)
	go func() {
		_, err := writer.ExecContext(t.Context(), insert(1))
		committed <- err
	}()
	harness.Eventually(t, "the commit waits", func() bool {
		return len(committed) > 0 || d.Int(t, `SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'`) == 1
	})
	var sets map[string]source.RowSet
	listed := make(chan error, 1)
	go func() {
		var err error
		sets, err = newSource(t, c).CurrentRows(t.Context())
		listed <- err
	}()
	harness.Eventually(t, "CurrentRows waits", func() bool {
		return len(listed) > 0 || d.Int(t, `SELECT count(*) FROM pg_stat_activity WHERE usename = 'cdc' AND query LIKE '%virtualtransaction%'`) == 1
	})
	d.Exec(t, `SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'`) // the commit stands
	if err := errors.Join(<-committed, <-listed); err != nil || sourcesuite.Members(sets["public.outbox"], 1) != "y" {
		t.Errorf("%+v, %v", sets, err)
	}
}
