// Package visibility waits for commits to become visible. A database writes a commit to its log, where outboxd reads
// it, before other sessions can see it. Each source supplies a probe that tests whether they can; this package repeats
// the probe and reports a long wait.
package visibility

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
)

// QueryTimeout is the limit for each query of a probe.
const QueryTimeout = 10 * time.Second

const (
	reportAfter  = time.Second // a shorter wait does not appear in the status
	warnInterval = 10 * time.Second
)

// Waiter repeats a probe and tells the operator about a long wait. Only Waiting may be called concurrently.
type Waiter struct {
	Fix string // where to look for the cause of a long wait
	Log *zap.Logger

	wait     atomic.Pointer[database.Wait]
	warnedAt time.Time
}

// Await calls probe until it reports true or fails. If ctx ends, the next call continues the same wait.
func (w *Waiter) Await(ctx context.Context, probe func(context.Context) (visible bool, err error)) error {
	if w.wait.Load() == nil {
		w.warnedAt = time.Now()
		w.wait.Store(&database.Wait{For: "a commit to become visible", Fix: w.Fix, Since: w.warnedAt})
	}
	delay := retry.NewBackoff(250*time.Microsecond, 100*time.Millisecond)
	for {
		visible, err := probe(ctx)
		switch {
		case err == nil && visible:
			w.wait.Store(nil)
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			return fmt.Errorf("wait for a commit to become visible: %w", err)
		}
		if time.Since(w.warnedAt) >= warnInterval {
			w.warnedAt = time.Now()
			w.Log.Warn("publishing waits for a commit that other sessions cannot see yet; nothing is lost",
				zap.Duration("for", time.Since(w.wait.Load().Since).Round(time.Second)), zap.String("fix", w.Fix))
		}
		if err := delay.Wait(ctx); err != nil {
			return context.Cause(ctx)
		}
	}
}

// Waiting implements database.StreamStats.
func (w *Waiter) Waiting() *database.Wait {
	if wait := w.wait.Load(); wait != nil && time.Since(wait.Since) >= reportAfter {
		return wait
	}
	return nil
}
