package postgres

import (
	"context"
	"fmt"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/advice"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
)

// A first start is one without a saved position. It normally creates the replication slot. This file handles a first
// start that finds the slot already there, which has three causes:
//
//   - An earlier first start was interrupted. A first start saves its intent before it creates anything, so
//     source.First.Intended is set in this case.
//   - The slot was created by hand.
//   - The checkpoint was lost. Events after the slot's position may then have been delivered already.
//
// The last two look alike. To adopt the slot is to stream from its position, which loses nothing but may repeat events.
// requireAdoptable refuses that if the settings do not allow it.

// beginWithExistingSlot returns a first position at the slot's confirmed LSN. That skips nothing, because outboxd
// confirms only positions that it has saved.
func (s *streamer) beginWithExistingSlot(
	ctx context.Context,
	db *catalog.Conn,
	id replconn.Identity,
	slot *catalog.Slot,
	first source.First,
) (source.Position, error) {
	p := s.provision.On(db)
	beingCreated := slot.Confirmed == 0 && !slot.Invalidated
	if beingCreated {
		if err := p.endStaleWalsender(ctx, slot); err != nil {
			return "", err
		}
		return "", fmt.Errorf("slot %q is still being created by a previous session: waiting for it to end", db.Slot)
	}
	if err := requireAdoptable(db.Slot, slot, first); err != nil {
		return "", err
	}

	// If this process has created the slot and then failed to save the position, it still has that position.
	createdHere := !slot.Invalidated && s.created.pos.LSN == slot.Confirmed
	if first.Intended && createdHere {
		s.starts.Add(s.created.starts...)
		return s.created.pos.Encode(), nil
	}

	if err := p.rejectSlotWithoutPublication(ctx, slot); err != nil {
		return "", err
	}
	pos, err := p.firstPosition(ctx, id)
	if err != nil {
		return "", err
	}
	if slot.Invalidated {
		return "", validate.SlotInvalidated(db, slot, nil)
	}
	pos.LSN = slot.Confirmed

	if first.Mode == source.StartSnapshot {
		return s.resumeFirstSnapshot(ctx, db, pos, first)
	}
	if s.inspector.examinesRowsWithSlot(first) {
		if err := requireEmpty(ctx, db, s.tables.All()); err != nil {
			return "", err
		}
	}
	// Report to the engine that each table has started, and whether it may have earlier rows.
	starts, err := adoptedStarts(ctx, db, s.tables.All())
	if err != nil {
		return "", err
	}
	s.starts.Add(starts...)
	s.log.Warn("no checkpoint: resuming from the slot's confirmed position", zap.String("slot", db.Slot),
		zap.Stringer("lsn", pos.LSN))
	return pos.Encode(), nil
}

// resumeFirstSnapshot begins the snapshot of a first start that was interrupted after it had created the slot.
//
// A snapshot normally reads from the slot's view: a transaction that sees the tables as of the slot's creation. That
// view is gone, so this is like resuming a snapshot before its first row. Two newer views take its place. This function
// uses one only to plan the snapshot. Source.Open then takes another, and skips the rows in it that the slot delivers.
// Keeping the slot loses nothing, even if it was not created by that first start.
func (s *streamer) resumeFirstSnapshot(
	ctx context.Context,
	db *catalog.Conn,
	pos position.Position,
	first source.First,
) (source.Position, error) {
	plan, err := s.snapshots.planFirstStart(ctx, db, s.tables.All(), first)
	if err != nil {
		return "", err
	}
	var starts []source.TableStart
	pos.Snapshot, starts, err = plan.apply(ctx, *s.dialer, db, replconn.CreatedSlot{Start: pos.LSN})
	if err != nil {
		return "", err
	}
	// The view that apply has opened is newer than the slot, so Open must not read it as if it were the slot's.
	s.snapshots.closeView()
	s.starts.Add(starts...)
	s.log.Info("continuing an interrupted first start", zap.String("slot", db.Slot), zap.Stringer("lsn", pos.LSN))
	return pos.Encode(), nil
}

// examinesRowsWithSlot reports whether a first start looks at the tables' existing rows although its slot exists.
// StartSnapshot publishes them. StartAuto requires that there are none, and an interrupted first start may have created
// the slot before it had verified that.
func (in *inspector) examinesRowsWithSlot(first source.First) bool {
	switch first.Mode {
	case source.StartSnapshot:
		return true
	case source.StartAuto:
		return first.Intended && in.cfg.AutoSetup
	}
	return false
}

// requireAdoptable fails if a first start must not use a slot that exists already.
func requireAdoptable(name string, slot *catalog.Slot, first source.First) error {
	if err := rejectSlotWithoutCheckpoint(name, slot, first); err != nil {
		return err
	}
	readByOtherProgram := slot.ActivePID != 0 && !strings.HasPrefix(slot.ActiveApp, applicationPrefix)
	if first.Mode == source.StartResume && readByOtherProgram {
		// That program would move the slot past the first position.
		const fix = "Nothing was changed. Check OUTBOXD_POSTGRES_SLOT. If outboxd replaces Debezium, follow the steps that `outboxd import-debezium` prints. Otherwise stop that program, and start outboxd again."
		return fault.Position(fault.CodePositionLost, fix, nil,
			"OUTBOXD_START is resume, but there is no checkpoint, and another program is reading slot %q (pid %d)",
			name, slot.ActivePID)
	}
	if first.Mode == source.StartSnapshot && !first.Intended {
		return snapshotNeedsNewSlot(name)
	}
	return nil
}

// snapshotNeedsNewSlot rejects StartSnapshot with a slot that is older than the first start.
func snapshotNeedsNewSlot(name string) error {
	return fault.Config(fault.CodeStartChoice,
		advice.CheckNames+
			fmt.Sprintf("and this is the first start, nothing was published from the slot; drop it: %s; then start again; or set OUTBOXD_START=now to resume from its position and skip the earlier rows",
				advice.DropSlotSQL(name)), nil,
		"OUTBOXD_START=snapshot must create slot %q to read the rows as of that moment, but the slot already exists",
		name)
}

// rejectSlotWithoutCheckpoint prevents exactly-once delivery from resuming a slot whose checkpoint is missing.
func rejectSlotWithoutCheckpoint(name string, slot *catalog.Slot, first source.First) error {
	switch {
	case !first.ExactlyOnce:
		return nil
	case first.Intended: // the slot is taken to be from the interrupted first start, which has delivered nothing
		return nil
	case first.Mode == source.StartNow: // the operator has asked to start without a checkpoint
		return nil
	}
	return fault.Position(fault.CodePositionLost,
		advice.CheckNames+"restore the checkpoint, or "+advice.Recover+
			". `outboxd checkpoint set --to slot` loses nothing either, but duplicates the events already delivered after the slot's position", nil,
		"delivery is exactly-once, and slot %q exists without a checkpoint: it is unknown which events after its position %s were delivered",
		name, slot.Confirmed)
}
