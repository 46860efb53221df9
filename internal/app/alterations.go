package app

import (
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/alteration"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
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
		RowID:     components.IDColumns(c),
		Published: engine.Published,
		Record:    record,
		Log:       log,
	}
	// A table with a filter has rows that are not events, and the column that tells them apart may well be updated.
	// So only its events are sampled, and only their keys and payloads are compared.
	if c.Filters() {
		watcher.Published = keyAndPayload(engine.Counted)
	} else if watch := engine.Source.(components.Database).Capabilities().WatchUpdates; watch != nil {
		watch(watcher)
		return nil
	}

	open := func(tables []string) (source.Lister, error) { return components.NewLister(c, tables, log) }
	sampler := alteration.NewSampler(watcher, open, engine.Counted, log)
	route := engine.Route
	engine.Route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
		messages, err := route(rows, dst)
		sampler.Sent(rows[:len(messages)-len(dst)])
		return messages, err
	}
	return sampler
}

func keyAndPayload(counted evidence.ColumnsFunc) evidence.PublishedFunc {
	return func(t *source.Table) ([]string, error) {
		return slices.DeleteFunc(counted(t).Content, func(name string) bool { return t.Column(name) < 0 }), nil
	}
}
