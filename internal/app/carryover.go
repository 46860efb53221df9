package app

import (
	"context"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/carryover"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/source"
)

// carryoverCheck verifies that the connector's state, such as its checkpoint, carries over to this start. After a
// setting has changed, the connector might miss its own state and start afresh, or use the state of another connector.
// The check refuses both.
//
// Before a first start, it also logs the unused columns, and whether keys keep the partitions that an earlier producer
// gave them.
type carryoverCheck struct {
	config *config.Config
	source source.Sampler
	log    *zap.Logger

	searched bool // the search for state under other settings has passed

	// owned is the last position that was found to be this connector's, or nil. A standby's inspections set it too.
	owned atomic.Pointer[source.Position]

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
	if s.searched {
		return s.verifyOwner(ctx, saved.Position)
	}

	// The search needs the lease, even if this instance made it as a standby. Until then, the active instance could
	// save in another store, or park events in another topic.
	search := carryover.Check
	if s.isOwned(saved.Position) {
		search = carryover.CheckElsewhere
	}
	if err := search(ctx, s.config, saved, carryover.WarnIn(s.log)); err != nil {
		return err
	}
	s.searched = true
	s.owned.Store(&saved.Position)

	if !saved.Intent() { // the rest is for a first start
		return nil
	}
	ops.LogUnusedColumns(ctx, s.config, s.log)
	if s.config.Sink == "kafka" {
		ops.LogExistingRecords(ctx, s.config, s.source, s.log.Named("kafka"))
	}
	return nil
}

// verifyOwner returns a fault if a position belongs to another connector. It may be called from any goroutine.
func (s *carryoverCheck) verifyOwner(ctx context.Context, at source.Position) error {
	if s.isOwned(at) {
		return nil
	}
	if err := carryover.CheckOwner(ctx, s.config, at); err != nil {
		return err
	}
	s.owned.Store(&at)
	return nil
}

// isOwned reports whether a position is known to be this connector's.
func (s *carryoverCheck) isOwned(at source.Position) bool {
	owned := s.owned.Load()
	return at != "" && owned != nil && *owned == at
}

// instanceCheckTimeout is shorter than the time for which the server keeps a standby's idle session.
const instanceCheckTimeout = 10 * time.Second

// verifyInstance implements pipeline.Config.VerifyInstance.
func (s *carryoverCheck) verifyInstance(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, instanceCheckTimeout)
	defer cancel()
	err := carryover.CheckInstance(ctx, s.config)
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
