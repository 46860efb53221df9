package app

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops/check/poller"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// columnCheck validates the columns of the engine's tables.
//
// The source presents them when it asks for the lease, which is before the checkpoint says which columns are published.
// A table with both id and event_id is usable only if it does. So such a table waits for the checkpoint.
type columnCheck struct {
	cfg       *config.Config
	router    *transform.Router
	mappings  *routing.Mappings
	validate  func(*source.Table) error // logs the mapping of a usable table
	forgetful bool                      // `outboxd dev` remembers no columns

	mu       sync.Mutex
	recalled bool // a checkpoint has been loaded
	waiting  map[string]*source.Table
}

func newColumnCheck(c *config.Config, o Options) (*columnCheck, error) {
	router, err := routing.NewRouter(c)
	if err != nil {
		return nil, err
	}
	k := &columnCheck{cfg: c, router: router, mappings: &routing.Mappings{}, forgetful: o.Development, waiting: map[string]*source.Table{}}
	k.validate, err = routing.PolledTableValidator(c, poller.MayHave, logMapping(o.Log))
	return k, err
}

// table implements database.Config.Validate.
func (k *columnCheck) table(t *source.Table) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mappings.Add(k.cfg, t)
	delete(k.waiting, t.String())
	if k.forgetful || !k.router.MayBeUsable(t) {
		return k.validate(t)
	}
	// The checkpoint may have changed since it was loaded. But the source examines a tenant again before it starts.
	if k.recalled {
		if err := k.validate(t); err == nil || k.cfg.IsTenant(t.String()) {
			return err
		}
	}
	k.waiting[t.String()] = t
	return nil
}

// checkpoint implements pipeline.Config.VerifyCheckpoint.
func (k *columnCheck) checkpoint(_ context.Context, saved checkpoint.Checkpoint, _ bool) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mappings.Recall(k.cfg, saved)
	k.recalled = true
	for _, name := range slices.Sorted(maps.Keys(k.waiting)) {
		if err := k.validate(k.waiting[name]); err != nil && !k.cfg.IsTenant(name) {
			return err
		}
		delete(k.waiting, name)
	}
	return nil
}

// logMapping returns a function that logs a table's column mapping, unless that is unchanged. The same mapping recurs,
// because the tables are validated whenever this instance acquires the lease.
func logMapping(log *zap.Logger) func(transform.Mapping) {
	logged := map[string]string{}
	return func(m transform.Mapping) {
		text := fmt.Sprint(m)
		if logged[m.Table] == text {
			return
		}
		logged[m.Table] = text

		log.Info("table",
			zap.String("table", m.Table),
			zap.String("id", m.ID),
			zap.String("aggregate_id", m.AggregateID),
			zap.String("aggregate_type", m.AggregateType),
			zap.String("event_type", m.EventType),
			zap.String("payload", m.Payload),
			zap.String("topic", m.Topic),
			zap.Strings("headers", m.Headers))
		if m.Filter != "" {
			log.Info("publishing only the rows that pass the filter",
				zap.String("table", m.Table), zap.String("filter", m.Filter))
		}
		if m.Warning != "" {
			log.Warn("a table's columns need attention", zap.String("table", m.Table), zap.String("found", m.Warning))
		}
	}
}
