package replay

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/source"
)

// connector is replay's access to the database and to the connector's saved state, which decide the rows to replay.
type connector struct {
	// open returns a source that lists the rows of c's tables, and the keys by which it has sorted each table. Each
	// source has its own session, so one can list rows while another is still doing so.
	open func(c *config.Config) (source.Lister, *sortkey.Keys, error)
	// clocks returns, by table, how to convert the creation times of c's tables to instants.
	clocks func(ctx context.Context, c *config.Config) (map[string]creation.Clock, error)
	// prove returns the evidence of which rows were delivered. It covers the rows that were visible before the call.
	prove func(ctx context.Context) (*evidence.Proof, error)
}

// connect returns the configured connector. It opens no connection.
func connect(c *config.Config, log *zap.Logger) connector {
	return connector{
		open: func(listed *config.Config) (source.Lister, *sortkey.Keys, error) {
			db, err := components.NewSource(listed, listed.Source.Login, nil, log)
			if err != nil {
				return nil, nil, err
			}
			return db, db.Capabilities().SortKeys, nil
		},
		clocks: func(ctx context.Context, listed *config.Config) (map[string]creation.Clock, error) {
			// The listing logs which zones are assumed.
			return components.CreationClocks(ctx, listed, listed.Source.Login, zap.NewNop())
		},
		prove: func(ctx context.Context) (*evidence.Proof, error) {
			prover, err := components.NewCommandProver(c, log)
			if err != nil {
				return nil, err
			}
			defer prover.Close() //nolint:errcheck // the store was only read
			return prover.Prove(ctx)
		},
	}
}
