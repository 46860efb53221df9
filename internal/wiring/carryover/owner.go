package carryover

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// CheckOwner returns a fault if a stored position belongs to another connector that has the same name and server. Any
// other error is temporary.
func (s Search) CheckOwner(ctx context.Context, stored source.Position) error {
	if stored.Unfinished() != nil {
		stored = positionInUnfinished(stored)
	}
	if stored == "" {
		return nil
	}

	db, err := s.source()
	if err != nil {
		return err
	}
	err = db.VerifyOwner(ctx, stored)
	if f := fault.As(err); f != nil && f.Code != fault.CodeForeign {
		return nil // a missing table or privilege, which the caller reports if it matters
	}
	return err
}

// positionInUnfinished returns the log position within the state that an unfinished command has stored in its place, or
// "" if it has none. A recovery keeps its new position in the field "start", and its old one in "lost". A teardown and
// a cutover use "from".
func positionInUnfinished(state source.Position) source.Position {
	return source.Position(cmp.Or(field(state, "start"), field(state, "lost"), field(state, "from")))
}

// CheckStoredOwner is CheckOwner for a command that is about to write to the configured store.
//
// It loads without a lease on purpose. A store's first call under a lease revokes the unfinished writes of everyone
// else (see checkpoint.Lease). If the checkpoint belongs to another connector, that would make its save fail.
func (s Search) CheckStoredOwner(ctx context.Context) error {
	store := s.Parts.NewStore(zap.NewNop())
	defer store.Close() //nolint:errcheck // it was only read
	saved, err := command.LoadCheckpoint(ctx, store, s.Parts.Config)
	switch {
	case fault.Is(err, fault.CodeNotReached): // the store did not answer
		return err
	case err != nil:
		return nil // the command decides about a missing or damaged checkpoint
	}
	return command.DatabaseError(s.CheckOwner(ctx, saved.Position))
}

// CheckInstance returns a fault if this instance and another one with its name are different connectors: the stored
// checkpoint is for other tables, or the active instance saves its checkpoint elsewhere. It needs no lease.
// Any other error means that it cannot tell.
func (s Search) CheckInstance(ctx context.Context) error {
	p := s.Parts
	store := p.NewStore(zap.NewNop())
	defer store.Close() //nolint:errcheck // it was only read
	saved, err := command.LoadCommitted(ctx, store)
	if errors.Is(err, checkpoint.ErrNone) {
		if activity, err := s.activity(ctx); err != nil || activity != database.Reading {
			return err
		}
		// An instance saves a checkpoint before it reads the log. One is reading, so if a load finds nothing even now,
		// that instance uses another store.
		saved, err = command.LoadCommitted(ctx, store)
	}
	switch {
	case errors.Is(err, checkpoint.ErrNone):
		// CheckMoved searches for that store. If it succeeds, its fault is the more helpful one.
		if moved := s.CheckMoved(ctx); fault.As(moved) != nil {
			return moved
		}
		return savedElsewhere(p)
	case holdsNothing(saved, err): // there is no position whose owner could be checked
		return nil
	case err != nil:
		return err
	}
	return s.CheckOwner(ctx, saved.Position)
}

func savedElsewhere(p *wiring.Parts) error {
	return fault.New(fault.CodeForeign, fault.ExitPosition, nil,
		fmt.Sprintf("an instance of connector %q is active, but its checkpoint is not in %s", p.Name, p.Checkpoint),
		fault.Detail("It uses another Kafka cluster or another store."), nothingChanged,
		fault.Do("For a second connector, set another OUTBOXD_NAME."),
		fault.Do("For a standby, use the active instance's OUTBOXD_KAFKA_BROKERS and OUTBOXD_CHECKPOINT, and restart."))
}

// activity returns what the server shows of the connector. A fault of the server counts as no activity.
func (s Search) activity(ctx context.Context) (database.Activity, error) {
	db, err := s.source()
	if err != nil {
		return database.NoActivity, err
	}
	activity, err := db.Activity(ctx)
	if fault.As(err) != nil {
		return database.NoActivity, nil //nolint:nilerr // the start reports a refused login or a missing privilege
	}
	return activity, err
}
