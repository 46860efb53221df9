package pipeline

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
)

// Feed reports an engine's durable progress to background workers, without ever waiting for them.
// It is safe for concurrent use. The methods that a session calls do nothing on a nil Feed.
type Feed struct {
	leases    chan database.Lease
	delivered *deliveryLog // nil without a DeliveryReceiver
	waiting   atomic.Int32 // the number of calls of NextSaved that have not returned

	// Only the supervisor's goroutine uses these.
	sessionLease  database.Lease // of the latest session
	reportedLease database.Lease // the latest one sent to leases

	mu      sync.Mutex
	latest  checkpoint.Checkpoint
	changed chan struct{} // closed when latest is replaced
}

// NewFeed returns the Feed of the engine that will be built from c, which it modifies. receiver may be nil.
func NewFeed(c *Config, receiver DeliveryReceiver) *Feed {
	f := &Feed{leases: make(chan database.Lease, 1), changed: make(chan struct{})}
	if receiver != nil {
		f.delivered = &deliveryLog{receiver: receiver, hasher: evidence.NewHasher(c.Published)}
	}

	// A checkpoint becomes durable in one of two ways, and both must reach the Feed: a save by leasedStore, which
	// finds the Feed in c, or a commit of the sink's transaction.
	c.feed = f
	if c.Transactions != nil {
		transactions := *c.Transactions
		originalSaved := c.Transactions.Saved
		transactions.Saved = func(committed checkpoint.Checkpoint) {
			originalSaved(committed)
			f.saved(committed)
		}
		c.Transactions = &transactions
	}
	return f
}

// Leases yields each lease once, when the engine first becomes active under it. A lease that nobody has received is
// replaced by the next.
func (f *Feed) Leases() <-chan database.Lease { return f.leases }

// NextSaved returns the checkpoint that the engine last saved or resumed from. It blocks while that is equal to
// previous, which is zero at first.
func (f *Feed) NextSaved(ctx context.Context, previous checkpoint.Checkpoint) (checkpoint.Checkpoint, error) {
	f.waiting.Add(1)
	defer f.waiting.Add(-1)
	for {
		f.mu.Lock()
		latest := f.latest
		changed := f.changed
		f.mu.Unlock()
		if !latest.Equal(previous) {
			return latest, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return checkpoint.Checkpoint{}, context.Cause(ctx)
		}
	}
}

// Awaited reports whether a worker is waiting in NextSaved.
func (f *Feed) Awaited() bool { return f.waiting.Load() > 0 }

// saved makes c the latest checkpoint, and wakes the callers of NextSaved.
func (f *Feed) saved(c checkpoint.Checkpoint) {
	f.mu.Lock()
	previous := f.latest
	f.latest = c
	close(f.changed)
	f.changed = make(chan struct{})
	f.mu.Unlock()
	if f.delivered != nil {
		f.delivered.saved(previous, c)
	}
}

// sessionStarted makes from, the stored checkpoint, the latest one. It returns the deliveryLog in which the session
// must record the acknowledged events, or nil if nobody receives them.
func (f *Feed) sessionStarted(lease database.Lease, from checkpoint.Checkpoint) *deliveryLog {
	if f == nil {
		return nil
	}
	if lease != f.sessionLease { // another instance or an operator may have moved the position
		f.sessionLease = lease
		f.discardUnsaved()
	}
	f.saved(from)
	return f.delivered
}

// activated sends lease to Leases, unless it has done so before.
func (f *Feed) activated(lease database.Lease) {
	if f == nil || lease == f.reportedLease {
		return
	}
	f.reportedLease = lease
	// Remove a lease that nobody has received. There is no other sender, so the send then cannot block.
	select {
	case <-f.leases:
	default:
	}
	f.leases <- lease
}

// discardUnsaved forgets the acknowledged events that no checkpoint covers.
func (f *Feed) discardUnsaved() {
	if f != nil && f.delivered != nil {
		f.delivered.discard()
	}
}
