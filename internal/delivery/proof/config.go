package proof

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source"
)

// commandWait covers two saves at the default checkpoint interval.
const commandWait = 2500 * time.Millisecond

// ForCommand returns a Prover with its own source and store. It needs no lease. The caller must close it.
func ForCommand(c *config.Config, log *zap.Logger) (*Prover, error) {
	cfg, err := configure(c, log)
	if err != nil {
		return nil, err
	}
	cfg.Store, cfg.Wait = components.NewStore(c, log), commandWait
	return New(cfg), nil
}

// ForWorker returns a Prover for one goroutine of the running instance. It has its own source.
func ForWorker(c *config.Config, next NextSaved, log *zap.Logger) (*Prover, error) {
	cfg, err := configure(c, log)
	if err != nil {
		return nil, err
	}
	if cfg.Next = next; c.Source.MySQL() {
		cfg.Log = streamedBinlog{cfg.Log}
	}
	return New(cfg), nil
}

// streamedBinlog does not validate the positions of a running engine. Its stream stops before any gap in the binlog,
// and with GTIDs each validation would make the server read its current file again.
type streamedBinlog struct{ Log }

func (streamedBinlog) Judge(context.Context, source.Position) error { return nil }

func configure(c *config.Config, log *zap.Logger) (Config, error) {
	// The source would repeat the warnings of a start at every validation.
	if log.Core().Enabled(zap.WarnLevel) && !log.Core().Enabled(zap.DebugLevel) {
		log = log.WithOptions(zap.IncreaseLevel(zap.ErrorLevel))
	}
	db, err := components.NewSource(c, c.Source.Login, nil, log)
	if err != nil {
		return Config{}, err
	}
	scanner, ok := db.(Log)
	if !ok {
		return Config{}, fmt.Errorf("source %s cannot prove delivery", c.Source.Scheme)
	}
	cfg := Config{Log: scanner, Columns: components.IDColumns(c)}
	if c.Sink == "kafka" {
		cfg.Letters = components.NewDeadLetters(c)
	}
	return cfg, nil
}

// ForEngine returns the engine's access to the tables. It does not connect.
func ForEngine(c *config.Config, log *zap.Logger) (Tables, error) {
	cfg, err := configure(c, log)
	if err != nil {
		return Tables{}, err
	}
	router, err := components.NewRouter(c)
	if err != nil {
		return Tables{}, err
	}
	db, ok := cfg.Log.(TableLog)
	if !ok {
		return Tables{}, fmt.Errorf("source %s cannot list rows", c.Source.Scheme)
	}
	tables := Tables{DB: db, Columns: cfg.Columns, TallyColumns: components.TallyColumns(c), Selects: router.Selects}
	if c.HasPatterns() {
		tables.Only = func(names []string) (source.Lister, error) {
			only := *c
			only.Tables = nil
			for _, text := range names {
				name := tenant.Split(text)
				only.Tables = append(only.Tables, config.Table{Schema: name.Schema, Name: name.Name})
			}
			some, err := ForEngine(&only, log)
			return some.DB, err
		}
	}
	return tables, nil
}
