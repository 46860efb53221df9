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

// sweepProver proves rows for marking's sweeps. It normally waits for the engine's checkpoint to pass the end of the
// log. Without outbox rows that takes a minute, so if the engine is idle it scans the short rest of the log instead.
// It is not safe for concurrent use.
type sweepProver struct {
	waiting, scanning *evidence.Prover
	feed              *pipeline.Feed
	status            func() pipeline.Status
	log               *zap.Logger
	mayScan           bool
}

// newSweepProver does not connect. The caller must close scanning.
func newSweepProver(c *config.Config, feed *pipeline.Feed, status func() pipeline.Status, log *zap.Logger) (p *sweepProver, err error) {
	p = &sweepProver{feed: feed, status: status, log: log}
	p.waiting, err = components.NewWorkerProver(c, p.nextSaved, log)
	if err != nil {
		return nil, err
	}
	p.scanning, err = components.NewCommandProver(c, log)
	return p, err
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
	p.log.Debug("cannot scan the log; waiting for the checkpoint", zap.Error(err)) // there may be no free slot
	p.mayScan = false
	return p.waiting.Prove(ctx, listed...)
}

func (p *sweepProver) nextSaved(ctx context.Context, previous checkpoint.Checkpoint) (checkpoint.Checkpoint, error) {
	for p.mayScan {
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
	return p.feed.NextSaved(ctx, previous)
}
