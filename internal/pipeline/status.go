package pipeline

import (
	"errors"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// Status is a consistent snapshot of the engine. It contains no secrets and no payloads.
// A field whose comment begins with the names of states applies only in those.
type Status struct {
	State   State
	Since   time.Time // when State was entered
	Holder  string    // Standby: the instance or the command that holds the lease
	Lending bool      // Draining: for a command that borrows the lease
	Err     error     // why the last session ended; nil once the engine is active again

	Active *ActiveInstance // Standby: where Holder is, or nil if that is not known; must not be modified

	ErrFromDatabase bool      // Err concerns the source or the lease
	InactiveSince   time.Time // Starting, Waiting: when the first of the attempts began

	// CheckpointKnown says that Paused, StoppedAt and Parked are those of the stored checkpoint, because the current or
	// the last attempt has read that under the lease. Otherwise they are empty, or another instance may have changed them.
	CheckpointKnown bool

	Paused       *checkpoint.Paused  // nil unless paused
	PausePending bool                // a pause was requested, and is not saved yet
	StoppedAt    *checkpoint.Refused // Held: the event that publishing stopped at, if any
	NextRetryAt  time.Time           // Held: time of the next automatic retry

	Recovery   RecoveryProgress // Recovering: the current attempt
	Recoveries uint64           // finished since the process started

	Read    source.Position // last commit boundary read
	Settled source.Position // last one acknowledged by the sink
	Saved   source.Position // last one in the checkpoint store

	// Wait is what the engine has been waiting for, if that has taken more than five seconds. It is nil while the engine
	// is a standby, paused or held. It must not be modified.
	Wait *database.Wait

	Blocker    string       // what blocks the events in flight or their commit, if the sink knows
	BlockerFix fault.Advice // what the operator can do about Blocker

	Throttle *sink.Throttle // a recent pause that a broker asked for, or nil

	SchemaErr  error          // why the next event cannot be encoded yet; nil unless it waits for a schema
	SourceWait *database.Wait // why the stream holds back what it has received, or nil

	Standstill *database.Standstill // why the stream's log does not get the application's commits, or nil

	OldestInFlight *sink.Unanswered // oldest event in flight, or nil
	oldestSentAt   time.Time        // of the oldest batch in flight, even if its events are unknown, as in a release

	InFlightEvents int       // read but not acknowledged
	InFlightBytes  int64     // their keys, values and headers, or the memory held by their rows if that is more
	UnsavedEvents  int       // acknowledged but not covered by a save
	OldestCommit   time.Time // commit time of the oldest event in flight; zero if there is none

	// LastRead is when the source last sent a batch or a heartbeat. It is moved forward by the time that has since been
	// spent on releasing or dropping parked events, so that this does not look like a silent source.
	LastRead time.Time
	// CaughtUpAt is when everything was last known to be delivered. Initially it is the last save or the process start.
	// After a stop at a rejected event, it is that event's commit time.
	CaughtUpAt time.Time

	BatchReceivedAt time.Time // arrival of the batch that has not reached the sink yet; zero if there is none
	LastDelivered   time.Time // last acknowledgement from the sink
	LastSaved       time.Time // last save of the checkpoint
	SettledCommit   time.Time // commit time of the last event before which all are acknowledged
	CaughtUp        bool      // everything is delivered and the stream is open
	SaveErr         error     // error of the last save; nil if it succeeded
	WindowFull      bool      // CheckpointMaxEvents is reached, so reading has stopped

	Retention database.Retention // log that the server retains for this connector; zero if unknown

	Unpublished evidence.Unpublished // tables with rows that are known not to be published; must not be modified
	Tenants     []tenant.Problem     // problems of the tables that match a pattern; must not be modified

	// Uncaptured names the tables and patterns that the saved position does not include yet. It must not be modified.
	Uncaptured []string
	// PositionErr is why a standby or a paused instance could not confirm that the saved position is usable.
	PositionErr error
	// TakeoverErr is why a standby is not known to be able to publish. It is a fault if the standby could not.
	TakeoverErr error
	// CannotTakeOver says that a standby's check has failed, or that Kafka has not answered it for some time.
	CannotTakeOver bool

	Parked        []checkpoint.Parked // those that need an operator, sorted by ID; must not be modified
	ParkedEvents  int                 // lower bound on the events in those entries
	DelayedEvents int                 // the same for the other entries, which are released when they are due

	SourceBytes uint64 // received from the database, as sent on the wire

	EventsRead      uint64
	EventsDelivered uint64
	Sessions        uint64 // streams opened since the process started
}

// Lag returns the age of the oldest committed event that is not delivered, or zero when caught up.
// While the log cannot be read, it grows from the last time the engine was known to be caught up.
func (s Status) Lag(now time.Time) time.Duration {
	switch {
	case s.CaughtUp:
		return 0
	case !s.OldestCommit.IsZero():
		return max(0, now.Sub(s.OldestCommit))
	}
	// Nothing is in flight and the end of the log is unknown. Everything committed up to either of these times is
	// delivered.
	through := s.CaughtUpAt
	if s.SettledCommit.After(through) {
		through = s.SettledCommit
	}
	if through.IsZero() {
		return 0
	}
	return max(0, now.Sub(through))
}

// LeaseLost reports whether Err is that the lease could not be renewed.
func (s Status) LeaseLost() bool { return errors.Is(s.Err, errLeaseLost) }

// OnlyRejected reports whether Err says no more than that the event in StoppedAt was rejected, as opposed to, for
// example, why it could not be parked.
func (s Status) OnlyRejected() bool {
	return s.StoppedAt != nil && errors.As(s.Err, new(Rejection))
}

// setState changes State and Since, unless s is already in that state.
func (s *Status) setState(state State) {
	if s.State == state {
		return
	}
	if s.State == Active && s.CaughtUp {
		s.CaughtUpAt = time.Now()
	}
	// Repeated attempts alternate between Starting and Waiting, and keep the time of the first one.
	if s.State != Starting && s.State != Waiting {
		s.InactiveSince = time.Now()
	}
	s.State = state
	s.Since = time.Now()
}
