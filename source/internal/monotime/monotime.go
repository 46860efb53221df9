// Package monotime provides an atomic timestamp that keeps its monotonic clock reading, so that
// intervals measured from it are not affected by changes to the wall clock.
package monotime

import (
	"sync/atomic"
	"time"
)

// Atomic is a time that can be stored and loaded concurrently without allocating.
type Atomic struct {
	epoch  time.Time // carries the monotonic clock reading
	offset atomic.Int64
}

// New returns an Atomic set to t.
func New(t time.Time) *Atomic { return &Atomic{epoch: t} }

// Store sets the time.
func (a *Atomic) Store(t time.Time) { a.offset.Store(int64(t.Sub(a.epoch))) }

// Load returns the time.
func (a *Atomic) Load() time.Time { return a.epoch.Add(time.Duration(a.offset.Load())) }

// Latest returns the later of two times.
func Latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
