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
	"fmt"
)

// ErrLeaseLost means that nothing was written, because another instance may be active.
var ErrLeaseLost = errors.New("the lease is lost or in doubt")

// Lease is the part of source.Lease that a store needs. Stores compare leases with ==.
type Lease interface{ Valid() bool }

// LossExplainer is implemented by the built-in leases.
type LossExplainer interface {
	// LossCause says why the lease was found to be invalid.
	LossCause() error
}

// Cause returns why a lease was found to be invalid, or nil if it does not say.
func Cause(lease Lease) error {
	if explainer, ok := lease.(LossExplainer); ok {
		return explainer.LossCause()
	}
	return nil
}

// Lost returns ErrLeaseLost with the text of its cause. The cause is not wrapped, because a lost lease is temporary
// whatever ended it.
func Lost(lease Lease) error {
	cause := Cause(lease)
	if cause == nil {
		return ErrLeaseLost
	}
	return fmt.Errorf("%w: %s", ErrLeaseLost, cause.Error())
}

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
		return Lost(lease)
	}
	return nil
}
