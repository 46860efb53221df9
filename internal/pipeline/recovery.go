package pipeline

import (
	"context"
	"errors"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Recoverer does what `outboxd recover` does, but without an operator. When the database no longer has the log at the
// saved position, it publishes the missed events and saves a new position.
//
// It takes the lease itself, so the engine releases the lease first. That also stops the background workers, such as
// the purge, which rely on the lost position to tell which rows were delivered.
type Recoverer interface {
	// Recover makes one attempt, and calls progress from the caller's goroutine. lost is the fault that the engine got
	// at the saved position. Recover returns false and nil if another instance or an operator has taken over the work.
	// A *fault.Error needs an operator; any other error is temporary.
	Recover(ctx context.Context, saved source.Position, lost *fault.Error, progress func(RecoveryProgress)) (recovered bool, err error)
	// Resumes reports whether the position at was saved by an unfinished attempt of Recover. Such a position wraps a
	// position of the source, which Resumes returns too.
	Resumes(at source.Position) (source.Position, bool)
}

// ErrRecoveryWaits says that an attempt ended before it had read anything, and so can be repeated soon.
var ErrRecoveryWaits = errors.New("the position is lost, and the recovery waits for Kafka")

// RecoveryProgress describes a running recovery.
type RecoveryProgress struct {
	Step        string // a clause, such as "reading the tables"
	Done, Total int64  // within the step; Total is 0 if unknown
	Published   int64  // events, in this attempt
	// Captured is set once a new position is saved, after which the log has every row.
	Captured bool
	// Rejected is the event at which the attempt has stopped, or nil.
	Rejected *checkpoint.Refused

	Cause      string    // set by the engine
	AdvancedAt time.Time // when another field last changed; set by the engine
}

// An attempt reads whole tables, so the engine must not repeat it at the pace of an ordinary reconnect. How long it
// waits depends on how the attempt ended.
const (
	// After a temporary error, the delay grows up to maxRecoveryDelay.
	maxRecoveryDelay = 30 * time.Second
	// An attempt that fails without publishing anything is futile: it has burdened the database in vain. The next one
	// therefore waits for as long as the earlier futile ones took together, up to maxWaitAfterFutile. If each takes a
	// minute, the waits are the ordinary delay, then one minute, then two, and so on.
	maxWaitAfterFutile = 10 * time.Minute
	// An attempt that ends in a fault is called refused. The next one will probably be refused too. So it is made only
	// on an operator's command, or after refusedWaitFactor times the duration of the refused one, up to
	// maxWaitAfterRefused.
	refusedWaitFactor   = 20
	maxWaitAfterRefused = time.Hour
)

// refusedRecovery is the result of the last attempt, if that needs an operator.
type refusedRecovery struct {
	err   error
	at    source.Position // the lost position
	until time.Time       // when the attempt may be repeated
}

// unwrapRecovery returns the source's position within at, if at belongs to a recovery that this engine can finish.
func (s *supervisor) unwrapRecovery(at source.Position) (source.Position, bool) {
	if s.cfg.Recoverer == nil {
		return "", false
	}
	return s.cfg.Recoverer.Resumes(at)
}

// isRecoverable reports whether err is a matter for the Recoverer. A lost checkpoint is not, because nothing then shows
// which events were parked or deliberately not published. Nor is a position that belongs to another server.
func (s *supervisor) isRecoverable(err error) bool {
	if s.cfg.Recoverer == nil {
		return false
	}
	if componentOf(err) != inSource || isForeign(err) {
		return false
	}
	return fault.Is(err, fault.CodePositionLost) || fault.Is(err, fault.CodeUnfinished)
}

// recoverPosition makes one attempt, and returns database.ErrReopen if the next session can follow at once.
func (s *supervisor) recoverPosition(ctx context.Context, lost *fault.Error) error {
	if s.recentlyRefused() {
		return s.refusedRecovery.err
	}

	s.releaseResources()
	// The recovery starts from the checkpoint. Forget any later progress, so that a shutdown has nothing to save.
	s.checkpoints.settled = s.checkpoints.saved()
	s.startupComplete = true // StartTimeout does not apply to a recovery

	began := time.Now()
	var last RecoveryProgress
	onProgress := func(p RecoveryProgress) {
		p.Cause = lost.Summary()
		p.AdvancedAt = last.AdvancedAt // keeps this field out of the comparison
		if p != last {
			p.AdvancedAt = time.Now()
			s.showRecovery(p, p.Published-last.Published)
			last = p
		}
	}
	done := s.status.waitFor(waitRecovery)
	recovered, err := s.cfg.Recoverer.Recover(ctx, s.checkpoints.last.Position, lost, onProgress)
	done()

	s.refusedRecovery = refusedRecovery{}
	switch {
	case recovered:
		s.recoveryDelay.Reset()
		s.minRecoveryWait = 0
		s.futileRecoveryTime = 0
		s.states.endHold()
		s.status.update(func(status *Status) { status.Recoveries++ })
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case fault.As(err) != nil: // refused
		s.stoppedAt = last.Rejected
		wait := min(refusedWaitFactor*time.Since(began), maxWaitAfterRefused)
		s.refusedRecovery = refusedRecovery{err: err, at: s.checkpoints.last.Position, until: time.Now().Add(wait)}
		return err
	case err != nil: // temporary
		if !errors.Is(err, ErrRecoveryWaits) && last.Published == 0 { // futile; see maxWaitAfterFutile
			s.minRecoveryWait = min(s.futileRecoveryTime, maxWaitAfterFutile) // only the earlier attempts count
			s.futileRecoveryTime += time.Since(began)
		}
		return inRecovery.wrap(err)
	}
	return database.ErrReopen // recovered, or someone else has taken over the work
}

// recentlyRefused reports whether it is too early to repeat an attempt that was refused.
//
// A refusal applies while this instance is held. It also applies while the position is the same. That matters with two
// instances, A and B, that are both refused. B's attempt takes the lease and makes A a standby, so A is no longer held.
// If A then tried again at once, the two would take turns at reading the tables without a pause.
func (s *supervisor) recentlyRefused() bool {
	refusalApplies := s.status.isHeld() || s.refusedRecovery.at == s.checkpoints.last.Position
	return refusalApplies && time.Now().Before(s.refusedRecovery.until)
}

// showRecovery puts p in the status and enters Recovering. published counts the events since the last call.
// A held engine stays held until an event is published, because its retry will usually be refused again.
func (s *supervisor) showRecovery(p RecoveryProgress, published int64) {
	s.status.update(func(status *Status) {
		status.Recovery = p
		if published > 0 {
			status.EventsRead += uint64(published)
			status.EventsDelivered += uint64(published)
			status.LastDelivered = p.AdvancedAt
		}
	})
	if published > 0 {
		s.states.endHold()
	}
	if state := s.status.current().State; state != Held && state != Recovering {
		s.status.setCheckpointKnown(false) // the recovery's own engine saves it
		s.states.enter(Recovering, nil)
		s.commands.complete(cmdResume, nil) // an operator's resume command, if one is waiting, has succeeded
	}
}

// delayAfter returns how long to wait after a temporary error.
func (s *supervisor) delayAfter(cause error) time.Duration {
	switch {
	case componentOf(cause) == inRecovery && !errors.Is(cause, ErrRecoveryWaits):
		return max(s.recoveryDelay.Next(), s.minRecoveryWait)
	case s.isReconnect(cause):
		return s.reconnectDelay.Next()
	}
	return s.retryDelay.Next()
}
