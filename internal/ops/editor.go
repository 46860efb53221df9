package ops

import (
	"context"
	"errors"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/app/carryover"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
)

// Editor changes a connector's checkpoint. Its methods hold the lease, so they fail if an instance is active.
type Editor struct {
	Config *config.Config
	Reason string // for the audit log
	Log    *zap.Logger

	db       components.Database  // nil means the configured source
	mappings *components.Mappings // filled by WithStore for updateLedger; may be nil
}

// WithStore calls do with the connector's source and store, while holding the lease. It fails if the store has
// the checkpoint of another connector on the same server.
func (e Editor) WithStore(ctx context.Context, do func(context.Context, components.Database, components.Store) error) (err error) {
	db := e.db
	if db == nil {
		db, err = components.NewSource(e.Config, e.Config.Source.Login, e.mappings.Collector(e.Config), e.Log)
		if err != nil {
			return err
		}
	}
	return command.WithLease(ctx, db, func(ctx context.Context) (err error) {
		if err := carryover.CheckStoredOwner(ctx, e.Config); err != nil {
			return err
		}
		s := components.NewStore(e.Config, e.Log)
		defer func() { err = errors.Join(err, s.Close()) }()
		return do(ctx, db, s)
	})
}
