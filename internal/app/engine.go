package app

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/transform"
)

// EngineConfig returns the configuration of an engine that has no hooks and no background workers, and the database from
// which it publishes. It opens no connection, and the caller closes store.
func EngineConfig(p *wiring.Parts, store checkpoint.Store, o Options) (pipeline.Config, database.Database, error) {
	router, schemas, err := newEngineRouter(p, o)
	if err != nil {
		return pipeline.Config{}, nil, err
	}
	columns, err := newColumnCheck(p.Config, o)
	if err != nil {
		return pipeline.Config{}, nil, err
	}
	db, err := newEngineSource(p, o, columns.table)
	if err != nil {
		return pipeline.Config{}, nil, err
	}
	tables, err := p.NewEngineTables(o.Log)
	if err != nil {
		return pipeline.Config{}, nil, err
	}

	takeover := &wiring.Takeover{Parts: p, Store: store, IgnoreOffsets: o.Development}
	open := o.OpenSink
	if open == nil {
		open, err = openSink(p, takeover, o)
		if err != nil {
			return pipeline.Config{}, nil, err
		}
	}

	var letters parking.Log
	if p.PublishesToKafka() {
		letters = p.NewDeadLetters()
	}

	today := p.Today()
	if o.Development { // a developer's migrations take effect at once
		today.Columns = nil
	}
	route := routing.WithRestartAdvice(routing.WithTenantAdvice(p.Config, router.Route))
	if !o.Development {
		route = routing.NewDelays(p.Config).Reject(route)
	}

	var standstill func() *database.Standstill
	if mysql, ok := db.(database.MySQL); ok && !o.Development { // `outboxd dev` waits until it has caught up
		standstill = mysql.Standstill
	}

	return pipeline.Config{
		Name: p.Name,
		Log:  o.Log.Named("pipeline"),

		Source:    db,
		Positions: db,
		Start:     source.Start(p.Start),

		Standstill:       standstill,
		VerifyCheckpoint: columns.checkpoint,

		AddColumns: newRowPreparer(p, o),
		Filter:     newFilter(p.Config, router.Router, o.Log),
		Route:      route,
		Schemas:    schemas,

		OpenSink:     open,
		Transactions: newTransactions(p.Config, store, takeover),
		BufferEvents: p.BufferEvents,
		BufferBytes:  p.BufferBytes,

		OnReject:         parking.Policy(p.OnReject),
		MaxDelay:         p.Kafka.RejectAfter,
		DeadLetters:      letters,
		MaxParkedEntries: p.ParkMax,

		Store:               store,
		CheckpointInterval:  p.Checkpoint.Interval,
		CheckpointMaxEvents: p.Checkpoint.MaxEvents,

		Mappings:  columns.mappings.Current,
		Validated: columns.mappings.Tables,
		Today:     today,
		Counted:   routing.CountedColumns(p.Config),
		Tables:    tables,

		IgnoreOffsets:   o.Development, // a developer's topics come and go
		IgnoreRetention: o.Development, // and their fixtures have old dates

		HoldOnStop:   p.OnStop == "hold",
		DrainTimeout: p.DrainTimeout,
		StartTimeout: p.StartTimeout,
	}, db, nil
}

// newRowPreparer returns the engine's AddColumns. That is where a batch may wait for the catalog, so it also looks for
// large objects.
func newRowPreparer(p *wiring.Parts, o Options) func(context.Context, []source.Row) error {
	columns := p.FindNewColumns()
	largeObjects := p.FindLargeObjects(preflight.LogTo(o.Log))
	largeObjects.WarnsOnly = o.Development
	return func(ctx context.Context, rows []source.Row) error {
		if err := largeObjects.Resolve(ctx, rows); err != nil {
			return err
		}
		return columns.AddTo(ctx, rows)
	}
}

// newEngineRouter returns the engine's router, and its access to the Schema Registry, which is nil if none is used.
func newEngineRouter(p *wiring.Parts, o Options) (routing.EncodingRouter, *pipeline.Schemas, error) {
	registry := schemaregistry.Options{
		RejectAfter:     p.Kafka.RejectAfter,
		EarlierVersions: o.oldRows,
		Log:             o.Log.Named("registry"),
	}
	if o.metrics != nil {
		registry.OnFallback = o.metrics.SchemaFallback
	}
	router, err := p.NewEncodingRouter(registry)
	if err != nil {
		return routing.EncodingRouter{}, nil, err
	}
	if !p.UsesRegistry() {
		return router, nil, nil
	}

	unencoded, err := routing.NewRouter(p.Config)
	if err != nil {
		return routing.EncodingRouter{}, nil, err
	}
	return router, &pipeline.Schemas{
		RowsRead:       router.Schemas.RowsRead,
		Fetch:          router.Schemas.Fetch,
		RouteUnencoded: unencoded.Route,
	}, nil
}

func newEngineSource(p *wiring.Parts, o Options, validate func(*source.Table) error) (database.Database, error) {
	if o.Development {
		return p.NewTemporaryDatabase(validate, o.Log)
	}
	return p.NewStreamingDatabase(validate, o.stream, o.Log)
}

// suspiciousRows is the number of a table's rows after which a filter that has matched none is probably wrong.
const suspiciousRows = 20

// newFilter returns the engine's row filter, or nil if no table has one. It logs the first row of each table that it
// leaves out, and warns if it seems to match nothing.
func newFilter(c *config.Config, router *transform.Router, log *zap.Logger) func(*source.Row) bool {
	if !c.Filters() {
		return nil
	}
	type counts struct{ matched, leftOut int }
	tables := map[source.TableName]counts{}

	return func(row *source.Row) bool {
		table := row.Table.TableName
		selected := router.Selects(row)
		rows := tables[table]
		if selected {
			rows.matched++
		} else {
			rows.leftOut++
		}
		tables[table] = rows

		switch {
		case !selected && rows.leftOut == 1:
			log.Info("a row does not match OUTBOXD_FILTER_REGEX and is not published; further such rows are not logged",
				zap.Stringer("table", row.Table), zap.String("transaction", row.Tx.ID), zap.Uint32("row", row.Index))
		case rows.matched == 0 && rows.leftOut == suspiciousRows:
			const fix = "If some of these rows are events, correct OUTBOXD_FILTER_BY or OUTBOXD_FILTER_REGEX. `outboxd config` shows a preset's values."
			log.Warn("no row of the table has matched the filter since the start, so none was published",
				zap.Stringer("table", row.Table), zap.Int("rows", rows.leftOut), zap.String("fix", fix))
		}
		return selected
	}
}
