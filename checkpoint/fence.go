package checkpoint

import (
	"errors"
	"fmt"
)

// ErrLeaseLost means that nothing was written, because another instance may be active.
var ErrLeaseLost = errors.New("the lease is lost or in doubt")

// Lease is the part of database.Lease that a store needs. Stores compare leases with ==.
type Lease interface{ Valid() bool }

// LossExplainer is implemented by the built-in leases.
type LossExplainer interface {
	// LossCause says why the lease was found to be invalid.
	LossCause() error
}

// LossCause returns why a lease was found to be invalid, or nil if it does not say.
func LossCause(lease Lease) error {
	if explainer, ok := lease.(LossExplainer); ok {
		return explainer.LossCause()
	}
	return nil
}

// LeaseLost returns ErrLeaseLost with the text of its cause. The cause is not wrapped, because a lost lease is temporary
// whatever ended it.
func LeaseLost(lease Lease) error {
	cause := LossCause(lease)
	if cause == nil {
		return ErrLeaseLost
	}
	return fmt.Errorf("%w: %s", ErrLeaseLost, cause.Error())
}

// CheckLease returns ErrLeaseLost if lease is no longer valid. A nil lease passes, because calls without one are not fenced.
func CheckLease(lease Lease) error {
	if lease != nil && !lease.Valid() {
		return LeaseLost(lease)
	}
	return nil
}
