package pipeline

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// giveWayAfter is how long an outage and a standby's offer must last together. The two instances notice the beginning
	// and the end of a general outage up to 15 s apart, and that must not move the lease.
	giveWayAfter = 30 * time.Second
	// leaseWatchInterval is how often the holder looks for a command that wants the lease, for an outage and, during one,
	// for an offer.
	leaseWatchInterval = time.Second
	// firstLoadPatience is how long a holder may take to read its first checkpoint before that counts as an outage. An
	// address that drops packets fails only after several timeouts.
	firstLoadPatience = 10 * time.Second
)

// cutOffError is the cause with which an attempt ends, so that the instance gives way.
type cutOffError struct{ outage error }

func (e cutOffError) Error() string {
	return "gave way to a standby, because this instance cannot reach Kafka: " + e.outage.Error()
}

var errNeverLoaded = errors.New("it has never been able to read the checkpoint")

// leaseWatch finds out when the holder of the lease should give way. The lease proves only that its holder reaches the
// database, so without this a holder that is cut off from Kafka would lock out a standby that could publish. It
// also notices a command that wants to borrow the lease.
//
// There is one for each lease. It runs beside the supervisor, and only interrupts that one's attempt.
type leaseWatch struct {
	cfg       *Config
	status    *statusBoard
	commands  *commandQueue
	inspector *inspector
	lease     database.Lease
	ended     <-chan struct{} // the lease's Done

	sessionsWhenGaveWay uint64 // as in supervisor
}

// startLeaseWatch starts the watch of a new lease.
func (s *supervisor) startLeaseWatch(wasStandby bool) {
	if s.cfg.SinkOutage == nil {
		return
	}
	w := leaseWatch{
		cfg:                 s.cfg,
		status:              s.status,
		commands:            s.commands,
		inspector:           s.inspector,
		lease:               s.lease,
		ended:               s.lease.Done(),
		sessionsWhenGaveWay: s.sessionsWhenGaveWay,
	}
	go w.run(wasStandby)
}

// run returns when the lease has ended.
func (w leaseWatch) run(wasStandby bool) {
	ctx := context.Background() // the lease's end interrupts its calls
	if wasStandby && w.lease.Signaled(ctx, database.GaveWay) {
		w.cfg.Log.Info("took over the lease: its previous holder cannot reach Kafka, and has given way")
	}

	began := time.Now()
	ticker := time.NewTicker(leaseWatchInterval)
	defer ticker.Stop()
	var since time.Time // from when every look has found both an outage and an offer
	for {
		select {
		case <-ticker.C:
		case <-w.ended:
			return
		}
		if w.lease.Wanted() {
			w.commands.interruptIf(errLending, func(Status) bool { return true })
			continue
		}
		offers, outage := w.findOutage(time.Since(began))
		if outage == nil || !w.lease.Signaled(ctx, offers...) {
			since = time.Time{}
			continue
		}
		if since.IsZero() {
			since = time.Now()
		}
		w.commands.interruptIf(cutOffError{outage}, func(s Status) bool {
			nothingToRepeat := s.Sessions == w.sessionsWhenGaveWay
			return triesToPublish(s.State) && (nothingToRepeat || time.Since(since) >= giveWayAfter)
		})
	}
}

// findOutage returns why an instance that has held the lease for some time cannot publish, or nil. offers are those to
// which it then gives way.
//
// The bootstrap brokers may respond although the addresses that they advertise are out of reach. That shows when the
// checkpoint is read. An instance that has read it never gives way for this reason, so the lease cannot move to and fro.
func (w leaseWatch) findOutage(held time.Duration) (offers []database.Signal, outage error) {
	status := w.status.snapshot()
	if outage := w.cfg.SinkOutage(status); outage != nil {
		return acceptableOffers(status), outage
	}
	hasFailed := componentOf(status.Err) == inCheckpoint || componentOf(status.Err) == inSink
	if w.inspector.everReadCheckpoint() || !hasFailed && held < firstLoadPatience {
		return nil, nil
	}
	return []database.Signal{database.CanContinue}, errors.Join(errNeverLoaded, status.Err)
}

// acceptableOffers returns the offers to which a holder gives way.
//
// Before a first start there is no checkpoint for a standby to read. But if the holder knows of one, a standby that
// finds none is looking in another file or cluster. It would make a first start of its own, and could pass over the
// events that are waiting.
func acceptableOffers(holder Status) []database.Signal {
	if holder.Saved == "" {
		return []database.Signal{database.CanContinue, database.ReachesKafka}
	}
	return []database.Signal{database.CanContinue}
}

func triesToPublish(s State) bool { return s == Starting || s == Waiting || s == Active }

// giveWay closes the sink and then releases the lease. Only closing discards the data that the sink has written to its
// connections but not delivered, which could otherwise follow the standby's records.
//
// A command that has arrived since the watch decided fails once this instance is a standby.
func (s *supervisor) giveWay(running context.Context, cause cutOffError) {
	if s.lease == nil || isLost(s.lease) { // it has gone since the watch decided
		return
	}
	if s.sink != nil {
		s.abandonSink(running)
	}

	s.cfg.Log.Warn("giving up the lease: this instance cannot reach Kafka, and a standby can; no events are lost",
		zap.Error(cause.outage),
		zap.Stringer("fix", fault.Do("Check OUTBOXD_KAFKA_BROKERS, and that the brokers and the addresses that they advertise are reachable from this host.")))
	s.cfg.Hooks.Restart(string(inSink))
	s.sessionsWhenGaveWay = s.status.current().Sessions
	s.status.setCheckpointKnown(false)
	s.states.enter(Waiting, inSink.wrap(cause))
	s.lease.GiveWay(running)
	s.discardLease(running)
}

// lend releases the lease for a command that borrows it. The attempt that the watch has interrupted has drained, and
// this does the rest of what a stop would. The next attempt then stands by for as long as the command gives its signal.
func (s *supervisor) lend(running context.Context) {
	if s.lease == nil || running.Err() != nil { // a hold has released it, or the shutdown will
		return
	}
	if err := s.saveLeftover(running, errLending); err != nil {
		s.cfg.Log.Warn(msgUnacknowledged, zap.Error(err))
	}
	if running.Err() != nil {
		return
	}
	s.cfg.Log.Info("lending the lease to `outboxd recover`; publishing continues when that ends")
	s.releaseResources()
	s.status.setCheckpointKnown(false)
}
