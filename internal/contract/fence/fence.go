// Package fence tells the built-in checkpoint stores under which lease they are called. The stores are public API and
// fencing is not, so the lease travels in the context.
//
// A store that is called under a lease guarantees two things. Before it first reads or writes under that lease, it
// revokes every unfinished write of an earlier holder. And it starts a write only if the lease is still valid after
// that write has become revocable. A write of a former holder is thus either complete before its successor loads, or
// has no effect. See docs/development/adr/0024-fenced-saves.md.
package fence

import (
	"context"
	"errors"
)

// ErrLeaseLost means that nothing was written, because another instance may be active.
var ErrLeaseLost = errors.New("the lease is lost or in doubt")

// Lease is the part of source.Lease that a store needs. Stores compare leases with ==.
type Lease interface{ Valid() bool }

type leaseKey struct{}

// With returns a context for calls under lease.
func With(ctx context.Context, lease Lease) context.Context {
	return context.WithValue(ctx, leaseKey{}, lease)
}

// From returns the lease of ctx, or nil. Calls without a lease are not fenced.
func From(ctx context.Context) Lease {
	lease, _ := ctx.Value(leaseKey{}).(Lease)
	return lease
}

// Check returns ErrLeaseLost if ctx has a lease that is no longer valid.
func Check(ctx context.Context) error {
	if lease := From(ctx); lease != nil && !lease.Valid() {
		return ErrLeaseLost
	}
	return nil
}
