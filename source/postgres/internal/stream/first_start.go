package stream

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/leftout"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
)

// Begin makes a first start. That usually creates the slot, and the position at which the slot starts becomes the first
// checkpoint.
//
// The slot delivers only the rows that are committed afterwards. A snapshot publishes those that the tables have
// already, or they are left out. Left-out rows are reported through TakeStarts, so that they are never taken for
// delivered.
func (s *Streamer) Begin(ctx context.Context, first database.First) (source.Position, error) {
	c, err := s.Dialer.BorrowBoth(ctx)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if err := s.Inspector.RequireStandbyPrivilege(ctx, c.DB); err != nil {
		return "", err
	}
	slot, err := s.Inspector.InspectFirstStart(ctx, c.DB, first, c.Repl.Identity.Database)
	if err != nil {
		return "", err
	}

	p := s.Provision.On(c.DB)
	if slot != nil {
		if !s.replacesSlot(slot, first) {
			return s.beginWithExistingSlot(ctx, c.DB, c.Repl.Identity, slot, first)
		}
		if err := p.DropSlot(ctx, c.Repl); err != nil {
			return "", err
		}
	}

	plan, err := s.Snapshots.PlanFirstStart(ctx, c.DB, s.Tables.All(), first)
	if err != nil {
		return "", err
	}
	pos, err := p.FirstPosition(ctx, c.Repl.Identity) // still without an LSN
	if err != nil {
		return "", err
	}
	var starts []database.TableStart
	err = p.CreateSlot(ctx, c.Repl, func(created replconn.CreatedSlot) (err error) {
		// If this function fails, CreateSlot drops the slot again. If that fails too, the next attempt recognizes the
		// slot by this LSN; see replacesSlot.
		s.abandonedSlotStart = created.Start
		if err := s.AwaitSlotStart(ctx, created); err != nil {
			return err
		}
		pos.LSN = created.Start
		pos.Snapshot, starts, err = plan.Apply(ctx, *s.Dialer, c.DB, created)
		return err
	})
	if err != nil {
		return "", err
	}

	s.created = firstStart{pos: pos, starts: starts}
	s.abandonedSlotStart = 0
	s.starts.Add(starts...)
	return pos.Encode(), nil
}

// firstStart is the result of a Begin that created the slot.
type firstStart struct {
	pos    position.Position
	starts []database.TableStart
}

// replacesSlot reports whether a first start drops the existing slot and creates a new one. It does so with StartNow if
// a failed attempt of this process has left the slot behind. Only at a slot's creation can the tables be read as they
// were at its start, which shows exactly which rows are left out. Nothing has read from the old slot.
func (s *Streamer) replacesSlot(slot *catalog.Slot, first database.First) bool {
	abandoned := slot.Confirmed != 0 && slot.Confirmed == s.abandonedSlotStart
	return abandoned && first.Intended && first.Mode == source.StartNow
}

// beginWithExistingSlot returns a first position at the slot's confirmed LSN. That skips nothing, because outboxd
// confirms only positions that it has saved. A slot without a checkpoint has three causes:
//
//   - An earlier first start was interrupted. It had saved its intent, so first.Intended is set.
//   - The slot was created by hand.
//   - The checkpoint was lost. Events after the slot's position may then have been delivered already.
//
// The last two look alike, so adopting the slot may repeat events. RequireAdoptable refuses that if the settings do not
// allow it.
func (s *Streamer) beginWithExistingSlot(
	ctx context.Context,
	db *catalog.Conn,
	id replconn.Identity,
	slot *catalog.Slot,
	first database.First,
) (source.Position, error) {
	p := s.Provision.On(db)
	if slot.Confirmed == 0 && !slot.Invalidated {
		if err := p.EndStaleWalsender(ctx, slot); err != nil {
			return "", err
		}
		return "", fmt.Errorf("slot %q is still being created by a previous session: waiting for it to end", db.Slot)
	}
	first, err := prereq.ResumeIfRead(ctx, db, first)
	if err != nil {
		return "", err
	}
	if err := prereq.RequireAdoptable(db.Slot, slot, first); err != nil {
		return "", err
	}

	// If this process has created the slot and then failed to save the position, it still has that position.
	if first.Intended && !slot.Invalidated && s.created.pos.LSN == slot.Confirmed {
		s.starts.Add(s.created.starts...)
		return s.created.pos.Encode(), nil
	}

	if err := p.RejectSlotWithoutPublication(ctx, slot); err != nil {
		return "", err
	}
	pos, err := p.FirstPosition(ctx, id)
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
	if s.Inspector.ExaminesRowsWithSlot(first) {
		if err := pgsnapshot.RequireEmpty(ctx, db, s.Tables.All()); err != nil {
			return "", err
		}
	}
	// Report to the engine that each table has started, and whether it may have earlier rows.
	starts, err := leftout.AdoptedStarts(ctx, db, s.Tables.All())
	if err != nil {
		return "", err
	}
	s.starts.Add(starts...)
	level := zap.WarnLevel // the checkpoint may have been lost
	if first.Intended {
		level = zap.InfoLevel // an interrupted first start has left the slot
	}
	s.Log.Log(level, "no checkpoint: resuming from the slot's confirmed position", zap.String("slot", db.Slot),
		zap.Stringer("lsn", pos.LSN))
	return pos.Encode(), nil
}

// resumeFirstSnapshot begins the snapshot of a first start that was interrupted after it had created the slot.
//
// The view of the slot's creation is gone, so this is like resuming a snapshot before its first row. Two newer views
// take its place. This function uses one only to plan the snapshot. Open then takes another, and skips its late rows.
// Keeping the slot loses nothing, even if it was not created by that first start.
func (s *Streamer) resumeFirstSnapshot(ctx context.Context, db *catalog.Conn, pos position.Position, first database.First) (source.Position, error) {
	plan, err := s.Snapshots.PlanFirstStart(ctx, db, s.Tables.All(), first)
	if err != nil {
		return "", err
	}
	var starts []database.TableStart
	pos.Snapshot, starts, err = plan.Apply(ctx, *s.Dialer, db, replconn.CreatedSlot{Start: pos.LSN})
	if err != nil {
		return "", err
	}
	// The view that Apply has opened is newer than the slot, so Open must not read it as if it were the slot's.
	defer s.Snapshots.CloseView()
	if pos.Snapshot != nil {
		if err := s.Provision.On(db).FreeSlotAfterScan(ctx); err != nil { // an earlier attempt may have scanned
			return "", err
		}
		pos.Snapshot, err = s.Snapshots.WithoutLateRows(ctx, *s.Dialer, db, pos)
		if err != nil {
			return "", err
		}
	}
	s.starts.Add(starts...)
	s.Log.Info("continuing an interrupted first start", zap.String("slot", db.Slot), zap.Stringer("lsn", pos.LSN))
	return pos.Encode(), nil
}
