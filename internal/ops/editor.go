package ops

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
)

// Editor changes a connector's checkpoint. Its methods hold the lease, so they fail if an instance is active.
type Editor struct {
	Config *config.Config
	Reason string // for the audit log
	Log    *zap.Logger

	db       components.Database  // nil means the configured source
	mappings *components.Mappings // filled by withStore for updateLedger; may be nil
}

// withStore calls do with the connector's source and store, while holding the lease.
func (e Editor) withStore(ctx context.Context, do func(context.Context, components.Database, components.Store) error) (err error) {
	db := e.db
	if db == nil {
		if db, err = components.NewSource(e.Config, e.Config.Source.Login, e.mappings.Collector(e.Config), e.Log); err != nil {
			return err
		}
	}
	return withLease(ctx, db, func(ctx context.Context) (err error) {
		s := components.NewStore(e.Config, e.Log)
		defer func() { err = errors.Join(err, s.Close()) }()
		return do(ctx, db, s)
	})
}

// errLeaseHeld cancels the wait for the lease.
var errLeaseHeld = errors.New("another instance holds the lease")

// withLease calls do while holding the lease. It fails immediately if another instance holds it.
func withLease(ctx context.Context, db source.Source, do func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	lease, err := acquireLease(ctx, db, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, releaseLease(ctx, lease)) }()
	return do(ctx)
}

// acquireLease fails if one other instance keeps the lease for longer than patience. Held instances take turns with it, so
// a new holder restarts the wait.
func acquireLease(ctx context.Context, db source.Source, patience time.Duration) (source.Lease, error) {
	acquireCtx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	holder := ""
	var timer *time.Timer
	lease, err := db.Acquire(acquireCtx, func(h string) {
		switch {
		case timer == nil:
			timer = time.AfterFunc(patience, func() { giveUp(errLeaseHeld) })
		case h != holder:
			timer.Reset(patience)
		}
		holder = h
	})
	if err != nil && errors.Is(context.Cause(acquireCtx), errLeaseHeld) {
		return nil, fault.Config(fault.CodeLeaseHeld, "Stop that instance first. If it is held, just try again: it releases the lease between retries.", nil, "an instance is active (%s)", holder)
	}
	if err != nil {
		return nil, unreachable(fmt.Errorf("acquire the lease: %w", err), databaseUnreachable, databaseFix)
	}
	return lease, nil
}

func releaseLease(ctx context.Context, lease source.Lease) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	return lease.Release(ctx)
}
