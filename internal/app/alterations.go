package app

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/accounting/alteration"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// newWatcher returns what passes the rows whose published columns were updated to record.
func newWatcher(c *config.Config, record func(table string, ids [][]byte), log *zap.Logger) *alteration.Watcher {
	return &alteration.Watcher{
		RowID:     routing.IDColumns(c),
		Published: func(t *source.Table) ([]string, error) { return routing.MappedColumns(c, t) },
		Record:    record,
		Log:       log,
	}
}

// newSampler returns what notices the updates that the log does not show. Of a table with a filter it samples only the
// events, and compares only their keys and payloads. It must be called before pipeline.New.
func (conn *Connector) newSampler(engine *pipeline.Config, watcher *alteration.Watcher) *alteration.Sampler {
	p := conn.parts
	reread := func(ctx context.Context, t *source.Table, ids [][]byte) ([]source.Row, error) {
		db, err := p.NewDatabase(nil, zap.NewNop()) // the engine's is in use
		if err != nil {
			return nil, err
		}
		return db.Reread(ctx, t, ids)
	}
	sampler := alteration.NewSampler(watcher, reread, func(t *source.Table) alteration.Columns { return sampledColumns(p.Config, t) })
	if pg, ok := engine.Source.(database.Postgres); ok {
		hidden := pg.HiddenUpdates()
		sampler.Writers = func(ctx context.Context, t *source.Table, ids [][]byte) (map[string]uint32, error) {
			db, err := p.NewDatabase(nil, zap.NewNop())
			if err != nil {
				return nil, err
			}
			return db.(database.Postgres).HiddenUpdates().Writers(ctx, t, ids)
		}
		sampler.Stop = func(table string, sentAt time.Time) {
			conn.engine.MarkPosition(sentAt, func(at source.Position) source.Position { return hidden.Mark(at, table) })
		}
	}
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
	columns.Payload = routing.EventColumns(c)(t).Payload
	if !c.Filters() {
		columns.Compared, _ = routing.MappedColumns(c, t)
	}
	mapping, _ := routing.Describe(c, t)
	columns.Kind = []string{mapping.AggregateType, mapping.EventType}
	return columns
}
