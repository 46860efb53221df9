package pipeline

import (
	"context"
	"errors"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
)

// ask is something that the goroutine that reads is to do between two batches, or
// before the first: of this session, or of the next when one is about to come.
type ask struct {
	do   func(read, publish context.Context, r *run) (int, error)
	over func(n int, err error) // told when it was begun and is over
	late bool                   // an attempt that had begun before it ended without it
	n    int
	err  error
	done chan struct{} // closed when n and err are there

	begun bool // by a session; do may go on in the next
}

// end gives the answer.
func (a *ask) end(err error) {
	a.err = err
	if a.begun {
		a.over(a.n, err)
	}
	close(a.done)
}

// errAsked is the cause that ends a wait for the next batch.
var errAsked = errors.New("something was asked for")

// Parked gives what is parked, by ID. It may be called from any goroutine.
func (e *Engine) Parked() []checkpoint.Parked { return slices.Clone(e.parking.entries()) }

// Release sends what is parked as id again, in order, and lets later events of it
// pass. Of a topic, events that are refused on their own go on waiting, each in the entry of its
// aggregate; the error names them. With skip, the event of that id, the first that waits, is left out. It returns how many
// were sent when that is durable; when ctx ends after it began, it goes on all the same.
// over is told what became of it, whoever still waits, unless it never began. It may be
// called from any goroutine.
func (e *Engine) Release(ctx context.Context, id, skip string, over func(n int, err error)) (int, error) {
	o := &release{id: id, skip: skip, alone: 1, apart: map[string]*fault.Error{}} // the first alone: the cause may be there still
	return e.ask(ctx, over, o.do)
}

// Drop forgets what is parked as id, and lets later events of it pass. It returns how
// many events are left in the dead-letter topic. The rest is as with Release.
func (e *Engine) Drop(ctx context.Context, id string, over func(n int, err error)) (int, error) {
	return e.ask(ctx, over, func(read, _ context.Context, r *run) (int, error) { return r.drop(read, id) })
}

func (e *Engine) ask(ctx context.Context, over func(int, error), do func(read, publish context.Context, r *run) (int, error)) (int, error) {
	a := &ask{do: do, over: over, done: make(chan struct{})}
	e.mu.Lock()
	if unable(e.status.State) {
		defer e.mu.Unlock()
		return 0, e.notActive()
	}
	e.asks = append(e.asks, a)
	if e.nudge != nil {
		e.nudge()
	}
	wake(e.asked)
	e.mu.Unlock()
	select {
	case <-a.done:
		return a.n, a.err
	case <-ctx.Done():
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if i := slices.Index(e.asks, a); i >= 0 && !a.begun {
		e.asks = slices.Delete(e.asks, i, i+1)
		return 0, wrong(e.status.Err, "See outboxd status, and tell it again.", "it could not begin in time: it is %s", e.status.State)
	}
	return 0, wrong(nil, "It goes on by itself: see outboxd parked list, and the log.", "it is not finished yet")
}

// unable tells the states in which no session comes that could do what is asked for.
func unable(state State) bool {
	return state == Standby || state == Draining || state == Paused || state == Stopped
}

// notActive says why nothing can be done now. e.mu is held.
func (e *Engine) notActive() error {
	fix := "Start it again."
	switch e.status.State {
	case Standby:
		fix = "Tell the active one: " + e.status.Holder + "."
	case Paused:
		fix = "First: outboxd resume."
	}
	return wrong(nil, fix, "this instance is %s", e.status.State)
}

// awaitAsks gives the context for the wait for the next batch, which an ask ends.
func (r *run) awaitAsks(read context.Context) context.Context {
	ctx, cancel := context.WithCancelCause(read)
	r.Engine.mu.Lock()
	defer r.Engine.mu.Unlock()
	r.nudge = func() { cancel(errAsked) }
	if len(r.asks) > 0 {
		r.nudge()
	}
	return ctx
}

// answerAsks does what was asked for until now. After a failure the rest is for the next session.
func (r *run) answerAsks(read, publish context.Context) {
	for r.tracker.progress().err == nil && read.Err() == nil {
		a := r.nextAsk()
		if a == nil {
			return
		}
		n, err := a.do(read, publish, r)
		a.n += n
		if errors.Is(err, errRefused) { // the next session goes on with it
			r.putBack(a)
			return
		}
		cut := read.Err() != nil && (fault.As(err) == nil || errors.Is(err, context.Cause(read))) // which may be a fault of something else
		if err != nil && (cut || errors.Is(err, errOver) || errors.Is(err, errLeaseLost)) {
			err = wrong(nil, "See outboxd status and the log, and tell it again.", "it was interrupted: what was not sent yet stays parked")
		}
		a.end(err)
	}
}

// putBack makes a the next to be done.
func (r *run) putBack(a *ask) {
	r.Engine.mu.Lock()
	defer r.Engine.mu.Unlock()
	r.asks = slices.Insert(r.asks, 0, a)
}

func (r *run) nextAsk() *ask {
	r.Engine.mu.Lock()
	defer r.Engine.mu.Unlock()
	if len(r.asks) == 0 {
		return nil
	}
	a := r.asks[0]
	r.asks = r.asks[1:]
	a.begun = true
	return a
}

// endAsks ends the wait that an ask could end.
func (r *run) endAsks() {
	r.Engine.mu.Lock()
	defer r.Engine.mu.Unlock()
	r.nudge()
	r.nudge = nil
}

// holdAsks refuses what an attempt could have done, had it come that far, and has
// another one made for the rest. e.mu is held.
func (e *Engine) holdAsks(err error) {
	var rest []*ask
	for _, a := range e.asks {
		if !a.late {
			a.late = true
			rest = append(rest, a)
			continue
		}
		a.end(err)
	}
	if e.asks = rest; len(rest) > 0 {
		wake(e.asked)
	}
}

// refuseAsks answers what was asked for and can't be done. e.mu is held.
func (e *Engine) refuseAsks(err error) {
	for _, a := range e.asks {
		a.end(err)
	}
	e.asks = nil
}
