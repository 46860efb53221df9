package pipeline

import (
	"slices"
	"sync"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// maxLoggedEvents bounds a deliveryLog, which a large transaction would otherwise fill without limit.
const maxLoggedEvents = 100_000

// freshAge is the age of the oldest row for which EventID.Fresh is set.
const freshAge = time.Minute

// EventID identifies the row of an event. It retains no part of the event's batch.
type EventID struct {
	Table *source.Table
	ID    []byte
	// Content tells the row from a later one with the same id, and from itself after an update.
	Content evidence.Content
	// Fresh means that the row came from the log soon after its commit, unlike one of a snapshot or a backlog.
	Fresh bool
}

// DeliveryReceiver receives the ids of delivered events. Its methods are called from any goroutine. They must not block
// or call the engine.
type DeliveryReceiver interface {
	// Delivered receives events that the sink has acknowledged and that a saved checkpoint covers. It may keep them.
	Delivered(events []EventID)
	// Missed reports that some events are or may be delivered without being passed to Delivered: there were too many,
	// their session ended before the outcome of its last save was known, or they were released after being parked.
	Missed()
}

// copyEventIDs returns the ids of the messages, except for NULL ids. The copies share one allocation.
func copyEventIDs(rows []source.Row, messages []sink.Message, hasher *evidence.Hasher) []EventID {
	size := 0
	for i := range messages {
		size += len(messages[i].ID)
	}
	events := make([]EventID, 0, len(rows))
	text := make([]byte, 0, size)
	freshSince := time.Now().Add(-freshAge)
	for i := range rows {
		if id := messages[i].ID; id != nil {
			start := len(text)
			text = append(text, id...)
			row := &rows[i]
			events = append(events, EventID{
				Table:   row.Table,
				ID:      slices.Clip(text[start:]),
				Content: hasher.Content(row),
				Fresh:   !row.Tx.Loose && row.Tx.CommitAt.After(freshSince),
			})
		}
	}
	return events
}

// deliveryLog tells a background worker which events are delivered, so that it can mark their rows without searching
// the table. An acknowledgement is not enough for that, because until a checkpoint after the event is saved, a restart
// would publish it again. So the ids wait here:
//
//  1. Three batches are acknowledged, which end at positions 10, 20 and 30. Each adds an entry.
//  2. A checkpoint at 20 is saved. The receiver gets the ids of the first two batches.
//  3. The third entry stays until a checkpoint at 30 or later is saved.
//
// It outlives a session, because the next session or the shutdown may make that save. It is safe for concurrent use.
type deliveryLog struct {
	receiver DeliveryReceiver
	hasher   *evidence.Hasher // only the reader uses it

	mu      sync.Mutex // acquired after the tracker's lock
	entries []loggedBatch
	size    int // the number of events, plus one per entry, so that entries without events count toward the limit too
}

// loggedBatch is what the log keeps of an acknowledged batch.
type loggedBatch struct {
	events []EventID
	end    cursor // after the batch; zero if no checkpoint can end there
}

// settled logs the batch of t, which has joined the settled prefix. end is the cursor that a checkpoint would record
// now.
func (l *deliveryLog) settled(t *ticket, end cursor) {
	// A batch of snapshot rows may have no position. end is then still that of an earlier batch, and a checkpoint at
	// end does not cover these rows.
	if !t.hasPosition() && t.keepsPartial {
		end = cursor{}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	// A batch without events is needed only after others, because the checkpoint that covers them may end with it.
	if len(l.entries) == 0 && len(t.events) == 0 {
		return
	}
	if l.size+len(t.events) > maxLoggedEvents {
		l.discardLocked()
	}
	l.entries = append(l.entries, loggedBatch{events: t.events, end: end})
	l.size += len(t.events) + 1
}

// saved gives the receiver the events that c, a checkpoint that was just saved, covers. previous is the one before it.
func (l *deliveryLog) saved(previous, c checkpoint.Checkpoint) {
	if mayHaveReleased(previous.Parked, c.Parked) {
		l.receiver.Missed()
	}
	if c.Intent() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	covered := l.entriesUpTo(cursorOf(c))
	for _, e := range l.entries[:covered] {
		l.size -= len(e.events) + 1
		if len(e.events) > 0 {
			l.receiver.Delivered(e.events)
		}
	}
	l.entries = slices.Delete(l.entries, 0, covered)
}

// entriesUpTo returns the number of entries up to and including the first that ends at end, or 0 if none does.
// Positions are opaque to the engine, so it can only compare them for equality. The caller must hold l.mu.
func (l *deliveryLog) entriesUpTo(end cursor) int {
	return 1 + slices.IndexFunc(l.entries, func(e loggedBatch) bool { return e.end == end })
}

// discard empties the log, and tells the receiver if it thereby misses events.
func (l *deliveryLog) discard() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.discardLocked()
}

func (l *deliveryLog) discardLocked() {
	if events := l.size - len(l.entries); events > 0 {
		l.receiver.Missed()
	}
	l.entries = nil
	l.size = 0
}

// mayHaveReleased reports whether parked events may have been released between two checkpoints, given their entries
// sorted by ID. The id of a released event does not pass through the deliveryLog, so the only sign is that its entry
// has shrunk or is gone.
func mayHaveReleased(before, after []checkpoint.Parked) bool {
	for i := range before {
		old := &before[i]
		for len(after) > 0 && after[0].ID < old.ID {
			after = after[1:]
		}
		if len(after) == 0 || after[0].ID != old.ID {
			return true
		}
		// The count stays the same if as many events were parked as released. Next, the offset of the entry's first
		// waiting event, advances even then.
		if now := &after[0]; now.Events < old.Events || now.Next > old.Next {
			return true
		}
	}
	return false
}
