package pgsource

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestScanBesideReader(t *testing.T) {
	t.Parallel()
	sourcesuite.ScanBesideReader(t, backend)
}

func TestUnfinishedPositions(t *testing.T) {
	t.Parallel()
	sourcesuite.UnfinishedPositions(t, backend)
}

func TestLocateOverUnfinishedRecovery(t *testing.T) {
	t.Parallel()
	const intent = source.RecoveryKind + "1?x=1"
	s := newSource(t, newDatabase(t).config())
	at := begin(t, s)
	if _, err := s.Locate(t.Context(), "current", intent); !fault.Is(err, fault.CodeUnfinished) {
		t.Errorf("current: %v", err)
	}
	for _, to := range []string{"slot", string(at)} {
		if got, err := s.Locate(t.Context(), to, intent); err != nil || postgres.DescribePosition(got) != postgres.DescribePosition(at) {
			t.Errorf("%s: %s, %v", to, got, err)
		}
	}
}

// The scan includes logical messages and commits that are visible but not flushed, and ends although the WAL ends
// in an open transaction or at the start of a segment.
func TestScanReachesTheMark(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	c := d.config()
	c.MessagePrefix = "events"
	at, scanner := begin(t, newSource(t, c)), newSource(t, c)
	before := d.slots(t)
	exec(t, d.session(t), `SELECT pg_logical_emit_message(true, 'events', '{"id": "1"}')`, `SET synchronous_commit = off`, insert(2))
	open := d.session(t)
	exec(t, open, `BEGIN`, insert(3))
	sourcesuite.RequireUnread(t, scanner, at, "1", "2")
	exec(t, open, `COMMIT`, `SELECT pg_switch_wal()`)
	sourcesuite.RequireUnread(t, scanner, at, "1", "2", "3")
	if after := d.slots(t); after != before {
		t.Errorf("the slot changed from %s to %s", before, after)
	}
	if n := d.Int(t, `SELECT count(*) FROM pg_replication_slots WHERE temporary`); n != 0 {
		t.Errorf("%d temporary slots are left", n)
	}
	d.Exec(t, `ALTER PUBLICATION `+d.slot+` SET (publish = 'update')`)
	if _, err := sourcesuite.Unread(t, scanner, at); !fault.Is(err, fault.CodePublicationLost) {
		t.Errorf("with an altered publication: %v", err)
	}
}

// fillSlots leaves no replication slot free until the test ends.
func (d testDB) fillSlots(t *testing.T) {
	t.Helper()
	conn := d.session(t)
	exec(t, conn, `SELECT pg_create_physical_replication_slot('filler_' || i, false, true)
		FROM generate_series(1, current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots)) i`)
	t.Cleanup(func() {
		_, _ = conn.ExecContext(context.Background(), `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE active_pid = pg_backend_pid()`)
	})
}

func TestScanSharesTheSlot(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	s, scanner := newSource(t, d.config()), newSource(t, d.config())
	first := begin(t, s)
	d.write(t, true, "1")
	r := sourcesuite.Read(t, s, first).Until(1)
	r.Stream.Confirm(r.Position)
	harness.Eventually(t, "the scan notices the confirmation", func() bool {
		_, err := sourcesuite.Unread(t, scanner, first)
		return errors.Is(err, database.ErrAdvanced)
	})

	d.fillSlots(t)
	d.write(t, true, "2")
	if _, err := sourcesuite.Unread(t, scanner, r.Position); !fault.Is(err, fault.CodeServerSetting) {
		t.Errorf("with an active slot and none free: %v", err)
	}
	at := r.Close()
	harness.Eventually(t, "an idle slot that is past the position means that it is lost", func() bool {
		_, err := sourcesuite.Unread(t, scanner, first)
		return fault.Is(err, fault.CodePositionLost)
	})
	before := d.slots(t)
	mark, err := scanner.LogEnd(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var rows []source.Row
	err = scanner.ScanLog(t.Context(), at, mark, func(more []source.Row) error {
		rows = append(rows, more...)
		if _, err := s.Open(t.Context(), at); err == nil || !strings.Contains(err.Error(), "waiting for it") {
			t.Errorf("an instance that starts during the scan: %v", err)
		}
		return nil
	})
	if after := d.slots(t); err != nil || len(rows) != 1 || after != before {
		t.Errorf("%d rows, %v; the slot changed from %s to %s", len(rows), err, before, after)
	}
	sourcesuite.Same(t, "the next stream", sourcesuite.IDs(sourcesuite.Read(t, s, at).Until(1).Rows), []string{"2"})
}
