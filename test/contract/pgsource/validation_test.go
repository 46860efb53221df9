package pgsource

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

var patience = harness.Patience

// begin acquires the lease and creates the first position for an empty table.
func begin(t *testing.T, s *postgres.Source) source.Position {
	t.Helper()
	return sourcesuite.Begin(t, s, source.StartAuto)
}

// Open detects anything that invalidates the stored position, names the cause, and never skips ahead.
func TestOpenValidatesStoredPosition(t *testing.T) {
	t.Parallel()
	d := emptyDatabase(t)
	for name, c := range map[string]struct {
		damage   func(t *testing.T, d testDB, at source.Position) source.Position
		code     string
		mentions []string // in the error or its fix
	}{
		"slot dropped": {func(t *testing.T, d testDB, at source.Position) source.Position {
			d.Exec(t, `SELECT pg_drop_replication_slot($1)`, d.slot)
			return at
		}, fault.CodePositionLost, []string{"does not exist (SQLSTATE 42704)"}},
		"slot recreated": {func(t *testing.T, d testDB, at source.Position) source.Position {
			d.Exec(t, `SELECT pg_drop_replication_slot($1)`, d.slot)
			d.write(t, true, "1")
			d.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, d.slot)
			return at
		}, fault.CodePositionLost, nil},
		"slot name reused by another database": {func(t *testing.T, d testDB, at source.Position) source.Position {
			d.Exec(t, `SELECT pg_drop_replication_slot($1)`, d.slot)
			other := harness.NewPostgres(t, d.Service())
			other.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, d.slot)
			return at
		}, fault.CodeNameTaken, []string{"belongs to database", "OUTBOXD_POSTGRES_SLOT"}},
		"slot advanced by another client": {func(t *testing.T, d testDB, at source.Position) source.Position {
			d.write(t, true, "1")
			d.Exec(t, `SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, d.slot)
			return at
		}, fault.CodePositionLost, []string{"another client", "Kafka has lost", "outboxd verify"}},
		"publication dropped": {func(t *testing.T, d testDB, at source.Position) source.Position {
			d.Exec(t, `DROP PUBLICATION `+d.slot)
			return at
		}, fault.CodePublicationLost, nil},
		"publication recreated": {func(t *testing.T, d testDB, at source.Position) source.Position {
			d.Exec(t, `DROP PUBLICATION `+d.slot)
			d.write(t, true, "1")
			d.Exec(t, `CREATE PUBLICATION `+d.slot+` FOR TABLE outbox WITH (publish = 'insert')`)
			return at
		}, fault.CodePublicationLost, nil},
		"publication without the table": {func(t *testing.T, d testDB, at source.Position) source.Position {
			d.Exec(t, `ALTER PUBLICATION `+d.slot+` DROP TABLE outbox`)
			return at
		}, fault.CodePublicationLost, nil},
		"table removed and added again": {func(t *testing.T, d testDB, at source.Position) source.Position {
			d.Exec(t, `ALTER PUBLICATION `+d.slot+` DROP TABLE outbox`)
			d.write(t, true, "1")
			d.Exec(t, `ALTER PUBLICATION `+d.slot+` ADD TABLE outbox`)
			return at
		}, fault.CodePublicationLost, []string{"added again"}},
		"table with a row filter": {func(t *testing.T, d testDB, at source.Position) source.Position {
			harness.RequireVersion(t, server, "15")
			d.Exec(t, `ALTER PUBLICATION `+d.slot+` SET TABLE outbox WHERE (id > 7)`)
			return at
		}, fault.CodePublicationLost, []string{"row filter"}},
		"without inserts for a while": {func(t *testing.T, d testDB, at source.Position) source.Position {
			d.Exec(t, `ALTER PUBLICATION `+d.slot+` SET (publish = 'update')`)
			d.write(t, true, "1")
			d.Exec(t, `ALTER PUBLICATION `+d.slot+` SET (publish = 'insert')`)
			return at
		}, fault.CodePublicationLost, []string{"altered"}},
		"publication without inserts": {func(t *testing.T, d testDB, at source.Position) source.Position {
			d.Exec(t, `ALTER PUBLICATION `+d.slot+` SET (publish = 'update')`)
			return at
		}, fault.CodePublicationLost, nil},
		"another cluster": {func(_ *testing.T, _ testDB, at source.Position) source.Position {
			return change(at, "system=", "system=9")
		}, fault.CodeForeign, nil},
		"another database": {func(_ *testing.T, _ testDB, at source.Position) source.Position {
			return change(at, "database=", "database=x")
		}, fault.CodeForeign, nil},
		"another timeline": {func(_ *testing.T, _ testDB, at source.Position) source.Position {
			return change(at, "timeline=", "timeline=9")
		}, fault.CodeDiverged, nil},
		"past the end of the WAL": {func(_ *testing.T, _ testDB, at source.Position) source.Position {
			return change(at, "lsn=", "lsn=FF")
		}, fault.CodeDiverged, nil},
	} {
		t.Run(name, func(t *testing.T) {
			d.reset(t)
			d.createOutbox(t, smallTable)
			s := newSource(t, d.config())
			at := c.damage(t, d, begin(t, s))
			before := d.slots(t)
			stream, err := s.Open(t.Context(), at)
			if err == nil {
				_ = stream.Close(t.Context())
			}
			exit := fault.ExitPosition
			if c.code == fault.CodeNameTaken {
				exit = fault.ExitConfig
			}
			f := fault.As(err)
			if f == nil || f.Code != c.code || f.Exit != exit || f.Fix.String() == "" {
				t.Fatalf("open: %v", err)
			}
			for _, text := range append(c.mentions, "`outboxd recover") {
				if !strings.Contains(f.Error()+f.Fix.String(), text) {
					t.Errorf("%q is not in %v; %s", text, f, f.Fix)
				}
			}
			if after := d.slots(t); after != before {
				t.Errorf("the slot changed from %s to %s", before, after)
			}
			d.repair(t, s, at, f)
		})
	}
}

// slots describes the slot, so that a test can verify that it was not created, dropped or moved.
// It omits restart_lsn, which the server advances by itself while a reader is connected.
func (d testDB) slots(t *testing.T) (text string) {
	t.Helper()
	if err := d.SQL().QueryRowContext(t.Context(), `SELECT coalesce(string_agg(concat_ws(' ', slot_name, database, confirmed_flush_lsn), ', '), 'none')
		FROM pg_replication_slots WHERE slot_name = $1`, d.slot).Scan(&text); err != nil {
		t.Fatal(err)
	}
	return text
}

// fixSQL matches the SQL statements in a fix.
var fixSQL = regexp.MustCompile(`ALTER [^;]+`)

// repair follows the fix of the fault that lost caused, and expects rows to arrive again.
func (d testDB) repair(t *testing.T, s *postgres.Source, lost source.Position, f *fault.Error) {
	t.Helper()
	for _, sql := range fixSQL.FindAllString(f.Fix.String(), -1) {
		d.Exec(t, sql)
	}
	if !strings.Contains(f.Fix.String(), "`outboxd recover") {
		t.Errorf("the fix does not name recover: %s", f.Fix)
	}
	if strings.Contains(f.Fix.String(), "another OUTBOXD_POSTGRES_SLOT") {
		c := d.config()
		c.Slot = harness.Unique("slot")
		s = newProcess(t, c)
	}
	stream := sourcesuite.Open(t, s, restart(t, s, lost))
	d.write(t, true, "4711")
	readUntil(t, stream, "4711")
}

// A slot cannot use a publication that is newer than itself: PostgreSQL 15 to 17 fail to decode, and 18 skips the rows
// with a warning. Both must be reported.
func TestSlotOlderThanItsPublication(t *testing.T) {
	t.Parallel()
	t.Run("no publication yet", func(t *testing.T) {
		t.Parallel()
		d := newDatabase(t)
		d.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, d.slot)
		d.write(t, true, "1")
		s := newSource(t, d.config())
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		lease, err := s.Acquire(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = lease.Release(ctx) }()
		if _, err := s.Begin(ctx, database.First{Mode: source.StartNow}); !fault.Is(err, fault.CodePublicationLost) {
			t.Errorf("begin: %v", err)
		}
		if _, err := s.Setup(ctx); !fault.Is(err, fault.CodePublicationLost) {
			t.Errorf("setup: %v", err)
		}
	})
	t.Run("publication created later", func(t *testing.T) {
		t.Parallel()
		d := newDatabase(t)
		d.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, d.slot)
		d.write(t, true, "1")
		d.Exec(t, `CREATE PUBLICATION `+d.slot+` FOR TABLE outbox WITH (publish = 'insert')`)
		d.write(t, true, "2")
		s := newSource(t, d.config())
		stream, err := s.Open(t.Context(), begin(t, s))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = stream.Close(context.Background()) }()
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		for {
			b, err := stream.Next(ctx)
			if fault.Is(err, fault.CodePublicationLost) {
				return
			}
			if err != nil || len(b.Rows) > 0 {
				t.Fatalf("rows %d, %v: the skipped rows went unnoticed", len(b.Rows), err)
			}
		}
	})
}

func change(at source.Position, old, replacement string) source.Position {
	return source.Position(strings.Replace(string(at), old, replacement, 1))
}

func TestOpenTerminatesStaleWalsender(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	s := newSource(t, d.config())
	at := begin(t, s)
	first, err := s.Open(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = first.Close(context.Background()) }()
	second, err := s.Open(t.Context(), at)
	if err != nil {
		t.Fatalf("open while a previous session holds the slot: %v", err)
	}
	d.write(t, true, "1")
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for {
		b, err := second.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if len(b.Rows) > 0 {
			break
		}
	}
	if err := second.Close(ctx); err != nil {
		t.Error(err)
	}
}
