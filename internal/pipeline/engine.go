package pipeline

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// Config is what an Engine is made of. Everything but Hooks is required.
type Config struct {
	Name   string
	Source source.Source
	// OpenSink makes a sink. It is called again after a sink failed.
	OpenSink func(ctx context.Context) (sink.Sink, error)
	Store    checkpoint.Store
	// Route appends one message per row to dst. On a row that can't be routed
	// it returns the messages before it and an error that wraps *sink.Refusal.
	Route func(rows []source.Row, dst []sink.Message) ([]sink.Message, error)
	Start source.Start
	// OnReject is what happens with an event that can't be published.
	OnReject OnReject
	// Hold keeps Run from returning what does not mend itself: a lost place, a
	// refused event. It makes an attempt now and then instead, and when told to.
	Hold bool
	// DeadLetters keeps what is parked: events that can't be published, when OnReject is
	// DeadLetter, and whatever comes behind one that was parked before. It may be nil
	// where nothing can be.
	DeadLetters DeadLetters
	ParkMax     int // most entries parked

	BufferEvents        int           // read and not acknowledged, in events
	BufferBytes         int64         // the same in bytes
	CheckpointInterval  time.Duration // longest time between delivery and save
	CheckpointMaxEvents int           // most events delivered and not saved
	DrainTimeout        time.Duration // limit of a stop
	StartTimeout        time.Duration // limit for the first start; 0 waits for ever

	// Transactions, when set, make delivery exactly-once: the sink must be a
	// sink.Committer, and the checkpoint travels in its transactions.
	Transactions *Transactions

	Hooks Hooks
	Log   *zap.Logger
}

// Transactions configure exactly-once delivery.
type Transactions struct {
	Interval time.Duration // longest time between a delivery and its commit
	Timeout  time.Duration // after which the brokers end a transaction that was not committed
	// Records makes the messages that stand for a checkpoint in the store, as far as
	// it differs from the one that was loaded, or given to Saved, last.
	Records func(c checkpoint.Checkpoint) []sink.Message
	// Saved is told that the records of c are committed.
	Saved func(c checkpoint.Checkpoint)
}

// Engine runs one connector. Status may be called from any goroutine.
type Engine struct {
	Config

	mu      sync.Mutex
	status  Status
	tracker *tracker
	stream  source.Stream
	told    sink.Sink // the session's, asked for what it waits for
	order   *order    // what was told and is not done yet
	// interrupt ends the session or the wait that is under way.
	interrupt context.CancelCauseFunc
	asks      []*ask        // to be done by the goroutine that reads, in order
	nudge     func()        // has it look at them; nil while none would
	asked     chan struct{} // size 1: there are some, so an attempt is worth while

	storing  atomic.Bool // a save is under way
	parking  parking
	released ownReleases
	skips    skips

	// Only the goroutine in Run writes the rest. While a session runs, the one that reads
	// rows looks at lease, refused and stoppedAt, and a commit at last.
	lease   source.Lease
	sink    sink.Sink
	from    source.Position                   // where the next stream starts; settled
	done    checkpoint.Done                   // rows behind from that are settled too: the next stream's first
	last    checkpoint.Checkpoint             // our own last save, or what was loaded
	tried   []checkpoint.Checkpoint           // our own tries since, which may have been stored without our hearing of it
	standby bool                              // another instance holds the lease
	loaded  bool                              // the checkpoint was loaded under the lease we hold
	left    *run                              // a session that lost the lease, with events still with the sink
	refused map[string]map[uint32]*refusedRow // events that were refused after they were sent, by transaction and row
	started bool                              // a stream was open once in this process
	reached bool                              // started, or was a standby or paused: OUTBOXD_START_TIMEOUT no longer applies
	keptAt  time.Time                         // when the source was last asked what the server keeps
	began   time.Time

	unclaimed bool // the checkpoint was loaded and not saved since; see claim

	heldBy    error               // held: why; nil: not held
	anew      bool                // held, and no stream open since: if the checkpoint is gone, the operator deleted it, and a first start follows
	stoppedAt *checkpoint.Refused // the event that the last session stopped at
}

// New makes an Engine. Nothing happens before Run.
func New(c Config) *Engine {
	return &Engine{Config: c, status: Status{State: Starting, Since: time.Now()}, asked: make(chan struct{}, 1)}
}

// errStop is the cause of the reading context when a stop was asked for.
var errStop = errors.New("stop asked for")

// Run moves events until stop is closed, ctx is cancelled, or something
// happens that does not mend itself. Closing stop drains: reading ends, what is
// in flight is awaited for DrainTimeout, saved and confirmed (I7); the result
// is nil, or a fault with CodeDrainIncomplete. Cancelling ctx cuts the drain.
func (e *Engine) Run(ctx context.Context, stop <-chan struct{}) error {
	e.began = time.Now()
	e.update(func(s *Status) { s.CaughtUpAt = e.began })
	reading, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-stop:
			cancel(errStop)
		case <-reading.Done():
		}
	}()
	err := e.loop(ctx, reading)
	e.answer(wrong(err, "Start it again.", "it stopped before that was done"))
	err = errors.Join(err, e.closeSinkAndLease())
	e.enter(Stopped, err)
	return err
}

// loop is the one place that decides about restarts.
func (e *Engine) loop(ctx, reading context.Context) error {
	wait, attempts := backoff{100 * time.Millisecond, 5 * time.Second, 0}, backoff{minAttemptPause, maxAttemptPause, 0}
	var lastText string
	for {
		if reading.Err() != nil {
			return e.atStop(ctx, context.Cause(reading))
		}
		turn, end := e.turn(reading)
		moved, err := e.session(ctx, turn)
		if moved {
			wait.reset()
		}
		if e.heldBy == nil {
			attempts.reset()
		}
		switch f := fault.As(err); {
		case reading.Err() != nil:
			end(nil)
			return e.atStop(ctx, err)
		case errors.Is(err, errPaused):
			e.stand(turn)
		case turn.Err() != nil && (f == nil || f.Code == fault.CodeDrainIncomplete): // an order came: the next session carries it out
			if f != nil {
				e.Log.Warn("not all that was in flight is acknowledged: it is sent again from the settled place", zap.Error(f))
			}
		case errors.Is(err, source.ErrReopen): // the next session reads on
		case e.holds(err):
			e.holdFor(err)
			e.await(turn, attempts.next())
		case e.permanent(err):
			end(nil)
			return err
		case e.heldBy != nil && errors.Is(err, errRefused): // the next session decides about it
		case e.heldBy != nil:
			e.Log.Debug("the attempt was cut short", zap.Error(err))
			e.letGo()
			e.answer(notYet(err), toResume)
			e.await(turn, attempts.next())
		default:
			if text := err.Error(); text != lastText {
				lastText = text
				e.logRetry(err)
			}
			if moved {
				lastText = ""
			}
			e.enter(Waiting, err)
			e.answer(notYet(err), toResume)
			if e.Hooks.Restart != nil {
				e.Hooks.Restart(partOf(err))
			}
			if err := e.waitToRetry(turn, wait.next()); err != nil {
				end(nil)
				return err
			}
		}
		end(nil)
	}
}

// atStop gives the result of a run that was asked to stop.
func (e *Engine) atStop(ctx context.Context, err error) error {
	switch f := fault.As(err); {
	case f != nil:
		return f
	case e.heldBy != nil: // a stop does not mend it
		return e.heldBy
	}
	return e.saveRest(ctx, err)
}

// drain says that reading is over, and why, and that what was read is awaited.
func (e *Engine) drain(why error) {
	if e.Status().State == Draining { // it was said
		return
	}
	e.enter(Draining, nil)
	if s := e.Status(); s.State == Draining { // a held engine stays so
		e.Log.Info("draining: nothing more is read, what is in flight is awaited and saved", zap.NamedError("why", why),
			zap.Int("events_in_flight", s.InFlightEvents), zap.Duration("at_most", e.DrainTimeout))
	}
}

// stand waits while it is paused: for an order, a stop, or the loss of the lease.
func (e *Engine) stand(turn context.Context) {
	e.idle(turn, e.lease.Done())
}

// await waits for d, an order, or a stop.
func (e *Engine) await(turn context.Context, d time.Duration) {
	e.update(func(s *Status) { s.AttemptAt = time.Now().Add(d) })
	wait, cancel := context.WithTimeout(turn, d)
	defer cancel()
	e.idle(wait, e.asked)
}

// saveRest settles and saves what an earlier session left, when a stop comes
// between sessions. A stop is clean only when nothing is left.
func (e *Engine) saveRest(ctx context.Context, cause error) error {
	if (e.left == nil && e.from == e.last.Position && e.done == e.last.Done) || e.standby { // as a standby it is the active one's matter
		return nil
	}
	err := errLeaseLost
	if e.lease != nil && e.loaded {
		e.drain(errStop)
		draining, stop := context.WithTimeout(ctx, e.DrainTimeout)
		err = e.finishLeft(draining)
		stop()
	}
	if err == nil && (e.from != e.last.Position || e.done != e.last.Done) { // in a large transaction the next start goes on there
		err = e.decided(ctx, e.place())
	}
	if err != nil {
		return incomplete("stopped before what is acknowledged was saved", errors.Join(err, cause))
	}
	return nil
}

// permanent tells what ends the run. What a server refuses once we have been
// running (a password, a grant, a setting) may be a rotation: it is waited for. Not so
// for a server id that another reader has: each new try would take the log away from it.
func (e *Engine) permanent(err error) bool {
	f := fault.As(err)
	return f != nil && !(f.Exit == fault.ExitConfig && f.Code != fault.CodeServerID && e.started)
}

func (e *Engine) waitToRetry(turn context.Context, d time.Duration) error {
	if !e.reached && e.StartTimeout > 0 && time.Since(e.began)+d > e.StartTimeout {
		return &fault.Error{
			Code: fault.CodeStartTimeout, Exit: fault.ExitFailure,
			Found: fmt.Sprintf("not started within %s", e.StartTimeout),
			Fix:   "see the cause; OUTBOXD_START_TIMEOUT unset waits for ever",
			Err:   e.Status().Err,
		}
	}
	wait, cancel := context.WithTimeout(turn, d)
	defer cancel()
	e.idle(wait, nil) // when turn is over the loop sees it
	return nil
}

func (e *Engine) logRetry(err error) {
	fields := []zap.Field{zap.Error(err)}
	if f := fault.As(err); f != nil {
		fields = append(fields, zap.String("code", f.Code), zap.String("fix", f.Fix))
	}
	e.Log.Warn("interrupted, will try again", fields...)
}

// closeSinkAndLease ends what outlives a session, in the order of I7.
func (e *Engine) closeSinkAndLease() error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	var err error
	if e.sink != nil {
		err = e.sink.Close(ctx)
		e.sink = nil
	}
	if e.lease != nil {
		// An error here is no failure of the run: the server ends the lease by itself.
		if rerr := e.lease.Release(ctx); rerr != nil {
			e.Log.Debug("release lease", zap.Error(rerr))
		}
		e.lease = nil
	}
	if err != nil {
		return fmt.Errorf("close sink: %w", err)
	}
	return nil
}

// Status returns one consistent view.
func (e *Engine) Status() Status {
	s, told := e.view()
	if s.InFlightEvents == 0 || (s.State != Active && s.State != Draining && s.State != Held) {
		return s
	}
	// Not under our lock: the sink's done takes that.
	if waiter, ok := told.(sink.BlockerReporter); ok {
		s.Waits, s.WaitsFix = waiter.Waiting()
	}
	if elder, ok := told.(sink.OldestInFlightReporter); ok {
		if oldest, ok := elder.Oldest(); ok {
			if oldest.Since.IsZero() && s.Oldest != nil {
				oldest.Since = s.Oldest.Since
			}
			s.Oldest = &oldest
		}
	}
	return s
}

func (e *Engine) view() (Status, sink.Sink) {
	e.mu.Lock()
	defer e.mu.Unlock()
	s := e.status
	if e.tracker != nil {
		e.tracker.fill(&s)
	}
	e.parking.fill(&s)
	heard(e.stream, &s)
	s.CaughtUp = s.CaughtUp && s.State == Active && s.InFlightEvents == 0
	if s.State == Standby { // what we read, owed and parked is the active one's matter, and told by that
		s = Status{State: s.State, Since: s.Since, Holder: s.Holder, SourceBytes: s.SourceBytes, EventsRead: s.EventsRead, EventsDelivered: s.EventsDelivered, Sessions: s.Sessions}
	}
	return s, e.told
}

// heard writes a stream's part of a Status.
func heard(stream source.Stream, s *Status) {
	if p, ok := stream.(source.LastReceivedReporter); ok {
		if at := p.LastReceived(); at.After(s.LastRead) {
			s.LastRead = at
		}
	}
	if m, ok := stream.(source.ByteCounter); ok {
		s.SourceBytes += m.ReceivedBytes()
	}
	if r, ok := stream.(source.RetentionReporter); ok {
		if kept := r.Retention(); !kept.AskedAt.IsZero() {
			s.Retention = kept
		}
	}
}

// update changes the status under its lock.
func (e *Engine) update(change func(*Status)) {
	e.mu.Lock()
	change(&e.status)
	e.mu.Unlock()
}

// enter moves to a state; Since moves only when the state really changes. A held
// engine shows no more of its attempts than that it is held.
func (e *Engine) enter(state State, err error) {
	if e.heldBy != nil && (state == Starting || state == Waiting || state == Draining) {
		return
	}
	e.update(func(s *Status) {
		if s.State != state {
			if s.State == Active && s.CaughtUp {
				s.CaughtUpAt = time.Now()
			}
			s.State, s.Since = state, time.Now()
		}
		s.Err, s.Holder = err, ""
		switch {
		case state == Held:
			e.holdAsks(err)
		case unable(state):
			e.refuseAsks(e.notActive())
		}
	})
}

// partOf names the part that an error came from, as outboxd_restarts_total does.
func partOf(err error) string {
	var p partError
	if errors.As(err, &p) {
		return p.part
	}
	return "other"
}

// partError marks which part a transient error came from.
type partError struct {
	part string
	err  error
}

func (p partError) Error() string { return p.err.Error() }
func (p partError) Unwrap() error { return p.err }

func inPart(part string, err error) error {
	if err == nil {
		return nil
	}
	return partError{part, err}
}

// backoff gives jittered waits that double from the first to the most.
type backoff struct {
	first, most time.Duration
	n           int
}

func (b *backoff) next() time.Duration {
	d := min(b.first<<min(b.n, 6), b.most)
	b.n++
	return d/2 + rand.N(d/2+1)
}

func (b *backoff) reset() { b.n = 0 }
