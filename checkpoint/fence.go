package checkpoint

import (
	"errors"
	"fmt"
)

// ErrLeaseLost means that nothing was written, because another instance may be active.
var ErrLeaseLost = errors.New("the lease is lost or in doubt")

// Lease is the part of database.Lease that a store needs to refuse the writes of an instance that has lost it. Stores
// compare leases with ==. A store that is called under a lease guarantees two things:
//
//   - Before it first reads or writes under that lease, it revokes every unfinished write of an earlier holder.
//   - It first makes a write of its own revocable, then checks that the lease is still valid, and only then writes.
//
// A write of a former holder is thus either complete before its successor loads, or has no effect.
// See docs/development/adr/0024-fenced-saves.md.
type Lease interface {
	Valid() bool
	LossCause() error
}

// LeaseLost returns ErrLeaseLost with the text of its cause. The cause is not wrapped, because a lost lease is temporary
// whatever ended it.
func LeaseLost(lease Lease) error {
	cause := lease.LossCause()
	if cause == nil {
		return ErrLeaseLost
	}
	return fmt.Errorf("%w: %s", ErrLeaseLost, cause.Error())
}

// CheckLease returns ErrLeaseLost if lease is no longer valid. A nil lease passes, because calls without one are not
// fenced.
func CheckLease(lease Lease) error {
	if lease != nil && !lease.Valid() {
		return LeaseLost(lease)
	}
	return nil
}
