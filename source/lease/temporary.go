package lease

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
)

// YieldToConnector makes the lease of `outboxd dev` give way to a real connector that starts later. It calls reject in
// the background, and gives the lease up once that returns fault.CodeNameTaken. After any other error it tries again.
// When the lease ends, the calls stop, and the context of a running one is canceled.
func (l *Lease) YieldToConnector(reject func(context.Context) error) {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		<-l.done
		cancel()
	}()
	go func() {
		for retry.Sleep(ctx, database.ConnectorInterval) == nil {
			if fault.Is(reject(ctx), fault.CodeNameTaken) {
				l.Cancel()
				return
			}
		}
	}()
}

// WithCleanUp returns a lease whose Release first calls cleanUp. valid says whether the lease is still held then.
func WithCleanUp(l database.Lease, cleanUp func(ctx context.Context, valid bool) error) database.Lease {
	return &cleaningLease{Lease: l, cleanUp: cleanUp}
}

type cleaningLease struct {
	database.Lease
	cleanUp func(ctx context.Context, valid bool) error
}

func (l *cleaningLease) Release(ctx context.Context) error {
	err := l.cleanUp(ctx, l.Valid())
	return errors.Join(err, l.Lease.Release(ctx))
}
