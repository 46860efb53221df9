package purge

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/proof"
	"github.com/outboxd/outboxd/source"
)

const announceTimeout = 30 * time.Second

// NewConnector returns access to the configured connector. It does not connect.
func NewConnector(c *config.Config, prover *proof.Prover, log *zap.Logger) Connector {
	return Connector{
		Open:  func(ctx context.Context) (source.Maintenance, error) { return components.OpenMaintenance(ctx, c, log) },
		Prove: func(ctx context.Context) (Evidence, error) { return prover.Prove(ctx) },
		Announce: func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, announceTimeout)
			defer cancel()
			store := components.NewStore(c, log)
			if err := errors.Join(store.SavePurgeTime(ctx, time.Now()), store.Close()); err != nil {
				return fmt.Errorf("record the purge in %s: %w", c.Checkpoint, err)
			}
			return nil
		},
	}
}
