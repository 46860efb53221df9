package pipeline

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// ticket stands for one batch between Publish and its acknowledgement.
type ticket struct {
	pos      source.Position // resume point behind the batch; zero inside a transaction
	inside   checkpoint.Done // its last row's place, where pos is zero
	beside   bool            // it has no rows of the log's transactions: what is inside of one stays so behind pos
	rows     int
	bytes    int64
	added    time.Time
	oldest   time.Time      // commit time of the first row
	newest   time.Time      // commit time of the last row
	messages []sink.Message // kept until settled, for counting
	urgent   bool
	again    bool // an old event sent again: it says nothing of the log
	settled  bool
}

// tracker is the FIFO of tickets that turns acknowledgements in any order into
// the settled prefix (I1). It is safe for concurrent use by one adder, one
// saver, and any number of settlers.
type tracker struct {
	limit limits

	mu      sync.Mutex
	queue   []*ticket // queue[head:] are open, oldest first
	head    int
	rows    int   // rows in tickets not yet settled
	bytes   int64 // bytes of those
	open    int   // tickets not yet settled
	pos     source.Position
	saved   source.Position
	covered int             // rows settled up to pos and not saved
	again   int             // of these, old events that were sent again
	beyond  int             // rows settled behind pos, inside a transaction that goes on
	passed  int             // rows settled behind one that is not
	inside  checkpoint.Done // rows of the prefix behind pos
	kept    checkpoint.Done // exactly-once: what of that is saved
	since   time.Time       // exactly-once: when the first of the rows that are not committed was settled
	waiting time.Time       // exactly-once: commit time of the oldest row that is not committed in Kafka
	urgent  bool            // the server waits for pos
	newest  time.Time       // commit time of the last row of the prefix
	err     error           // first failure; nothing settles the prefix past it
	failed  int             // tickets that failed
	changes int             // counts what else is to be saved …
	kepts   int             // … and what of it is

	room    chan struct{} // size 1: something left or was saved
	changed chan struct{} // size 1: the prefix, the failure, or the number of open tickets changed
}

// limits bound what is read and not acknowledged, and what is acknowledged and not saved.
type limits struct {
	events  int
	bytes   int64
	unsaved int
	inside  bool // exactly-once: a place inside a transaction is saved, not only at a stop
}

func newTracker(l limits, from source.Position, done checkpoint.Done) *tracker {
	return &tracker{limit: l, pos: from, saved: from, inside: done, kept: done, room: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
}

// add waits for room and appends t; after a failure it returns errOver. A ticket larger than the limits passes
// alone. A ticket without rows needs no room and settles by itself.
func (k *tracker) add(ctx context.Context, t *ticket) error {
	for {
		k.mu.Lock()
		if k.err != nil {
			k.mu.Unlock()
			return errOver
		}
		if k.fits(t) {
			t.added = time.Now()
			k.queue = append(k.queue, t)
			k.rows += t.rows
			k.bytes += t.bytes
			k.open++
			k.mu.Unlock()
			if t.rows == 0 {
				k.settle(t, nil)
			}
			return nil
		}
		k.mu.Unlock()
		select {
		case <-k.room:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// idle returns when nothing is open, or with errOver after a failure. It is called
// by the one that adds.
func (k *tracker) idle(ctx context.Context) error {
	for {
		k.mu.Lock()
		open, err := k.open, k.err
		k.mu.Unlock()
		switch {
		case err != nil:
			return errOver
		case open == 0:
			return nil
		}
		select {
		case <-k.room:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (k *tracker) fits(t *ticket) bool {
	if t.rows == 0 {
		return true
	}
	// Only rows a save would cover, or will when one that waits is through, count here: inside a huge transaction there
	// is nothing to save yet, and waiting for it would never end.
	if k.full() {
		return false
	}
	return k.rows == 0 || (k.rows+t.rows <= k.limit.events && k.bytes+t.bytes <= k.limit.bytes)
}

// full reports whether as much is delivered and not saved as may be. What has passed
// an event that waits counts too: a crash would repeat it.
func (k *tracker) full() bool { return k.covered >= k.limit.unsaved-k.passed }

// settle records the outcome of t and moves the settled prefix. A failed
// ticket never leaves the queue, so the prefix never passes it (I1).
func (k *tracker) settle(t *ticket, err error) {
	k.mu.Lock()
	k.rows -= t.rows
	k.bytes -= t.bytes
	k.open--
	t.messages = nil
	if err == nil {
		t.settled = true
		k.passed += t.rows
	} else {
		k.failed++
		if k.err == nil || errors.Is(k.err, errLeaseLost) { // that the sink failed counts more
			k.err = err
		}
	}
	for k.head < len(k.queue) && k.queue[k.head].settled {
		k.pop()
	}
	k.mu.Unlock()
	wake(k.room)
	wake(k.changed)
}

// withdraw takes back t, which is the only one that is open, as if it had never been added.
func (k *tracker) withdraw(t *ticket) {
	k.mu.Lock()
	k.rows -= t.rows
	k.bytes -= t.bytes
	k.open--
	k.queue, k.head = k.queue[:0], 0
	k.mu.Unlock()
	wake(k.room)
	wake(k.changed)
}

func (k *tracker) pop() {
	t := k.queue[k.head]
	k.queue[k.head] = nil
	k.head++
	k.passed -= t.rows
	if k.head == len(k.queue) {
		k.queue, k.head = k.queue[:0], 0
	} else if k.head >= 1024 && k.head*2 >= len(k.queue) {
		k.queue, k.head = append(k.queue[:0], k.queue[k.head:]...), 0
	}
	if t.again { // a crash would repeat them, though the place does not move
		k.covered += t.rows
		k.again += t.rows
		return
	}
	k.beyond += t.rows
	if t.rows > 0 {
		k.newest = t.newest
	}
	if t.rows > 0 {
		k.inside = t.inside
	}
	if k.limit.inside && t.rows > 0 && k.waiting.IsZero() {
		k.waiting, k.since = t.oldest, time.Now()
	}
	if t.pos != "" { // I3: only commit boundaries move the place
		k.pos = t.pos
		if !t.beside {
			k.inside = checkpoint.Done{}
		}
		k.urgent = k.urgent || t.urgent
	}
	if t.pos != "" || k.limit.inside {
		k.covered += k.beyond
		k.beyond = 0
	}
}

// progress is what the saver acts on.
type progress struct {
	pos    source.Position // settled prefix
	rows   int             // rows a save of pos would cover
	inside checkpoint.Done // rows settled behind pos, in a transaction that goes on
	moved  bool            // pos, or with exactly-once inside, differs from what is saved, or something else does
	again  int             // of rows, old events that were sent again
	other  bool            // that is something else
	change int             // what else is to be saved, up to here
	since  time.Time       // exactly-once: when the first of rows was settled
	urgent bool
	open   int   // tickets without an outcome
	failed int   // tickets that failed
	err    error // the first failure
}

func (k *tracker) progress() progress {
	k.mu.Lock()
	defer k.mu.Unlock()
	return progress{
		pos: k.pos, inside: k.inside, since: k.since, rows: k.covered, moved: k.pos != k.saved || k.limit.inside && k.inside != k.kept || k.changes != k.kepts || k.again > 0,
		again: k.again, other: k.changes != k.kepts, change: k.changes, urgent: k.urgent, open: k.open, failed: k.failed, err: k.err,
	}
}

// stored says that p, a value progress returned, is now in the store.
func (k *tracker) stored(p progress) {
	k.mu.Lock()
	k.saved, k.kept, k.kepts = p.pos, p.inside, p.change
	k.covered -= p.rows
	k.again -= p.again
	k.waiting = time.Time{}
	if k.covered > 0 {
		k.waiting, k.since = k.newest, time.Now()
	}
	if k.pos == p.pos || p.urgent { // what came since asks anew
		k.urgent = false
	}
	k.mu.Unlock()
	wake(k.room)
}

// touch says that something else than the place is to be saved.
func (k *tracker) touch() {
	k.mu.Lock()
	k.changes++
	k.mu.Unlock()
	wake(k.changed)
}

// hurry has what is settled saved at once: somebody waits for it.
func (k *tracker) hurry() {
	k.mu.Lock()
	was := k.urgent
	k.urgent = true
	k.mu.Unlock()
	if !was {
		wake(k.changed)
	}
}

// fill writes the tracker's part of a Status.
func (k *tracker) fill(s *Status) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s.Settled = k.pos
	s.InFlightEvents, s.InFlightBytes = k.rows, k.bytes
	s.UnsavedEvents = k.covered + k.beyond + k.passed
	s.SettledCommit = k.newest
	s.WindowFull = k.full()
	s.OldestCommit = k.waiting
	for _, t := range k.queue[k.head:] {
		if t.settled || t.rows == 0 {
			continue
		}
		if s.OldestCommit.IsZero() {
			s.OldestCommit = t.oldest
		}
		if len(t.messages) > 0 {
			first := &t.messages[0]
			s.Oldest = &sink.Unanswered{Topic: first.Topic, Partition: -1, ID: idText(first.ID), Since: t.added}
		}
		break
	}
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
