// Package retry provides the backoff that every retry loop in outboxd uses.
package retry

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/cenkalti/backoff/v7"
)

// Backoff produces delays that double up to a limit. Each delay is drawn from the upper half of
// its nominal value, so that instances that failed together do not retry together.
// A Backoff is not safe for concurrent use.
type Backoff struct{ delays backoff.ExponentialBackOff }

// NewBackoff returns a Backoff whose nominal delay starts at first and stops growing at limit.
func NewBackoff(first, limit time.Duration) Backoff {
	return Backoff{backoff.ExponentialBackOff{InitialInterval: first, MaxInterval: limit, Multiplier: 2}}
}

// Next returns the next delay. The jitter is a hash of the current time, so it is repeatable under a fake clock.
func (b *Backoff) Next() time.Duration {
	nominal := b.delays.NextBackOff()
	random := rand.NewPCG(0, uint64(time.Now().UnixNano())).Uint64()
	jitter := time.Duration(random % uint64(nominal/2+1)) // from 0 to half of nominal
	return nominal - jitter
}

// Reset starts again from the first delay.
func (b *Backoff) Reset() { b.delays.Reset() }

// Wait sleeps for the next delay. It returns ctx.Err() if ctx ends first.
func (b *Backoff) Wait(ctx context.Context) error { return Sleep(ctx, b.Next()) }

// Sleep waits for d. It returns ctx.Err() if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
