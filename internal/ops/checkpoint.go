package ops

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Editor changes a connector's checkpoint. Its methods take the lease, so they fail if an instance is active.
//
// A change that may leave rows unpublished is recorded in the ledger, so that they are never taken for delivered.
type Editor struct {
	Parts  *wiring.Parts
	Reason string // for the audit log
	Log    *zap.Logger

	db       database.Database // nil means the configured source
	mappings *routing.Mappings // collects each table's id column and row filter for recordInLedger; may be nil
}

// WithStore calls do with the connector's source and store, while holding the lease. The store's saves are fenced by
// that lease. It fails if the store has the checkpoint of another connector on the same server.
func (e Editor) WithStore(ctx context.Context, do func(context.Context, database.Database, checkpoint.Store) error) error {
	return e.withLease(ctx, func(ctx context.Context, db database.Database, lease database.Lease) (err error) {
		store := e.Parts.NewStore(e.Log).Under(lease)
		defer func() { err = errors.Join(err, store.Close()) }()
		return do(ctx, db, store)
	})
}

// withLease is WithStore for a caller that opens its stores itself. That caller must fence each one with Store.Under.
func (e Editor) withLease(ctx context.Context, do func(context.Context, database.Database, database.Lease) error) (err error) {
	e.Parts.RecallColumns(ctx)
	db := e.db
	if db == nil {
		db, err = e.Parts.NewDatabase(e.mappings.Collector(e.Parts.Config), e.Log)
		if err != nil {
			return err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, command.TimeoutFor(e.Parts.Config))
	defer cancel()
	lease, err := command.AcquireLease(ctx, db, 0) // fail at once if an instance holds it
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, command.ReleaseLease(ctx, lease)) }()

	if err := (carryover.Search{Parts: e.Parts}).CheckStoredOwner(ctx); err != nil {
		return err
	}
	return do(ctx, db, lease)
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
	p := e.Parts
	e.mappings = &routing.Mappings{}
	err = e.WithStore(ctx, func(ctx context.Context, db database.Database, s checkpoint.Store) error {
		current, err := command.InspectStore(ctx, s, p.Config)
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
			Name:     p.Name,
			Position: pos,
			Paused:   current.Checkpoint.Paused,
			Parked:   current.Checkpoint.Parked,
			Skipped:  current.Checkpoint.Skipped,
			Ledger:   current.Checkpoint.Ledger,
			Tally:    current.Checkpoint.Tally,
			Offsets:  current.Checkpoint.Offsets,
			Columns:  current.Checkpoint.Columns,
		}
		// On MySQL, "current" only converts the position to another format, which skips nothing. On Postgres it also
		// accepts changes of the publication, which may have hidden rows.
		if p.Source.MySQL() && text == "current" {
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
		object := p.Name + " in " + p.Checkpoint.String()
		command.Audit(e.Log, "checkpoint set", object, current.String(), after.String(), e.Reason)
		return nil
	})
	return saved, err
}

// mayHaveSkippedRows reports whether moving from one position to another may leave rows unpublished. Even if the two
// are equal, rows may be missing if validation rejects that position, as it would at a start.
func mayHaveSkippedRows(ctx context.Context, db database.Database, from, to source.Position) bool {
	return to != from || db.ValidatePosition(ctx, from) != nil
}

// requireWholeTransaction fails if a checkpoint refers to rows of the transaction that follows its position. They are
// identified in the position's format, so a conversion would forget them.
func requireWholeTransaction(c checkpoint.Checkpoint) error {
	if c.Done == (checkpoint.Done{}) && c.Refused == nil {
		return nil
	}
	return fault.New(fault.CodeWrongState, fault.ExitConfig, nil, "publishing stopped inside a transaction",
		fault.Risk("Nothing was changed."),
		fault.Run("Start outboxd, let it catch up, stop it, and run:", "outboxd checkpoint set --to current"))
}

// DeleteCheckpoint deletes the checkpoint, even a corrupt one. If events are parked, it fails unless discardParked is
// set.
func (e Editor) DeleteCheckpoint(ctx context.Context, discardParked bool) error {
	p := e.Parts
	return e.WithStore(ctx, func(ctx context.Context, _ database.Database, s checkpoint.Store) error {
		current, err := command.InspectStore(ctx, s, p.Config)
		if err != nil {
			return err
		}
		if n := len(current.Checkpoint.Parked); n > 0 && !discardParked {
			return parkedEntriesError(p.Config, n)
		}
		if err := s.Delete(ctx); err != nil {
			return err
		}
		object := p.Name + " in " + p.Checkpoint.String()
		command.Audit(e.Log, "checkpoint delete", object, current.String(), "none", e.Reason)
		if discardParked || (current.Saved && current.Damage == "") { // otherwise unknown events may be parked
			carryover.Search{Parts: p}.NoteDeletion(ctx, e.Log)
		}
		return nil
	})
}

func parkedEntriesError(c *config.Config, n int) error {
	keep := fault.Run("To move the position and keep the entries, run this command while the slot still exists:", "outboxd checkpoint set --to slot")
	if c.Source.MySQL() {
		keep = fault.Do("To move the position and keep the entries, use `outboxd checkpoint set --to POSITION`.")
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil, fmt.Sprintf("%d entries are parked", n),
		fault.Detail("If the checkpoint is deleted, their events will never be published."),
		fault.Risk("Nothing was deleted."),
		keep,
		fault.Do("To start over, release or drop them first (`outboxd parked list`)."),
		fault.Run("This command discards them; their events stay in the dead-letter topic:", "outboxd checkpoint delete --parked"))
}

// CopyCheckpoint copies the checkpoint and its notes to the store in to.Checkpoint, and leaves the originals. A
// different checkpoint in the target is overwritten only if replace is set. copied is false if the target already has
// this checkpoint.
func (e Editor) CopyCheckpoint(ctx context.Context, to *wiring.Parts, replace bool) (saved checkpoint.Checkpoint, copied bool, err error) {
	from := e.Parts
	if from.Checkpoint.String() == to.Checkpoint.String() {
		return saved, false, fault.Config(fault.CodeConfig, "Pass a different store to --to or --from.", nil,
			"%s is already the store to copy from", to.Checkpoint)
	}

	err = e.withLease(ctx, func(ctx context.Context, _ database.Database, lease database.Lease) (err error) {
		origin := from.NewStore(e.Log).Under(lease)
		defer func() { err = errors.Join(err, origin.Close()) }()
		saved, err = command.LoadCheckpoint(ctx, origin, from.Config)
		if errors.Is(err, checkpoint.ErrNone) {
			const fix = "Set OUTBOXD_CHECKPOINT or --from to the store that holds the checkpoint."
			return fault.Config(fault.CodeConfig, fix, nil, "there is no checkpoint in %s", from.Checkpoint)
		}
		if err != nil {
			return err
		}

		target := to.NewStore(e.Log).Under(lease)
		defer func() { err = errors.Join(err, target.Close()) }()
		purgeNote, err := origin.LoadPurgeNote(ctx)
		if err != nil {
			return err
		}
		copied, err = e.copyTo(ctx, target, to, saved, replace)
		if err != nil {
			return err
		}

		// Copy the notes even if the target had the checkpoint already, because an earlier run may have ended here.
		if err := copyNote(ctx, origin.LoadLossNote, target.SaveLossNote); err != nil {
			return err
		}
		if err := copyNote(ctx, origin.LoadAttachNote, target.SaveAttachNote); err != nil {
			return err
		}
		if purgeNote.At.IsZero() { // there is no such note
			return nil
		}
		return target.SavePurgeNote(ctx, purgeNote)
	})
	return saved, copied, err
}

func copyNote(ctx context.Context, load func(context.Context) (string, error), save func(context.Context, string) error) error {
	text, err := load(ctx)
	if err != nil || text == "" {
		return err
	}
	return save(ctx, text)
}

// copyTo saves original in target, which is the store in to.Checkpoint.
func (e Editor) copyTo(
	ctx context.Context,
	target checkpoint.Store,
	to *wiring.Parts,
	original checkpoint.Checkpoint,
	replace bool,
) (copied bool, _ error) {
	// The target may hold the checkpoint of a different connector with the same name.
	if err := (carryover.Search{Parts: to}).CheckStoredOwner(ctx); err != nil {
		return false, err
	}
	current, err := command.InspectStore(ctx, target, to.Config)
	if err != nil {
		return false, err
	}
	existing := current.Checkpoint
	if current.Saved && existing.Equal(original) && existing.Ledger == original.Ledger {
		return false, nil
	}

	// Overwriting needs confirmation only if it may discard another position.
	damaged := current.Damage != ""
	hasOtherPosition := existing.Position != "" && existing.Position != original.Position
	if (damaged || hasOtherPosition) && !replace {
		return false, fault.New(fault.CodeConfig, fault.ExitConfig, nil, fmt.Sprintf("%s already holds a different checkpoint", to.Checkpoint),
			fault.Detail("Its position is %s.", current),
			fault.Risk("Nothing was copied."),
			fault.Do("Check which checkpoint is correct. To overwrite the target, pass --yes."))
	}

	if damaged {
		if err := target.Delete(ctx); err != nil {
			return false, err
		}
	}
	if err := target.Save(ctx, original); err != nil {
		return false, err
	}
	object := fmt.Sprintf("%s from %s to %s", e.Parts.Name, e.Parts.Checkpoint, to.Checkpoint)
	after := command.StoreContents{Checkpoint: original, Saved: true}
	command.Audit(e.Log, "checkpoint copy", object, current.String(), after.String(), e.Reason)
	return true, nil
}

// currentRowsTimeout leaves most of command.Timeout for the rest of a command.
const currentRowsTimeout = 12 * time.Second

// factFunc returns what a command has done to the given tables, for the ledger.
type factFunc func(tables []string) evidence.Fact

// recordInLedger adds a fact to the ledger in c. The caller must save c; s only says how large the ledger may be.
//
// Suppose that the fact is that a part of the log was skipped. Nobody knows which rows that part had, so at first no
// row can be proven delivered, not even a future one. recordInLedger therefore also reads the tables and seals the
// ledger's entry, that is, limits it to the rows that exist now. If the tables cannot be read, fact is called without
// tables, and the entry covers every row until the connector starts and seals it.
func (e Editor) recordInLedger(
	ctx context.Context,
	db database.Positions,
	s checkpoint.Store,
	c *checkpoint.Checkpoint,
	fact factFunc,
) {
	state, err := evidence.Load(*c)
	if err != nil {
		e.Log.Warn("discarding the checkpoint's ledger, which a later version may have saved; existing rows can no longer be proven delivered", zap.Error(err))
	}
	if c.Ledger == "" || err != nil {
		state.Apply(evidence.Replaced{At: time.Now()})
	}
	current := e.currentRows(ctx, db)
	state.Apply(
		fact(slices.Sorted(maps.Keys(current))),
		// Remapped records each table's id column and row filter, and notices if they have changed.
		evidence.Remapped{Tables: e.mappings.Current(), AnyParked: len(c.Parked) > 0},
		evidence.Sealed(current),
	)
	state.SaveTo(c, s)
}

// currentRows returns the rows of each table, or nil if they cannot be read in time.
func (e Editor) currentRows(ctx context.Context, db database.Positions) map[string]source.RowSet {
	ctx, cancel := context.WithTimeout(ctx, currentRowsTimeout)
	defer cancel()
	current, err := db.CurrentRows(ctx)
	if err != nil {
		e.Log.Warn("cannot read the tables' current rows; no row counts as delivered until the connector has started and read them", zap.Error(err))
		return nil
	}
	return current
}

// ShowCheckpoint returns the stored checkpoint, if there is one.
func ShowCheckpoint(ctx context.Context, p *wiring.Parts, log *zap.Logger) (saved checkpoint.Checkpoint, found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	s := p.NewStore(log)
	defer func() { err = errors.Join(err, s.Close()) }()
	saved, err = command.LoadCheckpoint(ctx, s, p.Config)
	if errors.Is(err, checkpoint.ErrNone) {
		return saved, false, nil
	}
	return saved, err == nil, err
}
