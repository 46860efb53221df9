package pipeline

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/cmdline"
)

// order is what somebody tells a running engine. It ends the session or the wait
// that is under way, and the next session carries it out when it holds the lease and
// knows the place, before anything is read (obey). So what is decided is durable first.
type order struct {
	kind    orderKind
	id      string // skip: of the event
	by, why string
	done    chan error // size 1
}

type orderKind string

const (
	toPause  orderKind = "pause"
	toResume orderKind = "resume"
	toSkip   orderKind = "skip"
)

var (
	errOrder  = errors.New("an order came")
	errPaused = errors.New("paused")
)

// Pause has the engine stop reading, settle and save, and stand still, holding the
// lease, until Resume. It is kept in the checkpoint: a restart, or a standby that
// takes over, stands still too. An order that is not done when ctx ends is done later.
func (e *Engine) Pause(ctx context.Context, by, why string) error {
	return e.tell(ctx, &order{kind: toPause, by: by, why: why})
}

// Resume ends a pause. Of a held engine, or one that waits, it makes an attempt
// at once, and tells what became of it.
func (e *Engine) Resume(ctx context.Context) error { return e.tell(ctx, &order{kind: toResume}) }

// Skip decides that the event the stream stopped at, which has that id, is left out,
// and goes on.
func (e *Engine) Skip(ctx context.Context, id, why string) error {
	return e.tell(ctx, &order{kind: toSkip, id: id, why: why})
}

// tell gives the engine an order and waits until it is done.
func (e *Engine) tell(ctx context.Context, o *order) error {
	o.done = make(chan error, 1)
	if err := e.put(o); err != nil {
		return err
	}
	select {
	case err := <-o.done:
		return err
	case <-ctx.Done():
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	select {
	case err := <-o.done:
		return err
	default:
	}
	if o.kind == toPause {
		return wrong(e.status.Err, "Nothing has to be told again; see outboxd status. outboxd resume takes it back.",
			"it does not stand still yet: it is %s; it will as soon as what is in flight is settled and the place can be saved", e.status.State)
	}
	if e.order == o {
		e.order = nil
	}
	return wrong(e.status.Err, "See outboxd status, and tell it again.", "it could not %s in time: it is %s", o.kind, e.status.State)
}

// put makes o the order to be carried out, if it fits the state.
func (e *Engine) put(o *order) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	s := &e.status
	switch {
	case s.State == Stopped, s.State == Draining && e.order == nil:
		return wrong(nil, "Start it again.", "it is %s", s.State)
	case s.State == Standby:
		return wrong(nil, "Tell the active one: "+s.Holder+".", "this instance is a standby")
	case e.order != nil && e.order.kind == toPause && o.kind == toResume:
		e.order.done <- wrong(nil, "Tell it again if it is still wanted.", "the pause was taken back before it began")
	case e.order != nil:
		return wrong(nil, "Wait for that, and tell it again.", "it was just told to %s", e.order.kind)
	case o.kind == toPause && s.Paused != nil:
		return wrong(nil, "To go on: outboxd resume.", "it is paused already, by %s", s.Paused.By)
	case o.kind == toResume && s.Paused == nil && s.State != Held && s.State != Waiting:
		return wrong(nil, "See outboxd status.", "there is nothing to resume: it is %s", s.State)
	case o.kind == toSkip && s.Stopped == nil:
		return wrong(nil, "See outboxd status for what it waits for.", "it did not stop at an event: it is %s", s.State)
	case o.kind == toSkip && !cmdline.SameEvent(s.Stopped.ID, o.id):
		return wrong(nil, "Give the id that outboxd status names.", "the stream stopped at event %q, not at %.64q", cmdline.EventID(s.Stopped.ID), o.id)
	}
	e.order = o
	if e.interrupt != nil {
		e.interrupt(errOrder)
	}
	return nil
}

// wrong says that an order does not fit the state.
func wrong(cause error, fix, found string, args ...any) error {
	return &fault.Error{Code: fault.CodeWrongState, Exit: fault.ExitFailure, Found: fmt.Sprintf(found, args...), Fix: fix, Err: cause}
}

func notYet(cause error) error {
	return wrong(cause, "It tries again by itself; see outboxd status.", "it made an attempt and is not active yet")
}

// ordered gives the order that waits, or nil.
func (e *Engine) ordered() *order {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.order
}

// answer ends the order that waits, if there is one of these kinds; none: of any.
func (e *Engine) answer(err error, kinds ...orderKind) {
	e.mu.Lock()
	defer e.mu.Unlock()
	o := e.order
	if o == nil {
		return
	}
	for _, k := range kinds {
		if k != o.kind {
			return
		}
	}
	e.order = nil
	o.done <- err
}

// turn gives the context of one session, or of one wait: a stop or an order ends it.
func (e *Engine) turn(reading context.Context) (context.Context, context.CancelCauseFunc) {
	turn, end := context.WithCancelCause(reading)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.interrupt = end
	return turn, end
}

// obey carries out what was told, and stands still when that was decided. The lease
// is held, what was in flight is settled, and the checkpoint is loaded.
func (e *Engine) obey(ctx context.Context) error {
	o := e.ordered()
	switch {
	case o == nil:
	case o.kind == toPause:
		c := e.place()
		c.Paused = &checkpoint.Paused{By: o.by, Why: o.why, At: c.SavedAt}
		if err := e.decided(ctx, c); err != nil {
			return err
		}
	case o.kind == toResume && e.last.Paused != nil:
		c := e.place()
		c.Paused = nil
		if err := e.decided(ctx, c); err != nil {
			return err
		}
		e.Log.Info("resumed")
		e.answer(nil, toResume)
	case o.kind == toSkip:
		if err := e.skip(ctx, o); err != nil {
			return err
		}
	}
	if e.last.Paused == nil {
		e.update(func(s *Status) { s.Paused = nil })
		return nil
	}
	p := *e.last.Paused
	e.update(func(s *Status) { s.Paused = &p })
	if e.Status().State != Paused {
		e.Log.Warn("paused: nothing is read until outboxd resume", zap.String("by", p.By), zap.String("reason", p.Why), zap.Time("since", p.At))
	}
	e.heldBy, e.reached = nil, true
	e.enter(Paused, nil)
	e.answer(nil, toPause)
	return errPaused
}

func (e *Engine) skip(ctx context.Context, o *order) error {
	w := e.stoppedAt
	if e.last.Refused != nil || w != nil && w.Behind != "" { // where to go on fits the place alone that it is stored with
		w = e.last.Refused
	}
	if w == nil || !cmdline.SameEvent(w.ID, o.id) { // it was told of another place than the one that is stored
		e.answer(wrong(nil, "See outboxd status.", "the stream does not stand at event %.64q", o.id), toSkip)
		return nil
	}
	if w.Behind != "" {
		c := e.place()
		c.Position, c.Done, c.Refused = w.Behind, checkpoint.Done{}, nil
		if err := e.decided(ctx, c); err != nil {
			return err
		}
		e.from, e.done, e.stoppedAt = c.Position, c.Done, nil
		e.answer(nil, toSkip)
		return nil
	}
	decision := *w
	decision.Skip, decision.Why = true, o.why
	c := e.place()
	c.Refused = &decision
	if err := e.decided(ctx, c); err != nil {
		return err
	}
	e.remember(&refusedRow{Refused: decision})
	e.answer(nil, toSkip)
	return nil
}

// place is the checkpoint of where we are, with what is known beside it.
func (e *Engine) place() checkpoint.Checkpoint {
	return checkpoint.Checkpoint{Name: e.Name, Position: e.from, Done: e.done, Refused: e.refusedBehind(e.from, e.done), Paused: e.last.Paused, Parked: e.parked(), Skipped: e.skips.all(), SavedAt: time.Now().UTC()}
}

// decided makes a decision durable before anything follows from it.
func (e *Engine) decided(ctx context.Context, c checkpoint.Checkpoint) error {
	if !e.lease.Valid() {
		return inPart("lease", errLeaseLost)
	}
	if e.sink != nil {
		e.sink.Guard(e.lease.Valid)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveLimit)
	defer cancel()
	if err := e.keep(ctx, c); err != nil {
		if e.Transactions != nil && e.sink != nil { // how the commit ended is told by the checkpoint alone
			e.abandon(ctx)
		}
		return inPart("checkpoint", fmt.Errorf("save what was decided: %w", err))
	}
	e.note(c)
	return nil
}
