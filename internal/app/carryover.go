package app

import (
	"context"
	"errors"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/app/carryover"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/source"
)

// carryoverStore fails to load while a changed setting separates the connector from its state.
// Before a first start, it also reports whether keys keep the partitions that an earlier producer gave them.
// It must forward every optional interface of a Store.
type carryoverStore struct {
	checkpoint.Store
	config  *config.Config
	source  source.Sampler
	log     *zap.Logger
	checked bool
}

func (s *carryoverStore) Load(ctx context.Context) (checkpoint.Checkpoint, error) {
	saved, err := s.Store.Load(ctx)
	if s.checked || (err != nil && !errors.Is(err, checkpoint.ErrNone)) {
		return saved, err
	}
	if err := carryover.Check(ctx, s.config, saved, carryover.WarnIn(s.log)); err != nil {
		return checkpoint.Checkpoint{}, err
	}
	s.checked = true
	if saved.Intent() && s.config.Sink == "kafka" {
		ops.LogPartitioner(ctx, s.config, s.source, s.log.Named("kafka"))
	}
	return saved, err
}

// LedgerLimit implements checkpoint.LedgerLimiter.
func (s *carryoverStore) LedgerLimit() int {
	if limiter, ok := s.Store.(checkpoint.LedgerLimiter); ok {
		return limiter.LedgerLimit()
	}
	return 0
}
