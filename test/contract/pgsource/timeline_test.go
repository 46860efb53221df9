package pgsource

import (
	"context"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// readUntil reads up to the row with the given id, and returns the ids read and the last position.
func readUntil(t *testing.T, stream database.Stream, until string) (ids []string, at source.Position) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for {
		b, err := stream.Next(ctx)
		if err != nil {
			t.Fatalf("after %v: %v", ids, err)
		}
		for _, r := range b.Rows {
			ids = append(ids, string(r.Values[0].Data))
		}
		if len(ids) > 0 && ids[len(ids)-1] == until {
			return ids, b.Position
		}
	}
}

// A position is valid on a promoted server up to the timeline switch. The same holds for a restored backup or a
// promoted clone.
func TestPromotedServer(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	standby := d.Standby(t) // created before the slot, so that it has the WAL that the slot needs
	s := newSource(t, d.config())
	first := begin(t, s)
	d.CopySlot(t, standby, d.slot)
	stream, err := s.Open(t.Context(), first)
	if err != nil {
		t.Fatal(err)
	}
	d.write(t, true, "1")
	_, common := readUntil(t, stream, "1")
	d.write(t, true, "2")
	d.WaitForStandby(t, standby)
	d.DropStandbySlot(t) // the standby misses the last transaction
	d.write(t, true, "3")
	_, past := readUntil(t, stream, "3")
	if err := stream.Close(t.Context()); err != nil {
		t.Error(err)
	}

	standby.Promote(t)
	promoted := testDB{standby, d.slot}
	after := newSource(t, promoted.config())
	sourcesuite.Acquire(t, after)
	promoted.write(t, true, "4")

	t.Run("from before the switch", func(t *testing.T) {
		stream, err := after.Open(t.Context(), common)
		if err != nil {
			t.Fatal(err)
		}
		ids, at := readUntil(t, stream, "4")
		if err := stream.Close(t.Context()); err != nil {
			t.Error(err)
		}
		if strings.Join(ids, " ") != "2 4" || !strings.Contains(string(at), "timeline=2") {
			t.Errorf("%v, %s", ids, at)
		}
		_, err = s.Open(t.Context(), at)
		if f := fault.As(err); f == nil || f.Code != fault.CodeDiverged || !strings.Contains(f.Summary(), "former primary") {
			t.Errorf("the former primary: %v", err)
		}
	})
	t.Run("from after the switch", func(t *testing.T) {
		_, err := after.Open(t.Context(), past)
		f := fault.As(err)
		lsn := string(past)[strings.LastIndex(string(past), "=")+1:]
		if f == nil || f.Code != fault.CodeDiverged || f.Exit != fault.ExitPosition || !strings.Contains(f.Summary(), lsn) || strings.Count(f.Summary(), "/") < 2 {
			t.Fatalf("open: %v", err)
		}
		plan, err := after.PlanRestart(t.Context(), past, true)
		if err != nil || !plan.Complete || !strings.Contains(f.Fix.String(), "checkpoint set --to "+postgres.DescribePosition(plan.From)) {
			t.Fatalf("%+v, %v; the fix is %s", plan, err, f.Fix)
		}
		sourcesuite.RequireUnread(t, after, plan.From, "4")
		set, err := after.Locate(t.Context(), postgres.DescribePosition(plan.From), past) // as the printed command does
		if err != nil {
			t.Fatal(err)
		}
		sourcesuite.RequireUnread(t, after, set, "4")
		promoted.repair(t, after, past, f)
	})
	t.Run("from another branch", func(t *testing.T) {
		_, err := after.Open(t.Context(), change(common, "timeline=1", "timeline=7"))
		if !fault.Is(err, fault.CodeDiverged) {
			t.Errorf("open: %v", err)
		}
	})
	t.Run("slot missing after promotion", func(t *testing.T) {
		harness.Eventually(t, "the slot is dropped", func() bool { // its walsender may take a moment to end
			_, err := promoted.SQL().Exec(`SELECT pg_drop_replication_slot($1)`, d.slot)
			return err == nil
		})
		_, err := after.Open(t.Context(), common)
		f := fault.As(err)
		if f == nil || f.Code != fault.CodePositionLost || !strings.Contains(f.Summary(), "promoted") {
			t.Fatalf("open: %v", err)
		}
		promoted.repair(t, after, common, f)
	})
}

// An invalidated slot ends the stream, and Open reports the server's reason.
func TestSlotInvalidated(t *testing.T) {
	t.Parallel()
	reason := "exceeded the maximum reserved size"
	if atLeast(t, "18") {
		reason = "wal_removed"
	}
	d := newDatabase(t)
	s := newSource(t, d.config())
	stream, err := s.Open(t.Context(), begin(t, s))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = stream.Close(context.Background()) }()
	d.setting(t, "max_slot_wal_keep_size", "1MB")
	d.write(t, true, "1")
	_, at := readUntil(t, stream, "1")
	harness.Eventually(t, "the slot is invalidated", func() bool { // nothing is confirmed
		d.Exec(t, `SELECT pg_logical_emit_message(false, 'x', 'x'), pg_switch_wal()`)
		d.Exec(t, `CHECKPOINT`)
		return d.Int(t, `SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1 AND wal_status = 'lost'`, d.slot) == 1
	})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for err == nil {
		_, err = stream.Next(ctx)
	}
	_, err = s.Open(ctx, at)
	f := fault.As(err)
	if f == nil || f.Code != fault.CodePositionLost || !strings.Contains(f.Error(), reason) || !strings.Contains(f.Error(), "lost") {
		t.Fatalf("open: %v", err)
	}
	d.setting(t, "max_slot_wal_keep_size", "-1")
	d.repair(t, s, at, f)
}

// PostgreSQL 18 also invalidates slots that have been idle for too long.
func TestSlotIdleTooLong(t *testing.T) {
	t.Parallel()
	harness.RequireVersion(t, server, "18")
	d := newDatabase(t)
	s := newSource(t, d.config())
	at := begin(t, s)
	d.setting(t, "idle_replication_slot_timeout", "1s")
	harness.Eventually(t, "the slot is invalidated", func() bool {
		d.Exec(t, `CHECKPOINT`)
		return d.Int(t, `SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1 AND wal_status = 'lost'`, d.slot) == 1
	})
	_, err := s.Open(t.Context(), at)
	f := fault.As(err)
	if f == nil || f.Code != fault.CodePositionLost || !strings.Contains(f.Error(), "idle_timeout") {
		t.Fatalf("open: %v", err)
	}
	d.setting(t, "idle_replication_slot_timeout", "0")
	d.repair(t, s, at, f)
}

// setting changes a server parameter until the test ends.
func (d testDB) setting(t *testing.T, name, value string) {
	t.Helper()
	d.Exec(t, `ALTER SYSTEM SET `+name+` = '`+value+`'`)
	d.Exec(t, `SELECT pg_reload_conf()`)
	t.Cleanup(func() {
		_, _ = d.SQL().Exec(`ALTER SYSTEM RESET ` + name)
		_, _ = d.SQL().Exec(`SELECT pg_reload_conf()`)
	})
}
