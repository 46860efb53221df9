package ops

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/carryover"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/source"
)

// This file implements `outboxd checkpoint show`, `set` and `delete`, and skipping an event while no instance runs.
// A change that may leave rows unpublished is recorded in the ledger, the checkpoint's list of such rows (see package
// evidence), so that they are never taken for delivered.

// ShowCheckpoint returns the stored checkpoint, if there is one.
func ShowCheckpoint(
	ctx context.Context,
	c *config.Config,
	log *zap.Logger,
) (saved checkpoint.Checkpoint, found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	s := components.NewStore(c, log)
	defer func() { err = errors.Join(err, s.Close()) }()
	saved, err = command.LoadCheckpoint(ctx, s, c)
	if errors.Is(err, checkpoint.ErrNone) {
		return saved, false, nil
	}
	return saved, err == nil, err
}

// SetCheckpoint stores the position given by text, after the source has validated it. It also replaces an
// unfinished recovery or teardown. The new position may skip any existing row, so the ledger records a gap, which
// puts all those rows in doubt.
func (e Editor) SetCheckpoint(ctx context.Context, text string) (checkpoint.Checkpoint, error) {
	return e.setPosition(ctx, text, func(tables []string) evidence.Fact {
		return evidence.Gap{Reason: strings.TrimSuffix("checkpoint set: "+e.Reason, ": "), Tables: tables}
	})
}

// TakeOver is SetCheckpoint for a position up to which another program has published. Whether that program
// delivered the existing rows is unknown, but every later row can be proven delivered.
func (e Editor) TakeOver(ctx context.Context, text string) (checkpoint.Checkpoint, error) {
	return e.setPosition(ctx, text, func(tables []string) evidence.Fact { return evidence.TakenOver{Tables: tables} })
}

// setPosition stores the position given by text, where "current" stands for the stored one. If the change may skip
// rows, it also records that in the ledger, with the entry that fact returns.
func (e Editor) setPosition(ctx context.Context, text string, fact factFunc) (saved checkpoint.Checkpoint, err error) {
	c := e.Config
	e.mappings = &components.Mappings{} // collects each table's id column and row filter, for recordInLedger
	err = e.WithStore(ctx, func(ctx context.Context, db components.Database, s components.Store) error {
		current, err := command.InspectStore(ctx, s, c)
		if err != nil {
			return err
		}
		stored := current.Checkpoint.Position
		if err := stored.Unfinished(); err != nil {
			// An unfinished recovery, teardown or cutover has no current position, but another can replace it.
			if text == "current" {
				return err
			}
			stored = ""
		}
		pos, err := db.Locate(ctx, text, stored)
		if err != nil {
			return err
		}

		// Done and Refused are not copied, because they describe the transaction after the old position.
		saved = checkpoint.Checkpoint{
			Name:     c.Name,
			Position: pos,
			Paused:   current.Checkpoint.Paused,
			Parked:   current.Checkpoint.Parked,
			Skipped:  current.Checkpoint.Skipped,
			Ledger:   current.Checkpoint.Ledger,
			Tally:    current.Checkpoint.Tally,
		}
		// On MySQL, "current" only converts the position to another format, which skips nothing. On Postgres it also
		// accepts changes of the publication, which may have hidden rows.
		onlyConverted := c.Source.MySQL() && text == "current"
		if onlyConverted {
			if err := requireWholeTransaction(current.Checkpoint); err != nil {
				return err
			}
		} else if mayHaveSkippedRows(ctx, db, stored, pos) {
			e.recordInLedger(ctx, db, s, &saved, fact)
		}

		saved.SavedAt = time.Now().UTC()
		if err := s.Save(ctx, saved); err != nil {
			return fmt.Errorf("save the position: %w", err)
		}
		after := command.StoreContents{Checkpoint: saved, Saved: true}
		object := c.Name + " in " + c.Checkpoint.String()
		command.Audit(e.Log, "checkpoint set", object, current.String(), after.String(), e.Reason)
		return nil
	})
	return saved, err
}

// mayHaveSkippedRows reports whether moving from one position to another may leave rows unpublished. Even if the two
// are equal, rows may be missing if validation rejects that position, as it would at a start.
func mayHaveSkippedRows(ctx context.Context, db components.Database, from, to source.Position) bool {
	if to != from {
		return true
	}
	rejection := db.Judge(ctx, from)
	return rejection != nil
}

// requireWholeTransaction fails if a checkpoint refers to rows of the transaction that follows its position. They are
// identified in the position's format, so a conversion would forget them.
func requireWholeTransaction(c checkpoint.Checkpoint) error {
	partlyDelivered := c.Done != (checkpoint.Done{})
	if !partlyDelivered && c.Refused == nil {
		return nil
	}
	const fix = "Nothing was changed. " +
		"Start outboxd, let it catch up, stop it, and run `outboxd checkpoint set --to current`."
	return fault.Config(fault.CodeWrongState, fix, nil, "publishing stopped inside a transaction")
}

// DeleteCheckpoint deletes the checkpoint, even a corrupt one. If events are parked, it fails unless discardParked is
// set.
func (e Editor) DeleteCheckpoint(ctx context.Context, discardParked bool) error {
	c := e.Config
	return e.WithStore(ctx, func(ctx context.Context, _ components.Database, s components.Store) error {
		current, err := command.InspectStore(ctx, s, c)
		if err != nil {
			return err
		}
		if n := len(current.Checkpoint.Parked); n > 0 && !discardParked {
			return parkedEntriesError(c, n)
		}
		if err := s.Delete(ctx); err != nil {
			return err
		}
		object := c.Name + " in " + c.Checkpoint.String()
		command.Audit(e.Log, "checkpoint delete", object, current.String(), "none", e.Reason)
		if discardParked || (current.Saved && current.Damage == "") { // otherwise unknown events may be parked
			carryover.NoteDeletion(ctx, c, e.Log)
		}
		return nil
	})
}

// parkedEntriesError explains why a checkpoint with n parked entries is not deleted.
func parkedEntriesError(c *config.Config, n int) error {
	keep := "`outboxd checkpoint set --to slot` while the slot still exists"
	if c.Source.MySQL() {
		keep = "`outboxd checkpoint set --to POSITION`"
	}
	return fault.Config(fault.CodeConfig,
		"Nothing was deleted. To move the position and keep the entries, run "+keep+". "+
			"To start over, release or drop them first (`outboxd parked list`). "+
			"`outboxd checkpoint delete --parked` discards them; their events stay in the dead-letter topic.",
		nil, "%d entries are parked; if the checkpoint is deleted, their events will never be published", n)
}

// SkipEvent skips what publishing has stopped at, which the checkpoint has in Refused. There are two cases:
//
//   - A rejected event is only flagged. The next start skips it when it reads it again.
//   - An entry of the log that cannot be read is passed at once: the position moves to its end. Its rows are unknown,
//     so the ledger records a gap.
func (e Editor) SkipEvent(ctx context.Context, id string) (skipped checkpoint.Refused, err error) {
	c := e.Config
	e.mappings = &components.Mappings{} // collects each table's id column and row filter, for recordInLedger
	err = e.WithStore(ctx, func(ctx context.Context, db components.Database, s components.Store) error {
		saved, err := command.LoadCheckpoint(ctx, s, c)
		switch {
		case errors.Is(err, checkpoint.ErrNone), err == nil && saved.Refused == nil:
			const fix = "Start the connector. If it rejects an event, its last log line names that event."
			return fault.Config(fault.CodeConfig, fix, nil, "connector %q did not stop at a rejected event", c.Name)
		case err != nil:
			return err
		case !cmdline.SameEvent(saved.Refused.ID, id):
			return fault.Config(fault.CodeConfig, "Pass the id that `outboxd checkpoint show` prints.", nil,
				"publishing stopped at event %q, not at %.64q", cmdline.EventID(saved.Refused.ID), id)
		}

		skipped = *saved.Refused
		skipped.Skip = true
		skipped.Why = e.Reason
		saved.Refused = &skipped
		saved.SavedAt = time.Now().UTC()
		if isUnreadableLogEntry(&skipped) {
			saved.Position = skipped.Behind // the position after the entry
			saved.Done = checkpoint.Done{}
			saved.Refused = nil
			e.recordInLedger(ctx, db, s, &saved, func([]string) evidence.Fact {
				return evidence.SkippedLogEntry{Entry: &skipped, Why: e.Reason}
			})
		}

		if err := s.Save(ctx, saved); err != nil {
			return fmt.Errorf("save the checkpoint: %w", err)
		}
		object := fmt.Sprintf("event %q of %s in %s", id, skipped.Table, c.Name)
		command.Audit(e.Log, "skip", object, "refused: "+skipped.Reason, "skip", e.Reason)
		return nil
	})
	return skipped, err
}
