package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	saveTimeout = 10 * time.Second // equal to the time for which a lease is trusted
	// saveGrace is how long the engine still waits for a save after its context has ended.
	saveGrace = time.Second
)

// checkpointer builds and stores checkpoints, and remembers across sessions what is settled and what is saved.
//
// Two things complicate that. A save that seems to fail may have been stored anyway. And while this instance is without
// the lease, another may publish and save. So an instance must recognize its own saves; see adoptIfOwn.
//
// A checkpointer belongs to the supervisor's goroutine. A background save may call write, build and commit; k.last does
// not change while such a save runs.
type checkpointer struct {
	name         string
	transactions *Transactions // nil with at-least-once delivery
	status       *statusBoard
	parked       *parking.Registry
	skipped      skipLog
	recorder     *evidence.Recorder // the rows that were left unpublished, and a count of those that were read

	self        checkpoint.Instance     // signs the saves under the current lease
	leased      leasedStore             // the store, under the current lease
	settled     cursor                  // where the next stream starts; not updated during a session
	last        checkpoint.Checkpoint   // last saved or loaded
	inDoubt     []checkpoint.Checkpoint // the saves attempted after k.last, any of which may have been stored
	needsResave bool                    // k.last was loaded and has not been saved again; see resave
	writing     atomic.Bool             // a call of write is running
}

func (k *checkpointer) isExactlyOnce() bool { return k.transactions != nil }

func (k *checkpointer) saved() cursor { return cursorOf(k.last) }

// isSigned reports whether the stored checkpoint has the signature of this instance and its current lease.
func (k *checkpointer) isSigned() bool { return k.self.Host == "" || k.last.IsSignedBy(k.self) }

// dirty reports whether there is anything to save.
func (k *checkpointer) dirty() bool { return k.settled != k.saved() || k.parkedChanged() }

// parkedChanged reports whether the parked entries differ from the saved ones. They can change while the position does
// not, as when an operator releases parked events.
func (k *checkpointer) parkedChanged() bool {
	return !slices.EqualFunc(k.durableParked(), k.last.Parked, checkpoint.Parked.Equal)
}

// adopt replaces all state with a loaded checkpoint.
func (k *checkpointer) adopt(c checkpoint.Checkpoint) {
	// A held instance saves at each retry, so the time of such a save says nothing about the lag.
	progressed := !sameStop(k.last.Refused, c.Refused)
	k.recorder.Load(c, c.Equal(k.last))
	k.last = c
	k.settled = cursorOf(c)
	k.needsResave = true
	k.parked.Reset(c.Parked)
	k.skipped.reset(c.Skipped)
	k.status.update(func(s *Status) {
		s.Settled = c.Position
		s.Saved = c.Position
		s.LastSaved = c.SavedAt
		s.SaveErr = nil // nothing is left to save
		if progressed {
			s.CaughtUpAt = c.SavedAt // nothing is known about the time since
		}
	})
}

// sameStop reports whether two checkpoints have stopped at the same row or log record. Either may have no stop.
func sameStop(a, b *checkpoint.Refused) bool {
	return a != nil && b != nil && a.Tx == b.Tx && a.Row == b.Row && a.Behind == b.Behind
}

// adoptIfOwn reports whether a loaded checkpoint is one that this instance saved. If so, the checkpoint becomes k.last,
// and the settled position and the parked entries in memory remain valid:
//
//  1. Position 5 is saved, and the rows up to 8 are acknowledged.
//  2. The connection of the lease breaks, and this instance acquires a new lease.
//  3. It loads its own save of 5. Another instance would have saved before publishing (see resave), so none was active.
//  4. It continues at 8, and does not send 6 to 8 again.
//
// With exactly-once delivery 6 to 8 are aborted, so the loaded checkpoint always replaces the state in memory.
func (k *checkpointer) adoptIfOwn(c checkpoint.Checkpoint) bool {
	if k.settled.pos == "" || k.isExactlyOnce() {
		return false
	}
	own := c.Equal(k.last) || slices.ContainsFunc(k.inDoubt, c.Equal)
	if !own {
		return false
	}
	k.last = c
	if !k.dirty() { // a save that seemed to fail was stored
		k.status.update(func(s *Status) { s.SaveErr = nil })
	}
	return true
}

// reset forgets everything after the checkpoint was deleted.
func (k *checkpointer) reset() {
	k.settled = cursor{}
	k.last = checkpoint.Checkpoint{}
	k.inDoubt = nil
	k.parked.Reset(nil)
	k.skipped.reset(nil)
}

// discardUnfinishedParking undoes the changes to parked entries that the last session did not make durable.
func (k *checkpointer) discardUnfinishedParking() {
	if k.isExactlyOnce() {
		k.parked.Reset(k.last.Parked)
	} else {
		k.parked.DiscardUnacknowledged()
	}
}

// durableParked returns the parked entries whose dead letters are durable. With exactly-once delivery those are the
// committed ones.
func (k *checkpointer) durableParked() []checkpoint.Parked {
	if k.isExactlyOnce() {
		return k.last.Parked
	}
	return k.parked.Entries()
}

func (k *checkpointer) current() checkpoint.Checkpoint {
	return k.build(k.settled, k.durableParked())
}

func (k *checkpointer) build(at cursor, parked []checkpoint.Parked) checkpoint.Checkpoint {
	c := checkpoint.Checkpoint{
		Name:     k.name,
		Position: at.pos,
		Done:     at.partial,
		Refused:  k.rejectedAfter(at),
		Paused:   k.last.Paused,
		Parked:   parked,
		Skipped:  k.skipped.list(),
		SavedAt:  time.Now().UTC(),
	}
	c.Sign(k.self)
	k.recorder.SaveTo(&c)
	// Nothing else may show the reuse again, so idle progress must not forget it.
	if k.last.Refused.HasReusedID() && c.Tally == k.last.Tally {
		c.Refused = k.last.Refused
	}
	return c
}

// rejectedAfter returns the rejected event at which the last checkpoint has stopped, or nil if there is none or at is
// beyond it. The event is still ahead if the position is unchanged, or if it advanced without reaching the event's
// partially delivered transaction.
//
// For example, a session stops at the third row of a transaction, and saves that two are delivered. The next stream
// may report idle progress before it reaches that transaction. Saving that progress must not forget the event, or an
// operator's decision to skip it.
func (k *checkpointer) rejectedAfter(at cursor) *checkpoint.Refused {
	event := k.last.Refused
	if event == nil || at.pos == k.last.Position {
		return event
	}
	samePartialTx := at.insideTx() && at.partial == k.last.Done
	if !isLogRecord(event) && samePartialTx {
		return event
	}
	return nil
}

// prepare returns the checkpoint for a routine save, one that only records progress. It adds the checkpoint to
// k.inDoubt, because a save that gets no response may still be stored, and must then be recognized as this instance's.
// A retry for the same state reuses the same checkpoint.
func (k *checkpointer) prepare(at cursor) checkpoint.Checkpoint {
	// A routine save records no new progress inside a transaction. Suppose that the save at a shutdown has recorded 100
	// rows of the next transaction as delivered. After the restart, routine saves repeat that count until row 101 is
	// delivered. From then on they record only the position.
	if at.partial != k.last.Done {
		at.partial = checkpoint.Done{}
	}

	parked := k.durableParked()
	if n := len(k.inDoubt); n > 0 {
		previous := k.inDoubt[n-1]
		sameProgress := cursorOf(previous) == at && slices.EqualFunc(previous.Parked, parked, checkpoint.Parked.Equal)
		if sameProgress && k.recorder.IsCurrent(previous) {
			return previous
		}
	}
	c := k.build(at, parked)
	k.inDoubt = append(k.inDoubt, c)
	return c
}

// recordSaved records a successful save. The store orders saves, so no earlier one can replace it.
func (k *checkpointer) recordSaved(c checkpoint.Checkpoint) {
	k.last = c
	k.inDoubt = nil
	k.needsResave = false
	k.recorder.Saved(c)
	k.status.update(func(s *Status) {
		s.Saved = c.Position
		s.LastSaved = c.SavedAt
		s.SaveErr = nil
	})
}

// resave saves a loaded checkpoint again before anything is published, so that the next lease holder can detect that
// this instance was active even if it saves nothing else. It runs after the stream is open, because a failed start must
// not overwrite the time of the last real save.
func (k *checkpointer) resave(ctx context.Context, lease database.Lease) error {
	if k.isExactlyOnce() || !k.needsResave && k.isSigned() { // for the former, see adoptIfOwn and signSoon
		return nil
	}
	if !lease.Valid() {
		return errLeaseLost
	}
	c := k.last
	c.SavedAt = time.Now().UTC()
	c.Sign(k.self)
	k.inDoubt = append(k.inDoubt, c)
	if err := k.writeOrAbandon(ctx, c); err != nil {
		return err
	}
	k.last = c
	k.inDoubt = nil
	k.needsResave = false
	return nil
}

// saveSettled saves the settled position and the parked entries if either has changed.
func (k *checkpointer) saveSettled(ctx context.Context, lease database.Lease) error {
	if k.settled.pos == k.last.Position && !k.parkedChanged() {
		return nil
	}
	return inCheckpoint.wrap(k.savePosition(ctx, lease, k.settled.pos))
}

// savePosition performs a routine save of pos and waits for it.
func (k *checkpointer) savePosition(ctx context.Context, lease database.Lease, pos source.Position) error {
	if !lease.Valid() {
		return errLeaseLost
	}
	c := k.prepare(cursor{pos: pos, partial: k.settled.partial})
	if err := k.writeOrAbandon(ctx, c); err != nil {
		k.status.update(func(s *Status) { s.SaveErr = err })
		return err
	}
	k.recordSaved(c)
	return nil
}

// saveNow saves c within saveTimeout, even if ctx has ended. With exactly-once delivery it commits c in a separate
// transaction of out.
func (k *checkpointer) saveNow(ctx context.Context, c checkpoint.Checkpoint, out *sinkHandle) (err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
	defer cancel()
	switch {
	case !k.isExactlyOnce():
		err = k.writeOrAbandon(ctx, c)
	case out == nil:
		err = errors.New("the sink is closed")
	default:
		_, err = k.commit(ctx, out.committer, func() checkpoint.Checkpoint { return c })
	}
	if err != nil {
		return err
	}
	k.recordSaved(c)
	return nil
}

// commit ends the sink's transaction together with a checkpoint. It calls build when no more events can join the
// transaction.
func (k *checkpointer) commit(ctx context.Context, committer sink.Committer, build func() checkpoint.Checkpoint) (checkpoint.Checkpoint, error) {
	defer k.status.waitFor(waitCommit)()
	var c checkpoint.Checkpoint
	err := committer.Commit(ctx, func() []sink.Message {
		c = build()
		return k.transactions.Records(c)
	})
	if err != nil {
		return checkpoint.Checkpoint{}, err
	}
	k.transactions.Saved(c)
	return c, nil
}

// write saves c in store. It fails while an earlier write is still running, because a Store is not safe for
// concurrent use.
func (k *checkpointer) write(ctx context.Context, store leasedStore, c checkpoint.Checkpoint) error {
	if !k.writing.CompareAndSwap(false, true) {
		return errors.New("save checkpoint: an earlier save is still running")
	}
	defer k.writing.Store(false)
	defer k.status.waitFor(waitSave)()
	err := store.save(ctx, c)
	if err == nil {
		return nil
	}
	if errors.Is(err, checkpoint.ErrLeaseLost) {
		// The store has found that another instance took over, although the lease may still seem valid. Release it, so
		// that the engine acquires a new one and reloads the checkpoint before it saves again.
		releaseLease(ctx, store.lease)
	}
	return fmt.Errorf("save checkpoint: %w", err)
}

// writeOrAbandon is write, but returns soon after ctx ends even if the store ignores ctx, as a hung disk does.
func (k *checkpointer) writeOrAbandon(ctx context.Context, c checkpoint.Checkpoint) error {
	result := make(chan error, 1)
	store := k.leased
	go func() { result <- k.write(ctx, store, c) }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-result: // the store's own error is more informative
		return err
	case <-time.After(saveGrace):
		return fmt.Errorf("save checkpoint: no response: %w", context.Cause(ctx))
	}
}

// skipLog holds the last rejected events that were skipped on purpose, for Checkpoint.Skipped. The ledger has the full
// list. It is safe for concurrent use.
type skipLog struct {
	mu     sync.Mutex
	events []checkpoint.Skipped // copied on write
}

func (l *skipLog) reset(events []checkpoint.Skipped) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.events = events
}

func (l *skipLog) list() []checkpoint.Skipped {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.events
}

// add records a skipped event, and drops the oldest if the list is full. m supplies the topic, and may be nil.
func (l *skipLog) add(event checkpoint.Refused, m *sink.Message) {
	skipped := checkpoint.Skipped{
		ID:     event.ID,
		Table:  event.Table,
		Reason: event.Reason,
		At:     time.Now().UTC().Truncate(time.Millisecond),
	}
	if m != nil {
		skipped.Topic = strings.ToValidUTF8(m.Topic, "?")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	excess := max(0, len(l.events)+1-checkpoint.MaxSkipped)
	l.events = append(slices.Clone(l.events[excess:]), skipped)
}
