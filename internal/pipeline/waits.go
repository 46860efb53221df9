package pipeline

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
)

// longWait is the time after which the status and the log say what the engine is waiting for.
const longWait = 5 * time.Second

// What the engine may wait for. Each completes the words "waiting for".
const (
	waitLease      = "the database to check the tables and grant the lease"
	waitOwnership  = "the checks that the checkpoint is this connector's"
	waitLoad       = "the checkpoint to be loaded"
	waitFirstStart = "the database to provide a first position"
	waitOpenSink   = "the sink to open"
	waitOpenStream = "the database to validate the position and open its log"
	waitLedger     = "a query of the tables' rows for the ledger"
	waitSink       = "the sink to acknowledge events"
	waitSave       = "the checkpoint to be saved"
	waitCommit     = "Kafka to commit a transaction"
	waitOperation  = "parked events to be released or dropped"
	waitDelay      = "a delayed event to become due"
	waitRecovery   = "the recovery of the lost position"
)

// waitFor records that the caller is waiting for something, until it calls done.
func (b *statusBoard) waitFor(what string) (done func()) {
	wait := &database.Wait{For: what, Since: time.Now()}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waits = append(b.waits, wait)
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.waits = slices.DeleteFunc(b.waits, func(w *database.Wait) bool { return w == wait })
	}
}

// waitForDelay records that the reader waits for a delayed event, until it calls done. That is neither a stalled batch
// nor a silent source.
func (b *statusBoard) waitForDelay() (done func()) {
	b.update(func(s *Status) {
		if s.CaughtUp {
			s.CaughtUp = false
			s.CaughtUpAt = cmp.Or(s.BatchReceivedAt, time.Now())
		}
		s.BatchReceivedAt = time.Time{}
	})
	b.setReadingSuspended(true)
	endWait := b.waitFor(waitDelay)
	return func() {
		endWait()
		b.setReadingSuspended(false)
		b.batchReceived()
	}
}

// WaitFor records that the caller is waiting for something that delays publishing, until it calls done. what completes
// the words "waiting for".
func (e *Engine) WaitFor(what string) (done func()) { return e.status.waitFor(what) }

// fillWait sets s.Wait, after the tracker has set its fields. b.mu is held.
//
// Events in flight come first, because a commit or an operation may itself be waiting for them. Among the other waits
// the latest is the most precise, as it may be a part of an earlier one.
func (b *statusBoard) fillWait(s *Status) {
	if s.State == Held || s.State == Paused { // these wait for an operator
		return
	}
	// The tracker of an earlier session may still count events that will never be acknowledged.
	if oldest := s.OldestInFlight; oldest != nil && b.stream != nil && time.Since(oldest.Since) > longWait {
		s.Wait = &database.Wait{For: waitSink, Since: oldest.Since}
		return
	}
	for _, wait := range slices.Backward(b.waits) {
		if time.Since(wait.Since) > longWait {
			s.Wait = wait
			return
		}
	}
}

const (
	waitPollInterval = time.Second
	// A wait is logged again only if it has not been seen for waitMemory. Otherwise each retry during an outage would
	// be logged, and so would each batch for a slow sink.
	waitMemory = time.Minute
)

// LogWaits logs each long wait once, until ctx ends. A wait is not a warning, because it may need nobody to act.
func (e *Engine) LogWaits(ctx context.Context) {
	type description struct {
		what     string
		hasCause bool // the sink may learn the cause later. Its text may change with each attempt.
	}
	lastSeen := map[description]time.Time{}
	for retry.Sleep(ctx, waitPollInterval) == nil {
		s := e.Status()
		if s.Wait == nil {
			continue
		}
		d := description{s.Wait.For, s.Blocker != ""}
		if time.Since(lastSeen[d]) > waitMemory {
			e.Log.Info("waiting for "+s.Wait.For, waitFields(&s)...)
		}
		lastSeen[d] = time.Now()
	}
}

func waitFields(s *Status) []zap.Field {
	fields := []zap.Field{zap.Duration("waited", time.Since(s.Wait.Since).Round(time.Second))}
	switch {
	case s.State == Recovering:
		fields = append(fields, zap.String("step", s.Recovery.Step))
	case s.Blocker != "":
		fields = append(fields, zap.String("found", s.Blocker), zap.Stringer("fix", s.BlockerFix))
	case s.Wait.For == waitSink && s.OldestInFlight != nil:
		fields = append(fields, zap.String("topic", s.OldestInFlight.Topic), zap.Int("events_in_flight", s.InFlightEvents))
	}
	return fields
}
