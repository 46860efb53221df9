package app

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/ops/check"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// carryoverCheck verifies that the connector's state, such as its checkpoint, carries over to this start. After a
// setting has changed, the connector might miss its own state and start afresh, or use the state of another connector.
// The check refuses both.
//
// It then examines the tables that this start would publish for the first time.
type carryoverCheck struct {
	parts      *wiring.Parts
	source     database.Database // the engine's, which is idle while verifyCheckpoint runs
	firstStart *check.FirstStart
	log        *zap.Logger

	searched bool            // the search for state under other settings has passed
	owned    source.Position // the last position that was found to be this connector's

	// conflict is the last fault that verifyInstance returned. Say that the active instance A saves its checkpoint in
	// another store than this instance, B. B is refused, and keeps running. When A stops, B gets the lease and finds no
	// checkpoint. B must then repeat the refusal instead of making a first start.
	conflict error
}

// verifyCheckpoint implements pipeline.Config.VerifyCheckpoint.
func (s *carryoverCheck) verifyCheckpoint(ctx context.Context, saved checkpoint.Checkpoint, found bool) error {
	if !found && s.conflict != nil {
		return s.conflict
	}
	if err := s.check(ctx, saved, found); err != nil {
		return err
	}
	s.owned = saved.Position
	return nil
}

// check runs the full search until that has passed once. Afterwards it only verifies that each new position belongs to
// this connector.
//
// A search that this instance has made as a standby does not count. Since then, the active instance may have saved in
// another store, or parked events in another topic.
func (s *carryoverCheck) check(ctx context.Context, saved checkpoint.Checkpoint, found bool) error {
	search := carryover.Search{Parts: s.parts, DB: s.source}
	if s.searched {
		if saved.Position == s.owned {
			return nil
		}
		return search.CheckOwner(ctx, saved.Position)
	}

	if err := search.Check(ctx, saved, carryover.WarnIn(s.log)); err != nil {
		return err
	}
	if err := s.firstStart.Check(ctx, s.source, saved, found, s.log); err != nil {
		return err
	}
	s.searched = true
	return nil
}

// instanceCheckTimeout is shorter than the time for which the server keeps a standby's idle session.
const instanceCheckTimeout = 10 * time.Second

// verifyInstance implements pipeline.Config.VerifyInstance.
func (s *carryoverCheck) verifyInstance(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, instanceCheckTimeout)
	defer cancel()
	err := carryover.Search{Parts: s.parts}.CheckInstance(ctx)
	switch {
	case fault.As(err) != nil:
		s.conflict = err
		return err
	case err != nil:
		// The check was inconclusive, perhaps because the brokers are down. That must not stop a standby, which does
		// not need them yet. verifyCheckpoint checks the owner before this instance publishes.
		s.log.Debug("cannot compare the settings with the checkpoint", zap.Error(err))
	}
	return nil
}
