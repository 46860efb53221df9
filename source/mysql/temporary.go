package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/contract/ownership"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// NewTemporary returns the source of `outboxd dev`. It must not disturb the real connector that cfg describes, so it
// has a server ID and a lease (the lock of the active instance) of its own. It begins only with source.StartSnapshot.
//
// Acquire fails with fault.CodeNameTaken if the connector that cfg names is running. If the commit order of the
// existing rows is unknown, the snapshot guesses it. A stream ends with fault.CodeTableMissing when a table is dropped
// or renamed.
func NewTemporary(cfg Config, log *zap.Logger) (source.Source, error) {
	connector := cfg.Name
	cfg.Name = ownership.TemporaryName(connector)
	cfg.ServerID = 0 // derive it from the temporary name
	cfg.Snapshot.guessesOrder = true
	s, err := New(cfg, log)
	if err != nil {
		return nil, err
	}
	return &temporarySource{Source: s, temporary: newTemporaryStreamer(connector, s.client, s.streamer, s.snapshots)}, nil
}

// temporarySource is a Source that yields to the real connector, and accepts tables without a key.
type temporarySource struct {
	*Source
	temporary *temporaryStreamer
}

func (s *temporarySource) Acquire(ctx context.Context, waiting func(holder string)) (source.Lease, error) {
	return s.temporary.Acquire(ctx, waiting)
}

func (s *temporarySource) Begin(ctx context.Context, first source.First) (source.Position, error) {
	return s.temporary.Begin(ctx, first)
}

// temporaryStreamer replaces a streamer's Acquire and Begin for `outboxd dev`.
type temporaryStreamer struct {
	connector string // the name that `outboxd run` would use
	client    *client.Client
	streamer  *streamer
	snapshots *snapshotter
}

// newTemporaryStreamer also makes the streams end when a table is dropped or renamed.
func newTemporaryStreamer(connector string, c *client.Client, streamer *streamer, snapshots *snapshotter) *temporaryStreamer {
	// A table that takes the name of a dropped one may have rows already, so the stream must not just continue with it.
	streamer.EndAtDrop()
	return &temporaryStreamer{connector: connector, client: c, streamer: streamer, snapshots: snapshots}
}

// Acquire takes the temporary lease, and fails if the real connector is running. If that starts later, the lease is
// canceled, and the next Acquire reports why.
func (s *temporaryStreamer) Acquire(ctx context.Context, waiting func(holder string)) (source.Lease, error) {
	held, err := s.streamer.Acquire(ctx, waiting)
	if err != nil {
		return nil, err
	}
	ownClient := s.client.Clone() // the periodic check runs on another goroutine
	if err := s.rejectConnector(ctx, ownClient); err != nil {
		return nil, errors.Join(err, held.Release(ctx))
	}
	s.streamer.CancelLeaseWhen(ownership.ConnectorInterval, func(ctx context.Context) bool {
		return fault.Is(s.rejectConnector(ctx, ownClient), fault.CodeNameTaken)
	})
	return &temporaryLease{Lease: held, snapshots: s.snapshots}, nil
}

// Begin is Streamer.Begin, but also accepts a table that has no usable key.
func (s *temporaryStreamer) Begin(ctx context.Context, first source.First) (source.Position, error) {
	q, err := s.client.Refresh(ctx)
	if err != nil {
		return "", err
	}
	defer q.Disconnect()
	start, err := s.streamer.Begin(ctx, first)
	if !fault.Is(err, fault.CodeSnapshotOrder) {
		return start, err
	}

	// The ordinary snapshot was refused.
	at, err := s.snapshots.FirstPositionWithoutKey(ctx, q)
	if err != nil {
		return "", err
	}
	return at.Encode(), nil
}

// rejectConnector returns a fault if an instance of the connector holds its lease.
func (s *temporaryStreamer) rejectConnector(ctx context.Context, c *client.Client) error {
	held, err := s.connectorHoldsLease(ctx, c)
	if err != nil {
		return err
	}
	if !held {
		return nil
	}

	// Look again: the server may not have noticed yet that a command such as teardown has exited.
	if err := retry.Sleep(ctx, time.Second); err != nil {
		return err
	}
	held, err = s.connectorHoldsLease(ctx, c)
	if err != nil {
		return err
	}
	if held {
		return ownership.Published(fmt.Sprintf("%q is running", s.connector))
	}
	return nil
}

func (s *temporaryStreamer) connectorHoldsLease(ctx context.Context, c *client.Client) (bool, error) {
	q, err := c.Connect(ctx)
	if err != nil {
		return false, err
	}
	defer q.Disconnect()
	holder, err := s.streamer.LeaseHolder(ctx, q, s.connector)
	if err != nil {
		return false, fmt.Errorf("look for a running connector: %w", err)
	}
	return holder != "", nil
}

// FirstPositionWithoutKey is FirstPosition for a snapshot that it has refused, because a table has no usable key.
func (s *snapshotter) FirstPositionWithoutKey(ctx context.Context, q *client.Session) (position.Position, error) {
	return s.locateWithColumns(ctx, func() (position.Position, error) { return s.beginWithoutKey(ctx, q) })
}

// beginWithoutKey begins a snapshot of tables whose rows cannot be matched with the binlog. It first takes the binlog's
// position, and then opens the view. A row that is committed in between is in both, and is published twice.
func (s *snapshotter) beginWithoutKey(ctx context.Context, q *client.Session) (at position.Position, err error) {
	plans, err := s.plan(ctx, q)
	if err != nil {
		return at, err
	}
	at, err = s.tables.Locator().Current(ctx, q)
	if err != nil {
		return at, err
	}

	// A row that precedes the position may not be visible yet. It stays locked until then, so a locking read waits.
	for _, t := range s.tables.Names {
		if _, err := q.Query(ctx, fmt.Sprintf("SELECT COUNT(*) FROM %s LOCK IN SHARE MODE", t)); err != nil {
			return at, s.cfg.queryError(q, t, err)
		}
	}

	viewSession, err := openView(ctx, s.client, s.tables.Names...)
	if err != nil {
		return at, err
	}
	v := &view{Session: viewSession, at: at}
	at.Snapshot, err = s.newCursor(ctx, v.Session, plans)
	if err != nil {
		v.Disconnect()
		return at, err
	}
	s.keepIfNeeded(v, at.Snapshot)
	return at, nil
}

// temporaryLease ends an unfinished snapshot when it is released, because the view's locks would block a migration.
type temporaryLease struct {
	source.Lease
	snapshots *snapshotter
}

func (l *temporaryLease) Release(ctx context.Context) error {
	l.snapshots.CloseView()
	return l.Lease.Release(ctx)
}
