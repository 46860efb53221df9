package pipeline

import (
	"sync"
	"time"

	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// statusBoard lets any goroutine ask for the engine's Status. It is safe for concurrent use.
//
// The stored fields of a Status are written by the engine's goroutines as things happen, and kept in status.
// The live fields are fetched on each request, mostly from the session's stream, sink and tracker.
type statusBoard struct {
	parked    *parking.Registry
	recorder  *evidence.Recorder // may be nil
	tenants   tenant.Source      // may be nil
	capture   database.Capture   // may be nil
	inspector *inspector         // takes the place of capture in a standby or a paused instance, which has no stream

	standstill func() *database.Standstill // may be nil

	mu      sync.Mutex // acquired before the tracker's and the registry's locks
	status  Status
	tracker *tracker        // of the current or last session
	sink    *sinkHandle     // of the current or last session
	stream  database.Stream // nil between sessions

	waits []*database.Wait // in the order in which they began; see waitFor

	readSuspendedAt time.Time // when the reader began an operation; zero outside of one
}

func newStatusBoard(parked *parking.Registry) *statusBoard {
	return &statusBoard{
		parked: parked,
		status: Status{State: Starting, Since: time.Now(), InactiveSince: time.Now()},
	}
}

// update runs change on the stored fields, under the lock.
func (b *statusBoard) update(change func(*Status)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change(&b.status)
}

// current returns the stored fields only. Unlike snapshot, it calls no other component.
func (b *statusBoard) current() Status {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.status
}

// holdCause returns the error that has put the engine in the state Held, or nil in any other state.
func (b *statusBoard) holdCause() error {
	if s := b.current(); s.State == Held {
		return s.Err
	}
	return nil
}

func (b *statusBoard) isHeld() bool { return b.holdCause() != nil }

func (b *statusBoard) setCheckpointKnown(known bool) {
	b.update(func(s *Status) { s.CheckpointKnown = known })
}

// attach makes a new session the source of the live fields.
func (b *statusBoard) attach(tracker *tracker, stream database.Stream, sink *sinkHandle) {
	b.update(func(s *Status) {
		b.tracker = tracker
		b.stream = stream
		b.sink = sink
		s.Sessions++
		s.CaughtUp = false
		s.LastRead = time.Now()
	})
}

// detachStream keeps the final values of a closed stream.
func (b *statusBoard) detachStream() {
	b.update(func(s *Status) {
		b.fillFromStream(s)
		b.stream = nil
		b.readSuspendedAt = time.Time{}
		s.BatchReceivedAt = time.Time{}
		s.SchemaErr = nil
		s.SourceWait = nil
		s.Standstill = nil
	})
}

// batchReceived records that the reader has a batch which it has not yet handed to the sink.
func (b *statusBoard) batchReceived() {
	b.update(func(s *Status) { s.BatchReceivedAt = time.Now() })
}

// batchPublished records that the reader has handed that batch to the sink. pos is "" inside a transaction.
func (b *statusBoard) batchPublished(pos source.Position, caughtUp bool) {
	b.update(func(s *Status) {
		s.LastRead = time.Now()
		s.BatchReceivedAt = time.Time{}
		if s.CaughtUp && !caughtUp {
			s.CaughtUpAt = s.LastRead
		}
		s.CaughtUp = caughtUp
		if pos != "" {
			s.Read = pos
		}
	})
}

// stoppedAtEvent makes the lag the age of the event at which publishing has stopped, if its commit time is known.
func (b *statusBoard) stoppedAtEvent(commit time.Time) {
	if commit.IsZero() {
		return
	}
	b.update(func(s *Status) {
		s.CaughtUp = false
		s.CaughtUpAt = commit
	})
}

// setSchemaErr records the start of a wait for a schema, or with nil its end.
func (b *statusBoard) setSchemaErr(err error) {
	b.update(func(s *Status) {
		s.SchemaErr = err
		if err != nil && s.CaughtUp {
			s.CaughtUp = false
			s.CaughtUpAt = s.BatchReceivedAt
		}
	})
}

// setReadingSuspended records that the reader starts or ends an operation or a delay. It does not read the stream
// meanwhile, so the source may be unable to send. That must not look like a silent source, so this moves LastRead forward
// by the length of the suspension.
func (b *statusBoard) setReadingSuspended(suspended bool) {
	b.update(func(s *Status) {
		s.LastRead = b.lastReadTime(s)
		b.readSuspendedAt = time.Time{}
		if suspended {
			b.readSuspendedAt = time.Now()
		}
	})
}

// snapshot returns the stored fields together with the live ones.
func (b *statusBoard) snapshot() Status {
	s, sink := b.snapshotWithoutSink()
	s.ErrFromDatabase = isFromDatabase(s.Err)
	maySend := s.State == Active || s.State == Draining || s.State == Held
	if sink != nil && maySend {
		fillFromSink(&s, sink)
	}
	return s
}

// fillFromSink adds to s what the sink is waiting for. The board's lock must not be held, because the sink's completion
// callbacks acquire it.
func fillFromSink(s *Status, sink *sinkHandle) {
	if sink.pacer != nil {
		s.Throttle = sink.pacer.Throttle()
	}
	slowCommit := s.Wait != nil && s.Wait.For == waitCommit
	if s.InFlightEvents > 0 || slowCommit {
		s.Blocker, s.BlockerFix = sink.waiting()
	}
	if s.InFlightEvents == 0 || sink.oldest == nil {
		return
	}
	// The tracker knows only the first event of the oldest batch. Prefer the sink's answer, which is more precise.
	if oldest, ok := sink.oldest.Oldest(); ok {
		if oldest.Since.IsZero() {
			oldest.Since = s.oldestSentAt
		}
		if !oldest.Since.IsZero() { // otherwise it was sent after the tracker was asked
			s.OldestInFlight = &oldest
		}
	}
}

// snapshotWithoutSink is the part of snapshot that needs the lock. It also returns the sink, which may be nil.
func (b *statusBoard) snapshotWithoutSink() (Status, *sinkHandle) {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.status
	b.fillFromStream(&s)
	b.fillUncaptured(&s)
	if s.State == Standby { // positions, lag and parked entries are the active instance's to report
		return Status{
			State:           s.State,
			Since:           s.Since,
			Holder:          s.Holder,
			Active:          s.Active,
			Recoveries:      s.Recoveries,
			Uncaptured:      s.Uncaptured,
			PositionErr:     s.PositionErr,
			TakeoverErr:     b.inspector.standby.result(),
			CannotTakeOver:  b.inspector.standby.blocked(),
			SourceBytes:     s.SourceBytes,
			EventsRead:      s.EventsRead,
			EventsDelivered: s.EventsDelivered,
			Sessions:        s.Sessions,
		}, nil
	}

	if b.tracker != nil {
		b.tracker.fillStatus(&s)
	}
	b.fillWait(&s)
	if b.recorder != nil {
		s.Unpublished = b.recorder.Unpublished()
	}
	if b.tenants != nil {
		s.Tenants = b.tenants.Problems()
	}
	s.Parked, s.DelayedEvents = b.parked.WithoutDelayed(time.Now())
	for i := range s.Parked {
		s.ParkedEvents += s.Parked[i].Events
	}
	// The stored CaughtUp says only that the last batch reached the end of the log.
	if s.State != Active || s.InFlightEvents != 0 {
		s.CaughtUp = false
	}
	return s, b.sink
}

// fillUncaptured adds to s the configured tables and patterns that the saved position does not cover yet. b.mu is held.
func (b *statusBoard) fillUncaptured(s *Status) {
	switch {
	case s.State == Standby, s.State == Paused:
		s.Uncaptured, s.PositionErr = b.inspector.result()
	case s.State == Active && b.capture != nil:
		s.Uncaptured = b.capture.UncapturedTables(s.Saved)
	}
}

// fillFromStream adds the open stream's measurements to s. b.mu is held.
func (b *statusBoard) fillFromStream(s *Status) {
	if b.stream == nil {
		return
	}
	s.LastRead = b.lastReadTime(s)
	s.SourceBytes += b.stream.ReceivedBytes()
	s.SourceWait = b.stream.Waiting()
	if s.SourceWait != nil && s.CaughtUp {
		s.CaughtUp = false
		s.CaughtUpAt = s.SourceWait.Since
	}
	if b.standstill != nil {
		s.Standstill = b.standstill()
		if s.Standstill != nil && s.CaughtUp {
			s.CaughtUp = false
			s.CaughtUpAt = s.Standstill.Since
		}
	}
	if retention := b.stream.Retention(); !retention.AskedAt.IsZero() {
		s.Retention = retention
	}
}

// lastReadTime returns s.LastRead plus the length of the current suspension, or the time of the stream's last heartbeat
// if that is later. b.mu is held.
func (b *statusBoard) lastReadTime(s *Status) time.Time {
	lastRead := s.LastRead
	// An operation that waits for a failing save is stalled. Its time is then not added, so that the instance
	// stops being ready (I8).
	if !b.readSuspendedAt.IsZero() && s.SaveErr == nil {
		lastRead = lastRead.Add(time.Since(b.readSuspendedAt))
	}
	if b.stream != nil {
		if at := b.stream.LastReceived(); at.After(lastRead) {
			return at
		}
	}
	return lastRead
}
