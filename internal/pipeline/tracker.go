package pipeline

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// cursor is an exact point in the stream: a position plus the first rows of the next transaction.
type cursor struct {
	pos     source.Position
	partial checkpoint.Done // zero at a commit boundary
}

// cursorOf returns the point up to which c records delivery.
func cursorOf(c checkpoint.Checkpoint) cursor { return cursor{pos: c.Position, partial: c.Done} }

func (c cursor) insideTx() bool { return c.partial != checkpoint.Done{} }

// ticket stands for one batch in the tracker. It is in flight until the sink reports its result, and settled if that is
// a success.
type ticket struct {
	pos          source.Position // after the batch; zero inside a transaction
	partial      checkpoint.Done // inside a transaction: its rows up to the end of the batch
	keepsPartial bool            // it is empty or holds snapshot rows, so pos does not reset cursor.partial
	replay       bool            // it holds released dead letters and does not move the cursor
	urgent       bool            // the server is waiting for the confirmation of pos
	settled      bool
	rows         int
	bytes        int64
	addedAt      time.Time
	oldestCommit time.Time      // when its first row committed in the database
	newestCommit time.Time      // likewise, its last row
	messages     []sink.Message // for the status, while in flight
	events       []EventID      // of the published rows, if the tracker has a deliveryLog
}

// hasPosition reports whether the batch ends at a position, rather than inside a database transaction.
func (t *ticket) hasPosition() bool { return t.pos != "" }

// limits bound the rows in flight and the rows that are acknowledged but not saved.
type limits struct {
	events        int   // in flight
	bytes         int64 // in flight
	unsaved       int   // rows; this limit is called the window
	savesInsideTx bool  // exactly-once: routine saves may end inside a transaction
}

// tracker finds the position that may be saved, and makes the reader wait while too many rows are unacknowledged or
// unsaved.
//
// Many batches are in flight at once, and acknowledgements arrive in any order. A restart continues from the saved
// position, so every row before it must be delivered (I1). The tracker keeps a queue of tickets, and only the end of
// its settled prefix may be saved:
//
//  1. Batches A, B and C are sent, which end at positions 10, 20 and 30.
//  2. C is acknowledged. Nothing can be saved, because a restart from 30 would lose A and B.
//  3. A is acknowledged. The prefix ends at 10.
//  4. B is acknowledged, and the prefix ends at 30. If B had failed, it would have stayed at 10.
//
// It is safe for one goroutine that adds and waits (the reader), one that saves, and any number that settle.
type tracker struct {
	limits    limits
	delivered *deliveryLog  // may be nil
	mayAdd    chan struct{} // signals the adding goroutine: a ticket finished or a save succeeded
	changed   chan struct{} // signals the saving goroutine: it may have something to do

	mu    sync.Mutex
	queue []*ticket // queue[head:] follows the settled prefix, oldest first
	head  int

	batchesInFlight int
	rowsInFlight    int
	bytesInFlight   int64

	// Settled rows that are not saved. A row is outOfOrder until the prefix reaches it, then midTx until the prefix
	// reaches a point at which a save may end, and then savable.
	savable    int // would be covered by a save now
	replayed   int // the part of savable that came from dead letters
	midTx      int // in the prefix, but after its last commit boundary
	outOfOrder int // after a ticket that has not settled

	settled           cursor // end of the prefix
	saved             cursor
	changes           int       // counts the calls of noteChange
	savedChanges      int       // how many of those a save has covered
	urgent            bool      // save without waiting for the interval
	urgentTickets     int       // counts those that have settled
	newestCommit      time.Time // of the last row of the prefix
	oldestUncommitted time.Time // exactly-once: database commit time of the oldest row not committed in Kafka
	uncommittedSince  time.Time // exactly-once: when that row settled

	err           error // first failure
	failedBatches int

	draining bool // no more tickets are added
}

func newTracker(l limits, start cursor) *tracker {
	return &tracker{
		limits:  l,
		settled: start,
		saved:   start,
		mayAdd:  make(chan struct{}, 1),
		changed: make(chan struct{}, 1),
	}
}

// add waits until t fits and appends it. After a failure it returns errSessionEnded. A ticket that exceeds the limits
// is admitted when nothing else is in flight. A ticket without rows always fits and settles immediately.
func (k *tracker) add(ctx context.Context, t *ticket) error {
	err := k.wait(ctx, func() bool {
		if !k.fits(t) {
			return false
		}
		t.addedAt = time.Now()
		k.queue = append(k.queue, t)
		k.rowsInFlight += t.rows
		k.bytesInFlight += t.bytes
		k.batchesInFlight++
		return true
	})
	if err != nil {
		return err
	}
	if t.rows == 0 {
		k.settle(t, nil)
	}
	return nil
}

// fits reports whether the limits allow t to be added now.
func (k *tracker) fits(t *ticket) bool {
	switch {
	case t.rows == 0:
		return true
	case k.windowFull():
		return false
	case k.rowsInFlight == 0: // a batch above the limits goes alone, or it would wait forever
		return true
	}
	return k.rowsInFlight+t.rows <= k.limits.events && k.bytesInFlight+t.bytes <= k.limits.bytes
}

// windowFull reports whether the limit on unsaved rows is reached. Rows that settled out of order count, because a
// crash would duplicate them. Rows inside an unfinished transaction do not: no save could cover them, so the wait would
// never end.
func (k *tracker) windowFull() bool { return k.savable >= k.limits.unsaved-k.outOfOrder }

// settle records the result of t and extends the settled prefix. A failed ticket never leaves the queue, so the prefix
// never passes it (I1).
func (k *tracker) settle(t *ticket, err error) {
	k.mu.Lock()
	before := k.saveState()
	t.messages = nil
	if err == nil {
		t.settled = true
		k.outOfOrder += t.rows // until advance reaches it
	} else {
		k.failedBatches++
		if k.err == nil || errors.Is(k.err, errLeaseLost) { // a sink failure takes precedence
			k.err = err
		}
	}
	k.extendPrefix()

	// Most acknowledgements only add to a save that is already scheduled, which is not worth a wakeup.
	wakeSaver := err != nil || k.draining || k.saveState() != before
	k.releaseAndUnlock(t)
	if wakeSaver {
		signal(k.changed)
	}
}

// extendPrefix moves the settled tickets at the front of the queue into the settled prefix.
func (k *tracker) extendPrefix() {
	for k.head < len(k.queue) && k.queue[k.head].settled {
		k.advance(k.pop())
	}
}

// advance appends t to the settled prefix.
func (k *tracker) advance(t *ticket) {
	k.outOfOrder -= t.rows
	if t.replay { // the cursor stays, but a crash before the next save would duplicate these rows
		k.savable += t.rows
		k.replayed += t.rows
		return
	}
	if t.rows > 0 {
		k.midTx += t.rows
		k.newestCommit = t.newestCommit
		k.settled.partial = t.partial
		if k.limits.savesInsideTx && k.oldestUncommitted.IsZero() {
			k.oldestUncommitted = t.oldestCommit
			k.uncommittedSince = time.Now()
		}
	}
	if t.hasPosition() { // I3: only a commit boundary moves the position
		k.settled.pos = t.pos
		if !t.keepsPartial {
			k.settled.partial = checkpoint.Done{}
		}
		if t.urgent {
			k.urgent = true
			k.urgentTickets++
		}
	}
	if t.hasPosition() || k.limits.savesInsideTx { // a save may end here
		k.savable += k.midTx
		k.midTx = 0
	}
	if k.delivered != nil {
		k.delivered.settled(t, k.settled)
	}
}

// pop removes the oldest ticket from the queue.
func (k *tracker) pop() *ticket {
	// Under load the queue may never be empty. Its tickets are then moved to the front once this many slots,
	// and at least half of all, are unused.
	const minUnused = 1024

	t := k.queue[k.head]
	k.queue[k.head] = nil
	k.head++
	if k.head == len(k.queue) {
		k.queue = k.queue[:0]
		k.head = 0
	} else if k.head >= minUnused && k.head*2 >= len(k.queue) {
		k.queue = append(k.queue[:0], k.queue[k.head:]...)
		k.head = 0
	}
	return t
}

// withdraw undoes the addition of t, which is in flight.
func (k *tracker) withdraw(t *ticket) {
	k.mu.Lock()
	i := slices.Index(k.queue, t)
	k.queue = slices.Delete(k.queue, i, i+1)
	k.extendPrefix()
	k.releaseAndUnlock(t)
	signal(k.changed)
}

// releaseAndUnlock frees the buffer space of t and wakes the adding goroutine.
func (k *tracker) releaseAndUnlock(t *ticket) {
	k.rowsInFlight -= t.rows
	k.bytesInFlight -= t.bytes
	k.batchesInFlight--
	k.mu.Unlock()
	signal(k.mayAdd)
}

// saveState has what the saving goroutine reacts to. settle compares it before and after an acknowledgement, and need
// not wake that goroutine if it is the same. The state decides when the next save is due, and also shows whether
// publishing has got past an event at which it had stopped.
type saveState struct {
	partial        checkpoint.Done
	dirty          bool
	urgent         bool
	anyRows        bool // a save would cover rows
	streamRows     bool // some of those are from the stream, as opposed to dead letters
	windowHalfFull bool
}

func (k *tracker) saveState() saveState {
	return saveState{
		partial:        k.settled.partial,
		dirty:          k.dirty(),
		urgent:         k.urgent,
		anyRows:        k.savable > 0,
		streamRows:     k.savable > k.replayed,
		windowHalfFull: k.savable*2 >= k.limits.unsaved,
	}
}

// setDraining declares that no more tickets are added. The saving goroutine then waits for those in flight, so from now
// on settle wakes it for each one.
func (k *tracker) setDraining() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.draining = true
}

// setMessages replaces the messages that the status shows for t, which is in flight.
func (k *tracker) setMessages(t *ticket, messages []sink.Message) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t.messages = messages
}

func (k *tracker) waitIdle(ctx context.Context) error {
	return k.wait(ctx, func() bool { return k.batchesInFlight == 0 })
}

// waitSaved waits until nothing is in flight and everything is saved. It requests an immediate save.
func (k *tracker) waitSaved(ctx context.Context) error {
	return k.wait(ctx, func() bool {
		if k.batchesInFlight != 0 {
			return false
		}
		if !k.dirty() {
			return true
		}
		if !k.urgent {
			k.urgent = true
			signal(k.changed)
		}
		return false
	})
}

// wait blocks until done, which runs under the lock, returns true. After a failure it returns errSessionEnded.
func (k *tracker) wait(ctx context.Context, done func() bool) error {
	for {
		k.mu.Lock()
		if k.err != nil {
			k.mu.Unlock()
			return errSessionEnded
		}
		finished := done()
		k.mu.Unlock()
		if finished {
			return nil
		}
		select {
		case <-k.mayAdd:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// dirty reports whether there is anything to save.
func (k *tracker) dirty() bool {
	switch {
	case k.settled.pos != k.saved.pos:
		return true
	case k.limits.savesInsideTx && k.settled.partial != k.saved.partial:
		return true
	}
	return k.hasUnsavedChanges() || k.replayed > 0
}

func (k *tracker) hasUnsavedChanges() bool { return k.changes != k.savedChanges }

// progress is a snapshot of a tracker.
type progress struct {
	cursor                     // end of the settled prefix
	savable          int       // rows that a save would cover
	replayed         int       // the part of savable that came from dead letters
	dirty            bool      // there is something to save
	unsavedChanges   bool      // noteChange was called since the last save
	changes          int       // calls of noteChange so far
	urgent           bool      // save without waiting for the interval
	urgentTickets    int       // settled so far
	uncommittedSince time.Time // exactly-once: when the oldest uncommitted row settled
	batchesInFlight  int
	failedBatches    int
	err              error // first failure
}

// sinkFailed reports whether the sink failed and must be closed. A ticket that was withheld because the lease was in
// doubt says nothing about the sink.
func (p *progress) sinkFailed() bool { return p.err != nil && !errors.Is(p.err, errLeaseLost) }

// unsettled reports whether any batch is still in flight or has failed.
func (p *progress) unsettled() bool { return p.batchesInFlight > 0 || p.err != nil }

func (k *tracker) progress() progress {
	k.mu.Lock()
	defer k.mu.Unlock()
	return progress{
		cursor:           k.settled,
		savable:          k.savable,
		replayed:         k.replayed,
		dirty:            k.dirty(),
		unsavedChanges:   k.hasUnsavedChanges(),
		changes:          k.changes,
		urgent:           k.urgent,
		urgentTickets:    k.urgentTickets,
		uncommittedSince: k.uncommittedSince,
		batchesInFlight:  k.batchesInFlight,
		failedBatches:    k.failedBatches,
		err:              k.err,
	}
}

// recordSaved records that p is in the checkpoint store. Whatever has settled since p was taken remains unsaved.
func (k *tracker) recordSaved(p progress) {
	k.mu.Lock()
	k.saved = p.cursor
	k.savedChanges = p.changes
	k.savable -= p.savable
	k.replayed -= p.replayed
	k.oldestUncommitted = time.Time{}
	if k.savable > 0 { // rows have settled during the save; the newest one's commit time stands in for the oldest one's
		k.oldestUncommitted = k.newestCommit
		k.uncommittedSince = time.Now()
	}
	// An urgent ticket that settled during the save needs another one, if its position is after p. If waitSaved has
	// asked meanwhile, it asks again.
	if k.urgentTickets == p.urgentTickets || k.settled.pos == p.pos {
		k.urgent = false
	}
	k.mu.Unlock()
	signal(k.mayAdd)
}

// noteChange requests a save although the position has not moved, because another part of the checkpoint.Checkpoint has
// changed: Parked, Ledger, Tally or Offsets.
func (k *tracker) noteChange() {
	k.mu.Lock()
	k.changes++
	k.mu.Unlock()
	signal(k.changed)
}

// fillStatus sets the fields of s that the tracker owns.
func (k *tracker) fillStatus(s *Status) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s.Settled = k.settled.pos
	s.SettledCommit = k.newestCommit
	s.InFlightEvents = k.rowsInFlight
	s.InFlightBytes = k.bytesInFlight
	s.UnsavedEvents = k.savable + k.midTx + k.outOfOrder
	s.WindowFull = k.windowFull()
	s.OldestCommit = k.oldestUncommitted

	// Describe the oldest batch that is not acknowledged.
	for _, t := range k.queue[k.head:] {
		if t.settled || t.rows == 0 {
			continue
		}
		if s.OldestCommit.IsZero() {
			s.OldestCommit = t.oldestCommit
		}
		s.oldestSentAt = t.addedAt
		if len(t.messages) > 0 {
			first := &t.messages[0]
			s.OldestInFlight = &sink.Unanswered{
				Topic:     first.Topic,
				Partition: -1, // unknown
				ID:        parking.IDText(first.ID),
				Since:     t.addedAt,
			}
		}
		break
	}
}

// signal wakes the receiver of a channel of capacity 1 without blocking.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
