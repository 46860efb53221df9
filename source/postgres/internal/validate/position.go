// Package validate decides whether a server can continue from a stored position without a gap. It changes nothing and
// does not disturb a reader of the slot.
//
// Validator.Position asks four questions, in this order:
//
//	identity  Is this the position's cluster, database and slot?
//	history   Is the WAL up to the position still this server's?
//	slot      Can the slot send everything after the position?
//	tables    Has every insert since the last validation entered the stream?
//
// The last one needs the catalog, because Postgres leaves a row out of the stream, without any sign, if its table is
// unlogged or outside the publication at the time. The cause may have been undone since, as by SET UNLOGGED and then
// SET LOGGED. A position therefore records what the catalog held at its last validation, and Tables compares that with
// what it holds now.
package validate

import (
	"context"
	"fmt"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/tenant"
)

// Validator validates positions against one server.
type Validator struct {
	DB     *catalog.Conn
	Repl   *replconn.Conn   // unusable after a failed validation
	WALEnd *replconn.WALEnd // receives the end of the WAL that a validation finds
	Logger *zap.Logger
	// Peer is set if the caller does not hold the lease. It is the application_name of the instance that may be
	// running, and may have moved the slot past the checkpoint.
	Peer string
}

// Position validates pos for tables. It returns pos on the server's current timeline, and with the configured message
// prefix.
//
// If the cause of the error is a tenant.Interruption, the log may lack rows of some tenants, but of no other table. The
// returned position is then valid despite the error.
func (v Validator) Position(ctx context.Context, pos position.Position, tables []pgsql.Table) (position.Position, error) {
	if err := v.checkIdentity(pos); err != nil {
		return pos, err
	}

	end, slot, err := v.DB.FlushLSNAndSlot(ctx)
	if err != nil {
		return pos, err
	}
	v.WALEnd.Observe(end)
	if err := v.checkHistory(ctx, end, slot, pos); err != nil {
		return pos, err
	}

	// A peer confirms only what it has saved, so if it has advanced the slot, there is a newer checkpoint than pos.
	if v.Peer != "" && slot != nil && slot.ActiveApp == v.Peer {
		pos.LSN = max(pos.LSN, slot.Confirmed)
	}
	if err := v.checkSlot(ctx, slot, pos); err != nil {
		return pos, err
	}
	pos.Timeline = v.Repl.Identity.Timeline
	pos.MessagePrefix = v.DB.MessagePrefix

	validation, publication, tablesErr := Tables(ctx, v.DB, pos, tables)
	if tenant.ExceptInterruption(tablesErr) != nil {
		return pos, tablesErr
	}
	if err := pos.Snapshot.RequireNoLoss(); err != nil {
		return pos, err
	}
	if !pos.WasValidated() {
		pos.Validation = firstValidation(pos, validation)
	}
	for _, t := range publication.Filtered {
		v.Logger.Warn("the publication has a row filter: rows that do not match it are not published",
			zap.String("publication", publication.Name), zap.Stringer("table", t))
	}
	return pos, tablesErr // nil, or an interruption
}

// firstValidation returns the Validation for a position that has none yet. current is the result of the one just made.
func firstValidation(pos position.Position, current position.Validation) position.Validation {
	// A migration may have swapped another table into a configured name since pos, so the OIDs of pos take precedence.
	if pos.OIDs != "" {
		current.OIDs = pos.OIDs
	}
	current.Validated = pos.LSN // so that setting the same LSN twice yields the same position
	current.Attached = pos.Attached
	return current
}

// checkIdentity verifies that pos belongs to this cluster, database and slot.
func (v Validator) checkIdentity(pos position.Position) error {
	id := v.Repl.Identity
	if id.System != pos.System {
		return fault.New(fault.CodeForeign, fault.ExitPosition, nil, cmdline.DatabaseIsOther,
			fault.Detail("The checkpoint belongs to database cluster %s, but this is %s.", pos.System, id.System),
			cmdline.NewServerFix("outboxd recover --new-server"))
	}
	if id.Database != pos.Database || v.DB.Slot != pos.Slot {
		return fault.New(fault.CodeForeign, fault.ExitPosition, nil,
			fmt.Sprintf("the checkpoint belongs to slot %q in database %q, but the settings name slot %q in %q", pos.Slot, pos.Database, v.DB.Slot, id.Database),
			fault.Do("To lose nothing, go back to database %q in OUTBOXD_SOURCE_URL and to OUTBOXD_POSTGRES_SLOT=%s as before.", pos.Database, pos.Slot),
			fault.Do("Or, for a new connector, use another OUTBOXD_NAME and OUTBOXD_CHECKPOINT."), fixes.NewServer)
	}
	return nil
}

// undefinedFile is the SQLSTATE for a missing timeline history file.
const undefinedFile = "58P01"

// checkHistory verifies that the WAL up to pos is part of this server's history. For a promoted standby, a restored
// backup or a clone, that holds up to the point where its timeline branched off. end is the end of the server's WAL.
func (v Validator) checkHistory(ctx context.Context, end pglogrepl.LSN, slot *catalog.Slot, pos position.Position) error {
	timeline := v.Repl.Identity.Timeline
	if timeline == pos.Timeline {
		if end >= pos.LSN {
			return nil
		}
		return fault.New(fault.CodeDiverged, fault.ExitPosition, nil, cmdline.DatabaseIsBehind,
			fault.Detail("Its WAL ends at %s, before the checkpoint at %s.", end, pos.LSN),
			fixes.CheckHostAndRecover)
	}
	if timeline < pos.Timeline {
		return fault.New(fault.CodeDiverged, fault.ExitPosition, nil, cmdline.DatabaseIsBehind,
			fault.Detail("It is a former primary or an older backup: it is on timeline %d, but the checkpoint is on timeline %d.", timeline, pos.Timeline),
			fault.Do("If another server was promoted, point OUTBOXD_SOURCE_URL at that one."),
			fixes.Recover("Otherwise run"))
	}

	branch, err := v.Repl.SwitchPoint(ctx, pos.Timeline)
	switch {
	case client.HasCode(err, undefinedFile):
		return fault.New(fault.CodeDiverged, fault.ExitPosition, err, "the database was restored or promoted, and may be behind what was published",
			fault.Detail("It is on timeline %d, the checkpoint is on timeline %d, and the timeline history file is missing.", timeline, pos.Timeline),
			fixes.CheckHostAndRecover)
	case err != nil:
		return err
	case branch == 0:
		return fault.New(fault.CodeDiverged, fault.ExitPosition, nil, cmdline.DatabaseIsBehind,
			fault.Detail("It is on timeline %d, which does not descend from the checkpoint's timeline %d.", timeline, pos.Timeline),
			fixes.CheckHostAndRecover)
	case pos.LSN > branch:
		return fault.New(fault.CodeDiverged, fault.ExitPosition, nil, cmdline.DatabaseIsBehind,
			fault.Detail("It left timeline %d at %s, before the checkpoint at %s.", pos.Timeline, branch, pos.LSN),
			divergenceFix(slot, branch))
	}
	return nil
}

// divergenceFix explains how to continue on a history that lacks the checkpoint. Everything up to shared is in both
// histories, so it has been published.
func divergenceFix(slot *catalog.Slot, shared pglogrepl.LSN) fault.Advice {
	slotIsReadable := slot != nil && !slot.Invalidated && slot.Confirmed != 0
	if !slotIsReadable || slot.Confirmed > shared {
		return fixes.CheckHostAndRecover
	}
	return fault.Join(fixes.CheckHostAndRecover,
		fault.Run("This command loses nothing either. It resumes with what this server has committed since it was promoted:",
			"outboxd checkpoint set --to "+shared.String()))
}

// SharedHistory returns the LSN up to which the server's WAL is known to be the one that was read up to pos. That is
// pos.LSN unless the histories have diverged, and 0 if it is unknown where they did.
func (v Validator) SharedHistory(ctx context.Context, pos position.Position) (pglogrepl.LSN, error) {
	timeline := v.Repl.Identity.Timeline
	if timeline < pos.Timeline { // a former primary or an older backup
		return 0, nil
	}
	if timeline > pos.Timeline {
		branch, err := v.Repl.SwitchPoint(ctx, pos.Timeline)
		if client.HasCode(err, undefinedFile) {
			return 0, nil
		}
		return min(branch, pos.LSN), err
	}

	end, err := v.DB.FlushLSN(ctx)
	if err != nil {
		return 0, err
	}
	if end < pos.LSN { // restored to an earlier state
		return 0, nil
	}
	return pos.LSN, nil
}

// checkSlot verifies that the slot, which is nil if it does not exist, can send everything after pos.
func (v Validator) checkSlot(ctx context.Context, slot *catalog.Slot, pos position.Position) error {
	name := v.DB.Slot
	if slot == nil {
		detail := fault.Detail("It was dropped, or the database was restored from a backup, which has no slots.")
		if v.Repl.Identity.Timeline != pos.Timeline {
			detail = fault.Detail("The server was promoted since the checkpoint, in a failover or a restore: a slot stays on the old primary unless it is a failover slot (PostgreSQL 17) or was copied.")
		}
		hint := v.slotLossHint(ctx)
		return fault.New(fault.CodePositionLost, fault.ExitPosition, v.Repl.SlotError(ctx), fmt.Sprintf("slot %q is gone", name),
			detail, fixes.CheckHostAndRecover, hint)
	}

	err := SlotUsable(v.DB.Objects, slot, pos.Database)
	if fault.Is(err, fault.CodeNameTaken) {
		return fault.New(fault.CodeNameTaken, fault.ExitConfig, err,
			fmt.Sprintf("the checkpoint at %s belongs to slot %q in database %q", pos.LSN, name, pos.Database),
			fixes.CheckHost,
			fault.Run("If it does, this connector's slot was dropped and its name reused: set another OUTBOXD_POSTGRES_SLOT, and run:", "outboxd recover --new-server"))
	}
	if err != nil {
		return err
	}

	switch {
	case slot.Invalidated:
		return SlotInvalidated(v.DB, slot, v.Repl.SlotError(ctx))
	case slot.Confirmed == 0: // the slot is being created at the end of the WAL, and would silently stream from there
		return fault.New(fault.CodePositionLost, fault.ExitPosition, nil,
			fmt.Sprintf("slot %q was lost and is being recreated by another client, such as Patroni", name),
			fault.Detail("The rows after the checkpoint at %s can no longer be read from it.", pos.LSN),
			fixes.CheckNamesAndRecover)
	case slot.Confirmed > pos.LSN:
		return fault.New(fault.CodePositionLost, fault.ExitPosition, nil,
			fmt.Sprintf("slot %q is at %s, past the checkpoint at %s", name, slot.Confirmed, pos.LSN),
			fault.Detail("Either Kafka has lost the newest checkpoints, as in an unclean leader election, or another client advanced or recreated the slot, as Patroni does with a missing one."),
			fault.Detail("The rows in between can no longer be read from it."),
			fixes.CheckNamesAndRecover,
			fault.Run("Kafka may have lost earlier events too, so afterwards run:", "outboxd verify --wait --allow-repeats"))
	}
	return nil
}

// slotLossHint says what is known to drop slots on this server, if anything.
func (v Validator) slotLossHint(ctx context.Context) fault.Advice {
	if p := v.DB.Provider(); p.Managed() {
		return fault.Do("%s", p.SlotLoss)
	}
	if managed, err := v.DB.ManagedByPatroni(ctx); err != nil || !managed {
		return fault.Advice{}
	}
	return fault.Join(
		fault.Do("Patroni manages this server, and drops slots that it does not know."),
		fixes.Patroni(v.DB.Slot),
		fault.Do("To keep the slot in a failover, see %s.", cmdline.Manual("connect/patroni.md")))
}

// SlotUsable returns a fault if the slot was created for another database, plugin or decoding mode.
func SlotUsable(o catalog.Objects, slot *catalog.Slot, database string) error {
	const fix = "Check the database in OUTBOXD_SOURCE_URL. If it is correct, set another OUTBOXD_NAME or OUTBOXD_POSTGRES_SLOT."
	switch {
	case slot.Database != database:
		return fault.Config(fault.CodeNameTaken, fix, nil,
			"slot %q belongs to database %q, not to %q", o.Slot, slot.Database, database)
	case slot.Plugin != "pgoutput":
		return fault.Config(fault.CodeNameTaken, fix, nil,
			"slot %q uses the plugin %q, not pgoutput", o.Slot, slot.Plugin)
	case slot.TwoPhase:
		return fault.New(fault.CodeServerSetting, fault.ExitConfig, nil, fmt.Sprintf("slot %q was created for two-phase commit", o.Slot),
			fault.Detail("It sends rows at PREPARE TRANSACTION, although they may still be rolled back."),
			fixes.CheckNames,
			fault.SQL("If they are, pause writes to the outbox and recreate the slot without two-phase decoding:",
				fixes.DropSlotSQL(o.Slot), o.CreateSlotSQL()))
	}
	return nil
}

// SlotInvalidated returns the fault for an invalidated slot. cause is the server's error, or nil.
func SlotInvalidated(db *catalog.Conn, slot *catalog.Slot, cause error) error {
	f := fault.New(fault.CodePositionLost, fault.ExitPosition, cause,
		fmt.Sprintf("slot %q was invalidated (%s), and the WAL that it needs has been removed", db.Slot, slot.Status),
		fault.Detail("max_slot_wal_keep_size or idle_replication_slot_timeout was exceeded, or wal_level was lowered."),
		fixes.CheckNamesAndRecover)
	if p := db.Provider(); p.Managed() {
		f.Add(fault.Do("Have the server retain more WAL in future."), p.Raise("max_slot_wal_keep_size"))
	}
	return f
}
