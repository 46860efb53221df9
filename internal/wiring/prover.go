package wiring

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// commandWait is how long a command's Prover waits for a running instance to save a later checkpoint. It covers two
// saves at the default checkpoint interval.
const commandWait = 2500 * time.Millisecond

// idleWait outlasts the time after which an instance saves a checkpoint even without outbox rows.
const idleWait = 90 * time.Second

// NewCommandProver returns a Prover with its own source and checkpoint store. The caller must close it.
//
// The store is never given the lease, even inside the active instance. A store that loads under the lease takes over as
// the checkpoint's writer, and the engine's saves would then fail; see NewStore.
func (p *Parts) NewCommandProver(log *zap.Logger) (*evidence.Prover, error) {
	return p.NewWatchedProver(func([]source.Row) {}, log)
}

// NewWatchedProver is NewCommandProver for a caller that needs the pending rows themselves. watch receives at least
// those of each proof, and must not keep them.
func (p *Parts) NewWatchedProver(watch func([]source.Row), log *zap.Logger) (*evidence.Prover, error) {
	cfg, err := p.proverConfig(log)
	if err != nil {
		return nil, err
	}
	cfg.Log = watchedLog{cfg.Log, watch}
	cfg.Store = p.NewStore(log)
	cfg.Wait = commandWait
	// A scan needs a free replication slot, which a connector that purges or marks its rows is not required to have.
	if !p.Source.MySQL() && p.Maintenance.HasWorker() {
		cfg.LongWait = idleWait
	}
	return evidence.New(cfg), nil
}

// watchedLog shows watch the rows that a scan of the log finds.
type watchedLog struct {
	evidence.Log
	watch func([]source.Row)
}

func (l watchedLog) ScanLog(ctx context.Context, from source.Position, logEnd string, take func([]source.Row) error) error {
	return l.Log.ScanLog(ctx, from, logEnd, func(rows []source.Row) error {
		l.watch(rows)
		return take(rows)
	})
}

// NewWorkerProver returns a Prover for one background worker of the running instance, such as the one that purges.
// It has its own source, and gets the engine's saved checkpoints from next instead of from a store.
func (p *Parts) NewWorkerProver(next evidence.NextSaved, log *zap.Logger) (*evidence.Prover, error) {
	cfg, err := p.proverConfig(log)
	if err != nil {
		return nil, err
	}
	cfg.Next = next
	if p.Source.MySQL() {
		cfg.Log = streamedBinlog{cfg.Log}
	}
	return evidence.New(cfg), nil
}

// streamedBinlog is an evidence.Log that does not validate positions.
//
// That is needless for a running engine's positions, because the engine's stream stops before any gap in the binlog. It
// is also costly: with GTIDs, each validation makes the server read its current binlog file again.
type streamedBinlog struct{ evidence.Log }

func (streamedBinlog) ValidatePosition(context.Context, source.Position) error { return nil }

func (p *Parts) proverConfig(log *zap.Logger) (evidence.Config, error) {
	db, err := p.newQuietDatabase(log)
	if err != nil {
		return evidence.Config{}, err
	}
	cfg := evidence.Config{
		Log:     db,
		Columns: routing.IDColumns(p.Config),
		Counted: routing.CountedColumns(p.Config),
		Today:   p.Today(),
		Tables:  len(p.Config.Tables),
	}
	if p.PublishesToKafka() {
		cfg.DeadLetters = p.NewDeadLetters()
	}
	return cfg, nil
}

// newQuietDatabase returns a source that logs only errors, unless the level is debug. It would otherwise repeat the
// warnings of a start each time that it validates a position.
func (p *Parts) newQuietDatabase(log *zap.Logger) (database.Database, error) {
	if log.Core().Enabled(zap.WarnLevel) && !log.Core().Enabled(zap.DebugLevel) {
		log = log.WithOptions(zap.IncreaseLevel(zap.ErrorLevel))
	}
	return p.NewDatabase(nil, log)
}

// NewEngineTables returns the reader with which the engine compares the outbox tables with the rows that it has read
// from the log. It does not connect.
func (p *Parts) NewEngineTables(log *zap.Logger) (*evidence.Tables, error) {
	db, err := p.newQuietDatabase(log)
	if err != nil {
		return nil, err
	}
	router, err := routing.NewRouter(p.Config)
	if err != nil {
		return nil, err
	}
	tables := &evidence.Tables{
		DB:      db,
		Columns: routing.IDColumns(p.Config),
		Counted: routing.CountedColumns(p.Config),
		Selects: router.Selects,
	}
	if p.HasPatterns() {
		tables.Only = func(names []string) (database.TableReader, error) { return p.NewLister(names, log) }
	}
	return tables, nil
}

// NewIDTables returns the reader of a search for rows that the log lacks. It does not connect.
func (p *Parts) NewIDTables(log *zap.Logger) (*evidence.IDTables, error) {
	tables, err := p.NewEngineTables(log)
	if err != nil {
		return nil, err
	}
	return &evidence.IDTables{DB: tables.DB, Counted: tables.Counted, Query: routing.IDQuery(p.Config), Selects: tables.Selects}, nil
}

// Bypassed returns the tables with rows that never passed through the log; see evidence.Tables.Bypassed.
func (p *Parts) Bypassed(ctx context.Context, at checkpoint.Checkpoint, log *zap.Logger) ([]string, error) {
	tables, err := p.NewEngineTables(log)
	if err != nil {
		return nil, err
	}
	return tables.Bypassed(ctx, at)
}

// NewLister returns a source that has only some of the tables, which are named as by source.Table.String.
func (p *Parts) NewLister(tables []string, log *zap.Logger) (database.TableReader, error) {
	only := *p.Config
	only.Tables = nil
	for _, text := range tables {
		name := tenant.Split(text)
		only.Tables = append(only.Tables, config.Table{Schema: name.Schema, Name: name.Name})
	}
	return p.For(&only).newQuietDatabase(log)
}
