package pgsource

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// With WaitForStandby, no row leaves the stream before the synchronous standbys have its commit.
func TestWaitForStandby(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	standby := d.Standby(t)
	c := d.config()
	c.WaitForStandby = true
	s := newSource(t, c)
	sourcesuite.Acquire(t, s)
	_, err := s.Begin(t.Context(), database.First{Mode: source.StartNow})
	if f := asFault(t, err); f.Code != fault.CodeGrantMissing {
		t.Fatalf("without the privilege: %v", err)
	}
	if n := d.Int(t, `SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1`, d.slot); n != 0 {
		t.Error("the refused start left a slot, which retains WAL")
	}
	d.Exec(t, asFault(t, err).Fix.String())
	t.Cleanup(func() { _, _ = d.SQL().Exec(`REVOKE pg_read_all_stats FROM cdc`) })
	at, err := s.Begin(t.Context(), database.First{Mode: source.StartNow})
	if err != nil {
		t.Fatal(err)
	}
	stream := sourcesuite.Open(t, s, at)

	writer, last := d.session(t), 0
	exec(t, writer, `SET synchronous_commit = local`) // only the stream waits
	write := func(n int) {
		exec(t, writer, fmt.Sprintf(`INSERT INTO outbox SELECT generate_series(%d, %d), 'a', '{}'`, last+1, last+n))
		last += n
	}
	requireDelivered := func(n int) {
		t.Helper()
		if ids, _ := readUntil(t, stream, fmt.Sprint(last)); len(ids) != n {
			t.Fatalf("%d rows up to %d, want %d", len(ids), last, n)
		}
	}

	write(1)
	requireDelivered(1) // no standby is synchronous
	for _, names := range []struct{ tooFew, enough string }{{"absent", "absent, standby"}, {"2 (standby, absent)", "FIRST 1 (standby)"}, {"any 2 (*)", "ANY 1 (standby, absent)"}} {
		d.setStandbyNames(t, names.tooFew)
		write(1)
		requireHeld(t, stream, names.tooFew)
		d.setStandbyNames(t, names.enough)
		requireDelivered(1)
	}

	d.setStandbyNames(t, "*") // also matches the stream's own connection
	harness.Ctl(t, "freeze", standby.Service())
	write(2500) // delivered in pieces
	requireHeld(t, stream, "a frozen standby")
	reporter := stream
	harness.Eventually(t, "the stream reports its wait", func() bool {
		requireHeld(t, stream, "a frozen standby")
		return reporter.Waiting() != nil
	})
	harness.Ctl(t, "thaw", standby.Service())
	requireDelivered(2500)
	if w := reporter.Waiting(); w != nil {
		t.Errorf("still waiting: %+v", w)
	}
}

// A new slot's position, and the rows in its snapshot, can also be ahead of the standbys.
func TestNewSlotWaitsForStandby(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Exec(t, `GRANT pg_read_all_stats TO cdc`)
	t.Cleanup(func() { _, _ = d.SQL().Exec(`REVOKE pg_read_all_stats FROM cdc`) })
	d.Exec(t, `CREATE TABLE added (id bigint PRIMARY KEY, aggregate_id text, payload jsonb); ALTER TABLE added OWNER TO cdc; INSERT INTO added VALUES (1, 'a', '{}')`)
	d.Exec(t, `ALTER DATABASE `+d.Name+` SET synchronous_commit = local`) // changes to the publication do not wait
	c := d.config()
	c.WaitForStandby, c.New = true, source.StartSnapshot
	requireWait := func(what string, do func(context.Context) error) {
		t.Helper()
		d.setStandbyNames(t, "absent")
		done := make(chan error, 1)
		ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
		defer cancel()
		go func() { done <- do(ctx) }()
		harness.Eventually(t, what+" waits", func() bool {
			return len(done) > 0 || d.Int(t, `SELECT count(*) FROM pg_stat_activity WHERE usename = 'cdc' AND datname = current_database()
				AND query LIKE '%sync_priority%' AND query_start > backend_start + interval '1 s'`) > 0
		})
		if len(done) > 0 {
			t.Errorf("%s did not wait", what)
		}
		d.setStandbyNames(t, "")
		if err := <-done; err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}

	var at source.Position
	s := newSource(t, c)
	lease := sourcesuite.Acquire(t, s)
	requireWait("a first start", func(ctx context.Context) (err error) {
		_, err = s.Begin(ctx, database.First{Mode: source.StartNow})
		return err
	})
	requireWait("a restart", func(ctx context.Context) (err error) {
		at, err = s.Restart(ctx)
		return err
	})
	c.Tables = append(c.Tables, source.TableName{Name: "added"})
	if err := lease.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	s = newSource(t, c)
	sourcesuite.Acquire(t, s)
	requireWait("an added table", func(ctx context.Context) error {
		stream, err := s.Open(ctx, at)
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close(context.Background()) }()
		for {
			if b, err := stream.Next(ctx); err != nil || len(b.Rows) > 0 {
				return err
			}
		}
	})
}

// Patroni's strict mode sets the names to * while the stream is open, when the last standby has gone.
func TestStreamLeavesWhenItBecomesSynchronousStandby(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	patroni := d.session(t)
	exec(t, patroni, `SET application_name = 'Patroni heartbeat'`)
	s := newSource(t, d.config())
	at := begin(t, s)
	sourcesuite.Open(t, s, at) // nothing reads it, as when Kafka is down
	d.setStandbyNames(t, "*")
	harness.Eventually(t, "the stream has disconnected", func() bool {
		return d.Int(t, `SELECT count(*) FROM pg_replication_slots WHERE database = current_database() AND active`) == 0
	})
	_, err := s.Open(t.Context(), at)
	f := fault.As(err)
	if f == nil || strings.Contains(f.Fix.String(), "ALTER SYSTEM") || !strings.Contains(f.Fix.String(), "OUTBOXD_POSTGRES_WAIT_FOR_STANDBY") { // that would override Patroni
		t.Fatalf("the next stream: %+v", err)
	}
	if fix := f.Fix.String(); !strings.Contains(fix, "GRANT pg_read_all_stats") {
		t.Errorf("the fix omits the setting's grant: %s", fix)
	}
}

func (d testDB) setStandbyNames(t *testing.T, names string) {
	t.Helper()
	d.setting(t, "synchronous_standby_names", names)
	harness.Eventually(t, "the setting is in effect", func() bool {
		return d.Int(t, `SELECT (current_setting('synchronous_standby_names') = $1)::int`, names) == 1
	})
}

// requireHeld fails if the stream delivers a row within a second.
func requireHeld(t *testing.T, stream database.Stream, reason string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	for {
		b, err := stream.Next(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			return
		}
		if err != nil || len(b.Rows) > 0 {
			t.Fatalf("%s: %d rows, error %v", reason, len(b.Rows), err)
		}
	}
}
