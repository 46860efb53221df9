// Package fence lets the built-in checkpoint stores refuse the writes of an instance that has lost its lease. A caller
// binds its lease to a store with capability.Store.Under.
//
// A store that is called under a lease guarantees two things:
//
//   - Before it first reads or writes under that lease, it revokes every unfinished write of an earlier holder.
//   - It first makes a write of its own revocable, then checks that the lease is still valid, and only then writes.
//
// A write of a former holder is thus either complete before its successor loads, or has no effect.
// See docs/development/adr/0024-fenced-saves.md.
package fence

import (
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

// Check returns ErrLeaseLost if lease is no longer valid. A nil lease passes, because calls without one are not fenced.
func Check(lease Lease) error {
	if lease != nil && !lease.Valid() {
		return Lost(lease)
	}
	return nil
}
