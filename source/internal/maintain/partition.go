package maintain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
)

// Values of database.Partition.Keep: the reasons why a purge does not drop a partition.
const (
	KeepNotRange  = "it is not a range partition on one time column or generated integer"
	KeepUnbounded = "it has no upper bound"
	KeepLast      = "it is the last partition"
	KeepOpen      = "it can still receive young rows"
)

// PartitionAge returns how long ago a partition's time range must have ended for it to be dropped. That is at least a
// minute, because an open transaction can still insert a row that is dated with the transaction's start.
func PartitionAge(olderThan time.Duration) time.Duration { return max(olderThan, time.Minute) }

// TooLargeError reports that a partition is too large to drop. Before a drop, it is locked and its rows are compared
// with those that were proven delivered, which here would keep the application waiting. Once the partition has been
// emptied, it can be dropped.
func TooLargeError(partition string) error {
	return fmt.Errorf("partition %s is too large to compare under a lock: %w", partition, database.ErrPartitionChanged)
}

const (
	// HolderPatience is how long a table's other users get to finish before a drop gives up. No lock is requested
	// meanwhile, so the application does not wait.
	HolderPatience = 2 * time.Second
	// HolderPoll is the time between two looks at them.
	HolderPoll = 50 * time.Millisecond
	// briefHold is the longest that a transaction may last for a lock request to be queued behind it.
	briefHold = 500 * time.Millisecond

	maxNamedHolders = 3
)

// Holder is another session's transaction that uses a table.
type Holder struct {
	Transaction string   // differs between the transactions of one session
	Session     string   // the id that the server's KILL or pg_terminate_backend takes; "" for a prepared transaction
	Details     []string // such as the program and the user; empty ones are omitted
}

func (h Holder) String() string {
	if h.Session == "" {
		return "a prepared transaction"
	}
	details := slices.DeleteFunc(slices.Clone(h.Details), func(d string) bool { return d == "" })
	if len(details) == 0 {
		return "session " + h.Session
	}
	return fmt.Sprintf("session %s (%s)", h.Session, strings.Join(details, ", "))
}

// NameHolders describes the first few sessions.
func NameHolders(holders []Holder) string {
	var names []string
	for _, h := range holders {
		if name := h.String(); len(names) < maxNamedHolders && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return strings.Join(names, " and ")
}

// StillHolding returns the transactions of before that are also in now.
func StillHolding(before, now []Holder) []Holder {
	return slices.DeleteFunc(now, func(h Holder) bool {
		return !slices.ContainsFunc(before, func(b Holder) bool { return b.Transaction == h.Transaction })
	})
}

// InUseFault returns the error for a table that could not be locked. by names the sessions that use the table, and is
// empty if none is known.
func InUseFault(table, by string, parts ...fault.Advice) error {
	by = cmp.Or(by, "another session")
	return fault.New(fault.CodeNotReached, fault.ExitFailure, database.ErrLockTimeout, fmt.Sprintf("table %s is in use by %s", table, by), parts...)
}

// WhenFree calls locked, which takes the exclusive lock on a table that dropping a partition needs, at most once.
// holders lists the transactions that are using the table now.
//
// While a request for such a lock waits, every insert waits behind it. WhenFree therefore first watches the table's
// holders, and calls locked only when it has seen all of them finish quickly. If some keep the table for too long, or
// if locked times out, it returns an InUseFault.
func WhenFree(ctx context.Context, table string, holders func() ([]Holder, error), locked func() error) error {
	var lasting []Holder
	for range HolderPatience / briefHold { // each round that finds a lasting holder takes briefHold
		var err error
		lasting, err = lastingHolders(ctx, holders)
		if err != nil {
			return err
		}
		if len(lasting) == 0 {
			break
		}
	}
	if len(lasting) > 0 {
		return InUseFault(table, NameHolders(lasting))
	}

	err := locked()
	if !errors.Is(err, database.ErrLockTimeout) {
		return err // nil if it has succeeded
	}

	// A long transaction has begun since the last look. Find it, so that the error can name it.
	lasting, err = lastingHolders(ctx, holders)
	if err != nil {
		return err
	}
	return InUseFault(table, NameHolders(lasting))
}

// lastingHolders returns the current holders that are still there after briefHold.
func lastingHolders(ctx context.Context, holders func() ([]Holder, error)) ([]Holder, error) {
	lasting, err := holders()
	if err != nil {
		return nil, err
	}
	for waited := time.Duration(0); len(lasting) > 0 && waited < briefHold; waited += HolderPoll {
		if err := retry.Sleep(ctx, HolderPoll); err != nil {
			return nil, err
		}
		now, err := holders()
		if err != nil {
			return nil, err
		}
		lasting = StillHolding(lasting, now)
	}
	return lasting, nil
}
