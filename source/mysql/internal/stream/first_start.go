package stream

import (
	"context"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
)

// Begin returns the position for a start without a checkpoint. If the existing rows are to be published, it has a
// cursor, and Open begins with their snapshot.
func (s *Streamer) Begin(ctx context.Context, first database.First) (source.Position, error) {
	if first.Mode == source.StartResume {
		return "", prereq.NothingToResumeError(s.New)
	}
	defer s.Client.ReuseSessions()()
	if err := s.Inspector.ChooseFirstTables(ctx); err != nil {
		return "", err
	}
	if err := s.requireFirstStart(ctx, first.Mode); err != nil {
		return "", err
	}
	at, err := s.Snapshots.FirstPosition(ctx, first.Mode)
	if err != nil {
		return "", err
	}
	return at.Encode(), nil
}

// requireFirstStart returns a fault if the server's binlog filters exclude a table that is configured by name, if its
// binlog may lack the application's writes, or if the connector may have run before.
func (s *Streamer) requireFirstStart(ctx context.Context, mode source.Start) error {
	q, err := s.Client.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	if err := q.RequireLogged(ctx, s.Tables.Named...); err != nil {
		return err
	}
	if err := s.Inspector.RequireOwnWrites(ctx, q, mode); err != nil {
		return err
	}
	return s.Inspector.RequireNewConnector(ctx, q, mode)
}
