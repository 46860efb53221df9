package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// Handover takes over from another reader of the WAL, such as a Debezium connector, whose slot outboxd cannot use
// because it has another output plugin. Its messages call that reader "the connector".
//
// All slots of a database see the same commits at the same LSNs. So outboxd's new slot can resume where the reader
// stopped, provided that it was created before the reader got there.
type Handover struct {
	Dialer *session.Dialer
	Tables *session.Tables
	Slot   string // the other reader's
}

// ReaderProgress is what the other reader has published. The zero value stands for its slot's confirmed position.
type ReaderProgress struct {
	// Published is an LSN before which every committed transaction has been published.
	Published uint64
	// XID is the transaction that the reader may have published only in part, and Change is the LSN that it reached
	// there. The changes before that LSN have been published. If ChangeIsInsert is set, so has one row at that LSN.
	XID            uint32
	Change         uint64
	ChangeIsInsert bool
	// TrustSlot is set if the reader advances its slot past Published over WAL that contains no events. The slot's
	// confirmed position then counts as published too.
	TrustSlot bool
}

// SlotExists reports whether the other reader's slot exists in the source's database.
func (h Handover) SlotExists(ctx context.Context) (bool, error) {
	db, err := h.Dialer.Connect(ctx, nil)
	if err != nil {
		return false, err
	}
	defer db.Close()
	var exists bool
	err = db.QueryRow(ctx,
		"SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1 AND database = current_database())",
		h.Slot).Scan(&exists)
	return exists, client.Wrap(err, "look up slot %q", h.Slot)
}

var catchUp = fault.Join(
	fault.Risk("Nothing was changed, and nothing is lost."),
	fault.Do("Resume the connector, wait until it has published a new event, stop it, and run this command again."))

// Start returns the LSN from which outboxd's slot continues without a gap, and whether the other reader may have
// published events after it. Start fails if the reader is running, or if events may lie between the two slots.
func (h Handover) Start(ctx context.Context, progress ReaderProgress) (lsn string, overlaps bool, err error) {
	db, err := h.Dialer.Connect(ctx, nil)
	if err != nil {
		return "", false, err
	}
	defer db.Close()

	newSlot, err := db.ReadSlot(ctx)
	if err != nil {
		return "", false, err
	}
	if newSlot == nil {
		return "", false, fault.New(fault.CodeSetupNeeded, fault.ExitConfig, nil, fmt.Sprintf("the new slot %q does not exist", db.Slot),
			fault.Detail("Nothing was changed."),
			fault.Do("Run this command with --prepare instead of --apply, while the connector is running."))
	}
	newStart, err := confirmedLSN(ctx, *h.Dialer, "")
	if err != nil {
		return "", false, err
	}
	oldSlot, err := awaitInactive(ctx, h.Dialer, db, h.Slot)
	if err != nil {
		return "", false, err
	}
	if oldSlot == nil {
		return "", false, fmt.Errorf("slot %q was dropped just now", h.Slot)
	}

	published := pglogrepl.LSN(progress.Published)
	if published == 0 || progress.TrustSlot {
		published = max(published, oldSlot.Confirmed)
	}
	if published >= newStart { // the new slot has everything after the reader's position
		return published.String(), true, nil
	}

	// The reader stopped at 100, say, and the new slot begins at 150. The reader's position moves only with an event,
	// so it never reaches 150 while the outbox is idle. Starting at 150 loses nothing if the WAL in between has no
	// events.
	gap := fmt.Sprintf("the connector stopped at %s, before the new slot begins at %s", published, newStart)
	if oldSlot.Confirmed > published {
		return "", false, fault.New(fault.CodeUnfinished, fault.ExitConfig, nil,
			fmt.Sprintf("%s, and its slot was moved to %s, so the WAL in between cannot be checked for events", gap, oldSlot.Confirmed),
			catchUp)
	}
	n, err := h.countUnpublished(ctx, db, progress, published, newStart)
	if err != nil {
		return "", false, fault.New(fault.CodeUnfinished, fault.ExitConfig, err,
			gap+", and the WAL in between could not be checked for events", catchUp)
	}
	if n > 0 {
		return "", false, fault.New(fault.CodeUnfinished, fault.ExitConfig, nil,
			fmt.Sprintf("%s, and may not have published the events in between (%d)", gap, n), catchUp)
	}
	return newStart.String(), false, nil
}

// readerExitTime is how long another program may keep its slot after it was told to stop.
const readerExitTime = 10 * time.Second

// awaitInactive returns a slot once no other program is reading it, or nil if it does not exist. A reader confirms its
// slot once more as it stops, so a position that is taken before then may be behind the slot.
func awaitInactive(ctx context.Context, d *session.Dialer, db *catalog.Conn, name string) (*catalog.Slot, error) {
	deadline := time.Now().Add(readerExitTime)
	for {
		slot, err := db.ReadNamedSlot(ctx, name)
		switch {
		case err != nil:
			return nil, err
		case slot == nil, slot.ActivePID == 0, d.IsOwn(slot.ActiveApp):
			return slot, nil
		case time.Now().After(deadline):
			return nil, fault.New(fault.CodeNameTaken, fault.ExitConfig, nil,
				fmt.Sprintf("the slot's previous reader is still running: slot %q is in use by pid %d (application %q)", name, slot.ActivePID, slot.ActiveApp),
				fault.Detail("Nothing was changed."),
				fault.Do("Stop that connector or program, and run this command again."))
		}
		if err := retry.Sleep(ctx, 50*time.Millisecond); err != nil {
			return nil, err
		}
	}
}

// maxDecodedChanges bounds the temporary space that countUnpublished uses on the server.
const maxDecodedChanges = 100000

// countUnpublished counts the events that were committed between from and to, except for those that progress covers.
// pgoutput cannot decode WAL that is older than its publication. So the server decodes a temporary copy of the other
// reader's slot with the plugin test_decoding, which ships with PostgreSQL. The copy ends with db's session.
func (h Handover) countUnpublished(ctx context.Context, db *catalog.Conn, progress ReaderProgress, from, to pglogrepl.LSN) (int64, error) {
	tables, err := h.Tables.Resolve(ctx, db)
	if err != nil {
		return 0, err
	}
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.String()
	}

	const copySlot = "SELECT slot_name FROM pg_copy_logical_replication_slot($1, 'outboxd_handover_' || pg_backend_pid(), true, 'test_decoding')"
	var slot string
	if err := db.QueryRow(ctx, copySlot, h.Slot).Scan(&slot); err != nil {
		return 0, client.Wrap(err, "copy slot %q", h.Slot)
	}

	// test_decoding prints each change as a line of text. The query has these steps:
	//
	//   - prefixes: how the line of an event begins. An event is an insert into an outbox table ($4) or one of its
	//     partitions, or a logical message if those are published ($5).
	//   - changes: the decoded lines up to the LSN to ($2), and whether each is an event.
	//   - transactions: the number of events in each. In the partly published one ($7), only those from the reader's
	//     last change ($8) on count, less the one row that the reader has published there ($9).
	//   - The result: the number of all changes, and that of the events in transactions that end after from ($6).
	var decoded, unpublished int64
	err = db.QueryRow(ctx, `
		WITH prefixes AS (
			SELECT format('table %I.%I: INSERT:', n.nspname, c.relname) AS prefix
			FROM unnest($4::text[]::regclass[]) t
			JOIN pg_class c ON c.oid = t OR c.oid IN (SELECT relid FROM pg_partition_tree(t))
			JOIN pg_namespace n ON n.oid = c.relnamespace
			UNION ALL SELECT 'message:' WHERE $5
		), changes AS (
			SELECT lsn, xid::text::bigint AS xid,
			       EXISTS (SELECT FROM prefixes
			               WHERE substr(data, 1, octet_length(prefix)) = convert_to(prefix, getdatabaseencoding()))
			       AS event
			FROM pg_logical_slot_peek_binary_changes($1, $2::text::pg_lsn, $3, 'skip-empty-xacts', 'on')
		), transactions AS (
			SELECT count(*) AS decoded, max(lsn) AS end_lsn,
			       count(*) FILTER (WHERE event AND (xid <> $7 OR lsn >= $8::text::pg_lsn))
			       - coalesce(bool_or(event AND xid = $7 AND lsn = $8::text::pg_lsn AND $9), false)::int AS events
			FROM changes GROUP BY xid
		)
		SELECT coalesce(sum(decoded), 0)::bigint,
		       coalesce(sum(events) FILTER (WHERE end_lsn > $6::text::pg_lsn), 0)::bigint
		FROM transactions`,
		slot,                                    // $1
		to.String(),                             // $2
		maxDecodedChanges,                       // $3
		names,                                   // $4
		db.MessagePrefix != "",                  // $5
		from.String(),                           // $6
		int64(progress.XID),                     // $7
		pglogrepl.LSN(progress.Change).String(), // $8
		progress.ChangeIsInsert,                 // $9
	).Scan(&decoded, &unpublished)
	if err != nil {
		return 0, client.Wrap(err, "decode a copy of slot %q", h.Slot)
	}
	if unpublished == 0 && decoded >= maxDecodedChanges { // an event may follow the decoded part
		return 0, fmt.Errorf("it has more than %d changes", maxDecodedChanges)
	}
	return unpublished, nil
}

// DropSlot drops the other reader's slot, which would otherwise retain WAL until the disk is full.
func (h Handover) DropSlot(ctx context.Context) error {
	db, err := h.Dialer.Connect(ctx, nil)
	if err == nil {
		defer db.Close()
		_, err = db.Exec(ctx, "SELECT pg_drop_replication_slot($1)", h.Slot)
	}
	if err == nil {
		return nil
	}
	return fault.New(fault.CodeUnfinished, fault.ExitFailure, err,
		fmt.Sprintf("the checkpoint was saved, but slot %q was not dropped and retains WAL", h.Slot),
		fault.SQL("Make sure that the connector is stopped, then run this command again, or:", fixes.DropSlotSQL(h.Slot)))
}
