package pipeline

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/outboxd/outboxd/source/database"
)

// acquireLease blocks until this instance holds a valid lease (I9).
func (s *supervisor) acquireLease(ctx context.Context) error {
	if s.lease != nil {
		if !isLost(s.lease) {
			return nil
		}
		s.discardLease(ctx)
	}
	lease, err := s.waitForLease(ctx)
	if err != nil {
		return inSource.wrap(fmt.Errorf("acquire the lease: %w", err))
	}
	s.lease = lease
	s.leasedAt = time.Now()
	s.checkpoints.self = s.cfg.Instance
	s.checkpoints.self.Session = lease.Session()
	s.checkpoints.leased = newLeasedStore(s.cfg, lease)
	wasStandby := s.status.current().State == Standby
	s.states.enter(Starting, s.status.current().Err) // the status keeps showing the last error
	s.startLeaseWatch(wasStandby)
	return nil
}

// waitForLease stands by while another instance holds the lease. It fails if the holder is a different connector that
// merely has the same name. As a standby, this instance would report ready although nobody publishes its tables.
func (s *supervisor) waitForLease(ctx context.Context) (database.Lease, error) {
	defer s.status.waitFor(waitLease)()
	var warming sync.WaitGroup
	defer warming.Wait()
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	startWarming := sync.OnceFunc(func() {
		if s.cfg.KeepWarm != nil {
			warming.Go(func() { s.cfg.KeepWarm(ctx, s.inspector.standby.noteBrokers) })
		}
	})

	hasPublished := s.streamOpened && !s.otherHeldLease // and no other instance has since
	var conflict error
	onHeldByOther := func(holder string) {
		// The check is only for a process that has never read the log as this connector.
		if !s.streamOpened && conflict == nil {
			conflict = s.verifyInstance(ctx)
		}
		if conflict != nil {
			giveUp()
			return
		}
		s.otherHeldLease = true
		s.startupComplete = true   // the start timeout does not apply to a standby
		s.expectFirstStart = false // a missing checkpoint no longer counts as deleted on purpose
		s.states.standBy(holder, hasPublished)
		startWarming()
	}
	lease, err := s.cfg.Source.Acquire(ctx, onHeldByOther)
	if err != nil && conflict != nil {
		return nil, conflict
	}
	return lease, err
}

// whileLeased wraps a step of the startup so that it is interrupted when the lease is lost. The source's queries have
// no time limit, because they may wait for a transaction or scan the log. So only the lease's heartbeat shows that the
// server has gone silent.
func (s *supervisor) whileLeased(step startupStep) startupStep {
	return func(attempt context.Context) error {
		// ctx is not canceled when the step returns, because what the step has opened may still use it. It ends with
		// its parent, attempt.
		ctx, cancel := context.WithCancel(attempt)
		lost := s.lease.Done()
		returned := make(chan struct{})
		defer close(returned)
		go func() {
			select {
			case <-lost:
				cancel()
			case <-returned:
			}
		}()

		err := step(ctx)
		if err != nil && ctx.Err() != nil && attempt.Err() == nil { // only the loss of the lease cancels ctx alone
			return inLease.wrap(errLeaseLost)
		}
		return err
	}
}

// discardLease releases a lease that is lost or in doubt. The position that the sink has acknowledged is kept.
func (s *supervisor) discardLease(ctx context.Context) {
	releaseLease(ctx, s.lease)
	s.lease = nil
	s.checkpointLoaded = false // another instance may save meanwhile, so the checkpoint must be loaded again
	s.status.setCheckpointKnown(false)

	// With exactly-once delivery the next lease needs a new sink, because opening one fences the other producers.
	if s.isExactlyOnce() && s.sink != nil {
		s.abandonSink(ctx)
	}
}

// takeLeaseLoss returns why the lease is lost, or nil if it is not. It returns each lease's loss only once, so that it
// is logged once. sessionErr is the error that ended the last attempt to publish, or nil.
func (s *supervisor) takeLeaseLoss(sessionErr error) error {
	if s.lease == nil || s.lease.Done() == s.loggedLoss { // a lease is identified by its Done channel
		return nil
	}
	// The loss that ended the attempt counts even if a late heartbeat has renewed the lease since.
	if !isLost(s.lease) && !errors.Is(sessionErr, errLeaseLost) {
		return nil
	}
	s.loggedLoss = s.lease.Done()
	return s.lease.LossCause()
}

// isLost reports whether a lease has ended, or cannot be trusted at the moment.
func isLost(lease database.Lease) bool {
	select {
	case <-lease.Done():
		return true
	default:
		return !lease.Valid()
	}
}

// releaseLease tries for a second to release a lease, even if ctx has ended.
func releaseLease(ctx context.Context, lease database.Lease) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = lease.Release(ctx) // on failure the server expires it
}

// finishLeftover waits for the leftover, the unacknowledged batches that the sink held when the lease was lost:
//
//  1. Batches A and B are in flight when the lease is lost. The sink's guard keeps it from sending or retrying them.
//  2. The session ends, but the sink stays open, and s.leftover is that session's publisher.
//  3. This instance acquires a new lease and loads its own checkpoint, so no other was active in the meantime.
//  4. finishLeftover lets the sink send again. The next stream starts after B, so nothing is sent twice.
//
// If step 3 finds another instance's checkpoint, resumeFrom abandons the batches instead.
func (s *supervisor) finishLeftover(ctx context.Context) error {
	leftover := s.leftover
	if leftover == nil {
		return nil
	}
	defer s.status.waitFor(waitSink)()
	s.sink.Guard(s.lease.Valid) // the sink may send again, for as long as the new lease is valid
	before := s.checkpoints.settled
	for {
		p := leftover.tracker.progress()
		s.checkpoints.settled = p.cursor
		switch {
		case p.sinkFailed():
			return s.abandonLeftover(ctx, leftover)
		case p.batchesInFlight == 0:
			s.leftover = nil
			// A held engine retries only the event at which it stopped, so any progress means that it was delivered.
			if p.cursor != before {
				s.states.endHold()
			}
			return nil
		}
		select {
		case <-leftover.tracker.changed:
		case <-s.lease.Done():
			return inLease.wrap(errLeaseLost)
		case <-ctx.Done():
			return fmt.Errorf("wait for %d batches to be acknowledged: %w", p.batchesInFlight, ctx.Err())
		}
	}
}

// abandonLeftover closes a sink that failed while it finished the batches of leftover, and saves what did settle.
// It always returns an error.
func (s *supervisor) abandonLeftover(ctx context.Context, leftover *publisher) error {
	s.abandonSink(ctx)
	s.recordLateRejection(leftover)
	p := leftover.tracker.progress() // more batches may have been acknowledged while the sink closed
	s.checkpoints.settled = p.cursor
	if err := s.checkpoints.saveSettled(ctx, s.lease); err != nil {
		return err
	}
	return inSink.wrap(sinkError(p.err, &s.cfg.Hooks))
}

// leftoverAwaitsLease reports whether the sink has batches that it can finish once there is a new lease. Until then it
// must not send them (I9).
func (s *supervisor) leftoverAwaitsLease() bool {
	if s.leftover == nil {
		return false
	}
	return s.lease == nil || isLost(s.lease)
}
