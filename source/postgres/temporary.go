package postgres

import (
	"context"
	"crypto/rand"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/temporary"
)

// NewTemporary returns the source of `outboxd dev`, which leaves nothing behind on the server. It has a lease, a slot
// and a publication of its own. It does not touch those that cfg names, which belong to the real connector, `outboxd
// run`. Its slot is temporary, so its positions are valid only while it holds its lease.
//
// Begin fails with fault.CodeNameTaken if a permanent slot seems to read the tables. If the commit order of the
// existing rows is unknown, a snapshot guesses it.
func NewTemporary(cfg Config, log *zap.Logger) (database.Database, error) {
	connectorSlot := cfg.Slot
	cfg.Slot = "outboxd_dev_" + strings.ToLower(rand.Text()[:12])
	cfg.Publication = catalog.TemporaryPublicationPrefix + cfg.Name
	cfg.Name = database.TemporaryName(cfg.Name)
	cfg.AutoSetup = true
	cfg.Failover = false
	cfg.Snapshot.BestEffort = true
	s, err := New(cfg, log)
	if err != nil {
		return nil, err
	}
	s.dialer.Objects.Temporary = true
	return &temporarySource{Source: s, temporary: &temporary.Source{
		Dialer:        s.dialer,
		Tables:        s.tables,
		Streamer:      s.streamer,
		Inspector:     s.inspector,
		Provision:     s.provision,
		Snapshots:     s.snapshots,
		Log:           log,
		ConnectorSlot: connectorSlot,
	}}, nil
}

// temporarySource is a Source with the lease and the first start of package temporary.
type temporarySource struct {
	*Source
	temporary *temporary.Source
}

func (s *temporarySource) Acquire(ctx context.Context, waiting func(holder string)) (database.Lease, error) {
	return s.temporary.Acquire(ctx, waiting)
}

func (s *temporarySource) Begin(ctx context.Context, first database.First) (source.Position, error) {
	return s.temporary.Begin(ctx, first)
}
