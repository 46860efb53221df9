package purge

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// Connector gives access to the connector whose rows are purged.
type Connector struct {
	// Open opens a maintenance session.
	Open func(ctx context.Context) (source.Maintenance, error)
	// Prove is evidence.Prover.Prove.
	Prove func(ctx context.Context, listed ...evidence.Candidates) (Proof, error)
	// Screen compares delivered rows with their records.
	Screen maintenance.Screen
	Losses LossStore
	// Warn receives the warning of a server that may be a replica.
	Warn func(preflight.Result)
	// TableFlag returns the value of --table for a table. It is nil if the connector has only one.
	TableFlag func(*source.Table) string
	// Announce durably records that rows are being purged, so that recover does not blame the application for their
	// absence. It is called before the first deletion. cutoff is the latest creation time of those rows, or zero.
	Announce func(ctx context.Context, cutoff time.Time) error
}

// NewConnector returns what a purge needs of the configured connector. It does not connect.
func NewConnector(m components.Maintenance, prover *evidence.Prover) Connector {
	connector := Connector{
		Open: m.Open,
		Warn: finding.LogTo(m.Log),
		Prove: func(ctx context.Context, listed ...evidence.Candidates) (Proof, error) {
			return prover.Prove(ctx, listed...)
		},
		Announce: m.SavePurgeNote,
		Losses:   m.LossStore(),
	}
	if c := m.Config; len(c.Tables) > 1 || c.HasPatterns() {
		connector.TableFlag = func(t *source.Table) string {
			if _, err := c.WithTable(t.String()); err != nil { // OUTBOXD_TABLES names it without its schema
				return t.Name
			}
			return t.String()
		}
	}
	return connector
}
