package pipeline

import (
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
)

// A held engine has stopped for what does not mend itself and the process stays, so
// that somebody can look and act. It gives up the lease, for whoever mends the place
// takes it, and an instance that can go on must not wait for us. Now and then it makes
// an attempt, which is what a restart would do: it takes the lease, loads the checkpoint
// and opens the stream. As long as the cause is there that publishes nothing but the
// event that was refused, alone.

const (
	minAttemptPause = 5 * time.Second
	maxAttemptPause = time.Minute // between two, in the end
)

// holds reports whether the process stays for that failure.
func (e *Engine) holds(err error) bool {
	f := fault.As(err)
	return e.Hold && f != nil && (f.Exit == fault.ExitPosition || f.Exit == fault.ExitRefused || e.heldBy != nil && f.Exit == fault.ExitConfig)
}

// holdFor gives up what a session had, and says why.
func (e *Engine) holdFor(err error) {
	f := fault.As(err)
	level := e.Log.Error
	if before := fault.As(e.heldBy); before != nil && before.Code == f.Code && before.Found == f.Found {
		level = e.Log.Debug
	}
	level("held: nothing is published until the cause is gone", zap.String("code", f.Code),
		zap.String("found", strings.TrimPrefix(f.Error(), f.Code+": ")), zap.String("fix", f.Fix), zap.Int("exit", f.Exit))
	e.heldBy, e.anew = err, true
	e.letGo()
	at := e.stoppedAt
	if f.Exit != fault.ExitRefused {
		at = nil
	}
	if at != nil && at.Behind == "" { // without why it was refused, so that it is tried again, alone
		e.remember(&refusedRow{Refused: *at})
	}
	e.enter(Held, err)
	e.update(func(s *Status) { s.Stopped = at })
	e.answer(err)
}

// letGo gives up sink and lease, and what was loaded under it.
func (e *Engine) letGo() {
	if err := e.closeSinkAndLease(); err != nil {
		e.Log.Debug("let go", zap.Error(err))
	}
	if e.left != nil { // some may have been acknowledged
		p := e.left.tracker.progress()
		e.from, e.done, e.left = p.pos, p.inside, nil
	}
	e.loaded = false
}

// heldFor reports whether that is the event that we are held for.
func (e *Engine) heldFor(place checkpoint.Refused) bool {
	return e.stoppedAt != nil && e.stoppedAt.Tx == place.Tx && e.stoppedAt.Row == place.Row
}

// passed ends a hold when the event that it was for is behind us.
func (r *run) passed(p progress) {
	if r.heldBy != nil && (p.rows > p.again || p.inside != r.done) {
		r.goOn()
	}
}

// goOn ends a hold.
func (e *Engine) goOn() {
	if e.heldBy != nil {
		e.Log.Info("going on: what it was held for is gone")
	}
	e.heldBy = nil
	e.update(func(s *Status) { s.Stopped = nil })
	e.enter(Active, nil)
	e.answer(nil, toResume)
}
