package app

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
)

// idleCheckInterval is how long a proof waits for a checkpoint before it checks whether the engine is idle.
const idleCheckInterval = 1500 * time.Millisecond

var errEngineIdle = errors.New("the engine has nothing to save")

// sweepProver is the marking.Prover, which proves rows delivered during a sweep: a pass over those that are still
// unmarked.
//
// A proof normally notes the log end, and waits for the engine to save a checkpoint beyond it. That can take long while
// no outbox rows arrive. So if the engine is idle, sweepProver instead scans the short part of the log that follows the
// checkpoint.
//
// It is not safe for concurrent use.
type sweepProver struct {
	waiting  *evidence.Prover // waits for checkpoints through nextSaved
	scanning *evidence.Prover // reads the log itself
	feed     *pipeline.Feed   // reports the checkpoints that the engine saves
	status   func() pipeline.Status
	log      *zap.Logger
	mayScan  bool // false once a scan has failed during the current proof
}

// newSweepProver returns a prover that has not connected yet. The caller must close its scanning Prover.
func newSweepProver(c *config.Config, feed *pipeline.Feed, status func() pipeline.Status, log *zap.Logger) (*sweepProver, error) {
	p := &sweepProver{feed: feed, status: status, log: log}
	var err error
	p.waiting, err = components.NewWorkerProver(c, p.nextSaved, log)
	if err != nil {
		return nil, err
	}
	p.scanning, err = components.NewCommandProver(c, log)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// Prove implements marking.Prover.
func (p *sweepProver) Prove(ctx context.Context, listed ...evidence.Candidates) (*evidence.Proof, error) {
	p.mayScan = true
	result, err := p.waiting.Prove(ctx, listed...)
	if !errors.Is(err, errEngineIdle) {
		return result, err
	}

	result, err = p.scanning.Prove(ctx, listed...)
	if err == nil {
		return result, nil
	}

	// On Postgres a scan needs a replication slot, and none may be free.
	p.log.Debug("cannot scan the log; waiting for the checkpoint", zap.Error(err))
	p.mayScan = false
	return p.waiting.Prove(ctx, listed...)
}

// nextSaved waits for a checkpoint after previous. If a scan is an option, it gives up with errEngineIdle when the
// engine has nothing to save.
func (p *sweepProver) nextSaved(ctx context.Context, previous checkpoint.Checkpoint) (checkpoint.Checkpoint, error) {
	if !p.mayScan {
		return p.feed.NextSaved(ctx, previous)
	}
	for {
		limited, cancel := context.WithTimeout(ctx, idleCheckInterval)
		saved, err := p.feed.NextSaved(limited, previous)
		cancel()
		if err == nil || ctx.Err() != nil {
			return saved, err
		}
		if s := p.status(); s.CaughtUp && s.UnsavedEvents == 0 {
			return saved, errEngineIdle
		}
	}
}
