package database

import (
	"context"
	"strings"
)

// Lease is the right to be the only active reader. It is safe for concurrent use.
type Lease interface {
	// Done is closed when the lease may have been lost.
	Done() <-chan struct{}
	// Valid is checked immediately before each publish and each save. Done alone is not enough: a process that wakes
	// from a freeze runs before its timers fire.
	Valid() bool
	// LossCause says why the lease was found to be invalid, or returns nil if that is unknown.
	LossCause() error
	// Session returns the id of the database session that holds the lease; see HasSession.
	Session() string
	// Release gives up the lease. It returns no later than when ctx ends.
	Release(ctx context.Context) error

	// Signaled reports whether another instance gives one of the signals. It is false if the database does not say.
	// The first call withdraws the offer that this instance has made as a standby.
	Signaled(ctx context.Context, signals ...Signal) bool
	// Wanted reports whether the last heartbeat has found another session giving the signal Borrowing. It does no I/O.
	Wanted() bool
	// GiveWay releases the lease, and gives the signal GaveWay. It returns when a standby has had the time to take the
	// lease, or when ctx ends.
	GiveWay(ctx context.Context)
}

// Signal is something that an instance tells the other instances of its connector. It is a lock like a label (see
// Checker.HeldLabels), on the session that holds or awaits the lease, and so ends with that session. Its text
// names the lock, and must not change.
type Signal string

// The signals. A standby gives at most one of the first two, which is its offer.
const (
	NoSignal Signal = ""
	// ReachesKafka is the offer of a standby that reaches Kafka, and whose check has found no fault.
	ReachesKafka Signal = "standby reaches Kafka"
	// CanContinue is the offer of such a standby once it has read the connector's checkpoint.
	CanContinue Signal = "standby can continue"
	// GaveWay tells the next holder of the lease why it has become free.
	GaveWay Signal = "holder gave way"
	// Borrowing is given by `outboxd recover` while it awaits or holds the lease. The holder then releases the lease, and
	// no other session takes it. Only one session at a time can give this signal, and it never withdraws it.
	Borrowing Signal = "command borrows the lease"
)

// Borrower begins the description of a holder of the lease that gives the signal Borrowing.
const Borrower = "`outboxd recover`"

// IsBorrower reports whether the holder that Source.Acquire has named is a command that gives the signal Borrowing.
func IsBorrower(holder string) bool { return strings.HasPrefix(holder, Borrower) }

// HasSession reports whether the holder that Source.Acquire has named is the one whose Lease.Session is session. In a
// multi-primary cluster, the name of the holder's node follows the id.
func HasSession(holder, session string) bool {
	_, id, _ := strings.Cut(holder, " (database session ")
	return session != "" && (id == session+")" || strings.HasPrefix(id, session+" on "))
}
