// Package retry repeats an operation after a temporary error, and provides the backoff for loops that do more than that.
package retry

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v7"
)

// Policy says when Do repeats an operation.
type Policy struct {
	// Temporary reports whether another attempt may succeed after err, which is not nil. nil: after any error.
	Temporary func(err error) bool
	// Attempts limits the attempts. 0: no limit.
	Attempts int
	// Patience is the time after which no other attempt follows. 0: no limit.
	Patience time.Duration
	// Delay is the pause between attempts. With MaxDelay, it grows as that of a Backoff does.
	Delay, MaxDelay time.Duration
	// Prepare, if not nil, is called after each pause. Its error ends the attempts, and is joined to the last one's.
	Prepare func() error
}

// Is returns a Policy.Temporary for the errors that wrap one of the targets.
func Is(targets ...error) func(error) bool {
	return func(err error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
}

// Do calls attempt until it succeeds, p allows no other attempt, or ctx ends. It returns the result of the last call,
// whose error says more than the context's.
func Do[T any](ctx context.Context, p Policy, attempt func() (T, error)) (T, error) {
	delays := NewBackoff(p.Delay, p.MaxDelay)
	for n, began := 1, time.Now(); ; n++ {
		result, err := attempt()
		isLast := n == p.Attempts || p.Patience > 0 && time.Since(began) >= p.Patience
		if err == nil || isLast || (p.Temporary != nil && !p.Temporary(err)) {
			return result, err
		}
		delay := p.Delay
		if p.MaxDelay > 0 {
			delay = delays.Next()
		}
		if Sleep(ctx, delay) != nil {
			return result, err
		}
		if p.Prepare != nil {
			if prepareErr := p.Prepare(); prepareErr != nil {
				return result, errors.Join(err, prepareErr)
			}
		}
	}
}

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
