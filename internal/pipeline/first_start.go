package pipeline

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// firstStart obtains and saves the initial position of a connector that has none:
//
//  1. It saves the intent.
//  2. The source creates what it needs on the server, such as a replication slot, and returns a position.
//  3. It saves that position.
//
// After a crash between 2 and 3, the intent shows that the slot is this connector's unfinished work, and not that of
// one whose checkpoint was lost (I6). intentSaved means that an earlier attempt has done step 1.
func (s *supervisor) firstStart(ctx context.Context, intentSaved bool) error {
	cfg := s.cfg
	if s.expectFirstStart { // publishing had stopped for an operator, whose repair was to delete the checkpoint
		s.checkpoints.reset()
	}
	// If this process still remembers a position, the checkpoint has vanished unexpectedly.
	if s.checkpoints.settled.pos != "" {
		return fault.New(fault.CodePositionLost, fault.ExitPosition, nil,
			fmt.Sprintf("the checkpoint of %q was deleted while this instance was running", cfg.Name),
			fault.Do("Find out who deleted the checkpoint."),
			fault.Run("This command publishes the rows that Kafka lacks:", "outboxd recover"),
			fault.Do("A plain restart begins as OUTBOXD_START says."))
	}

	mode := cfg.Start.FirstMode(intentSaved)
	// StartResume requires a checkpoint, so Begin will create nothing and needs no intent.
	savesIntent := mode != source.StartResume && !intentSaved
	if savesIntent {
		if err := s.saveIntent(ctx); err != nil {
			return err
		}
	}

	beginCtx := ctx
	if cfg.StartTimeout > 0 && !s.startupComplete {
		var cancel context.CancelFunc
		beginCtx, cancel = context.WithDeadline(ctx, s.startedAt.Add(cfg.StartTimeout))
		defer cancel()
	}
	s.checkpoints.recorder.Reset() // forgets what an unfinished attempt has recorded about the tables' rows
	s.costlyAttempt = true
	done := s.status.waitFor(waitFirstStart)
	pos, err := cfg.Source.Begin(beginCtx, database.First{
		Mode:        mode,
		Intended:    intentSaved,
		ExactlyOnce: s.isExactlyOnce(),
	})
	done()
	if err != nil {
		if cfg.AdviseFirstStart != nil {
			cfg.AdviseFirstStart(err)
		}
		// If Begin refused to start, whatever exists on the server is not ours. With the intent in place, the next
		// start would treat it as its own unfinished work.
		if savesIntent && fault.As(err) != nil && s.lease.Valid() {
			err = errors.Join(err, s.withdrawIntent(ctx))
		}
		return fmt.Errorf("first start: %w", err)
	}

	s.checkpoints.recorder.Begin(pos)
	if err := s.saveFirstPosition(ctx, pos); err != nil {
		return err
	}
	s.checkpoints.settled.pos = pos
	s.reportFirstStart(pos)
	return nil
}

func (s *supervisor) saveIntent(ctx context.Context) error {
	if !s.lease.Valid() {
		return errLeaseLost
	}
	intent := checkpoint.Checkpoint{Name: s.cfg.Name, SavedAt: time.Now().UTC()}
	intent.Sign(s.checkpoints.self)
	if err := s.checkpoints.leased.save(ctx, intent); err != nil {
		return fmt.Errorf("save intent: %w", err)
	}
	return nil
}

// withdrawIntent deletes the intent of a refused first start, unless another connector has saved its position over it.
func (s *supervisor) withdrawIntent(ctx context.Context) error {
	if err := s.verifyInstance(ctx); err != nil {
		return err
	}
	return s.checkpoints.leased.store.Delete(ctx)
}

// saveFirstPosition saves pos unless another connector has taken the checkpoint.
//
// Two connectors with one name but different databases have different leases. If they start together, neither finds a
// checkpoint. The check before the save stops the slower one. If both pass that check and save, the check after the
// save stops the one whose position was overwritten.
func (s *supervisor) saveFirstPosition(ctx context.Context, pos source.Position) error {
	if err := s.verifyInstance(ctx); err != nil {
		return err
	}
	if err := s.checkpoints.savePosition(ctx, s.lease, pos); err != nil {
		return err
	}
	return s.verifyInstance(ctx)
}

// reportFirstStart shows the saved first position in the status and the log, and warns of rows that precede it.
func (s *supervisor) reportFirstStart(pos source.Position) {
	s.status.update(func(status *Status) {
		status.Settled = pos
		status.CaughtUpAt = time.Now()
	})
	s.cfg.Log.Info("first start", zap.String("start", string(s.cfg.Start)), positionField(s.cfg.Positions, pos))
	state, _ := evidence.Load(s.checkpoints.last) // it cannot fail, because this version has just saved it
	for table, rows := range state.LeftOutRows() {
		s.cfg.Log.Warn("the first start leaves out existing rows, which will not be published",
			zap.String("table", table), zap.String("rows", rows))
	}
}
