// Package temporary adapts a source to `outboxd dev`, which gives way to the real connector, and publishes the existing
// rows even of a table without a key.
package temporary

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/lease"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/stream"
)

// Source has the methods in which a temporary source differs from an ordinary one.
type Source struct {
	connector string // the name that `outboxd run` would use
	client    *client.Client
	streamer  *stream.Streamer
	snapshots *mysnapshot.Snapshotter
}

// New returns a Source that yields to the named connector.
func New(connector string, c *client.Client, streamer *stream.Streamer, snapshots *mysnapshot.Snapshotter) *Source {
	streamer.ExpectResets()
	return &Source{connector: connector, client: c, streamer: streamer, snapshots: snapshots}
}

// Acquire takes the temporary lease, and fails if the real connector is running. If that starts later, the lease is
// canceled, and the next Acquire reports why.
func (s *Source) Acquire(ctx context.Context, waiting func(holder string)) (database.Lease, error) {
	held, err := s.streamer.Acquire(ctx, waiting)
	if err != nil {
		return nil, err
	}
	ownClient := s.client.Clone() // the periodic check runs on another goroutine
	if err := s.rejectConnector(ctx, ownClient); err != nil {
		return nil, errors.Join(err, held.Release(ctx))
	}
	s.streamer.YieldToConnector(func(ctx context.Context) error { return s.rejectConnector(ctx, ownClient) })
	return lease.WithCleanUp(held, func(context.Context, bool) error {
		s.snapshots.CloseView() // its locks would block a migration
		return nil
	}), nil
}

// Begin is Streamer.Begin, but also accepts a table that has no usable key.
func (s *Source) Begin(ctx context.Context, first database.First) (source.Position, error) {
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
func (s *Source) rejectConnector(ctx context.Context, c *client.Client) error {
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
		return database.Published(fmt.Sprintf("%q is running", s.connector))
	}
	return nil
}

func (s *Source) connectorHoldsLease(ctx context.Context, c *client.Client) (bool, error) {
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
