package mysql

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/temporary"
)

// NewTemporary returns the source of `outboxd dev`. It must not disturb the real connector that cfg describes, so it
// has a server ID and a lease of its own. It begins only with source.StartSnapshot.
//
// Acquire fails with fault.CodeNameTaken if the connector that cfg names is running. If the commit order of the
// existing rows is unknown, the snapshot guesses it. A stream ends with fault.CodeTableMissing when a table is renamed,
// or is dropped and not created again.
func NewTemporary(cfg Config, log *zap.Logger) (database.Database, error) {
	connector := cfg.Name
	cfg.Name = database.TemporaryName(connector)
	cfg.ServerID = 0 // derive it from the temporary name
	cfg.Snapshot.BestEffort = true
	s, err := New(cfg, log)
	if err != nil {
		return nil, err
	}
	return &temporarySource{Source: s, temporary: temporary.New(connector, s.client, s.streamer, s.snapshots)}, nil
}

// temporarySource is a Source that yields to the real connector, and accepts tables without a key.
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
