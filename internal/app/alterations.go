package app

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/accounting/alteration"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// watchAlterations makes the engine notice updates of published columns, and pass their rows to record. It must be
// called before pipeline.New. The caller runs the result, unless that is nil because the log shows the updates.
func watchAlterations(c *config.Config, engine *pipeline.Config, record func(table string, ids [][]byte), log *zap.Logger) *alteration.Sampler {
	if c.IgnoresUpdates() {
		return nil
	}
	watcher := &alteration.Watcher{
		RowID:     routing.IDColumns(c),
		Published: engine.Published,
		Record:    record,
		Log:       log,
	}
	// A table with a filter has rows that are not events, and the column that tells them apart may well be updated.
	// So only its events are sampled, and only their keys and payloads are compared.
	if watch := engine.Source.(components.Database).Capabilities().WatchUpdates; watch != nil && !c.Filters() {
		watch(watcher)
		return nil
	}

	reread := func(ctx context.Context, t *source.Table, ids [][]byte) ([]source.Row, error) {
		db, err := components.NewSource(c, c.Source.Login, nil, zap.NewNop()) // the engine's is in use
		if err != nil {
			return nil, err
		}
		return db.Capabilities().Reread(ctx, t, ids)
	}
	sampler := alteration.NewSampler(watcher, reread, func(t *source.Table) alteration.Columns { return sampledColumns(c, t) })
	route := engine.Route
	engine.Route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
		messages, err := route(rows, dst)
		sampler.Sent(rows[:len(messages)-len(dst)])
		return messages, err
	}
	return sampler
}

// sampledColumns ignores errors, because validation reports an unusable table.
func sampledColumns(c *config.Config, t *source.Table) alteration.Columns {
	counted := routing.CountedColumns(c)(t)
	columns := alteration.Columns{ID: counted.ID, Created: counted.Created, Compared: counted.Content}
	if !c.Filters() {
		columns.Compared, _ = routing.MappedColumns(c, t)
	}
	if router, err := routing.NewRouter(c); err == nil {
		mapping, _ := router.Describe(t)
		columns.Kind = []string{mapping.AggregateType, mapping.EventType}
	}
	return columns
}
