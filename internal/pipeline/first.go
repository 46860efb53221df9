package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// prepare takes what a session needs, in the order of I9.
func (e *Engine) prepare(ctx context.Context) error {
	steps := []func(context.Context) error{e.takeLease, e.load, e.finishLeft, e.obey, e.openSink}
	if e.Transactions != nil { // the sink ends what its predecessor left open, and only then the checkpoint counts
		steps = []func(context.Context) error{e.takeLease, e.recognise, e.openSink, e.load, e.obey}
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	e.sink.Guard(e.lease.Valid)
	return nil
}

// takeLease makes sure that we hold the lease.
func (e *Engine) takeLease(ctx context.Context) error {
	if e.lease != nil && gone(e.lease) {
		e.lose(ctx)
	}
	if e.lease != nil {
		return nil
	}
	lease, err := e.Source.Acquire(ctx, e.standBy)
	if err != nil {
		return inPart("source", fmt.Errorf("take the lease: %w", err))
	}
	e.lease, e.standby = lease, false
	e.enter(Starting, e.Status().Err)
	return nil
}

// recognise makes sure that the checkpoint is ours before the sink fences off
// whoever has our transactional id: it may be another database's connector that was
// given the same name.
func (e *Engine) recognise(ctx context.Context) error {
	judge, able := e.Source.(source.PositionValidator)
	if e.sink != nil || e.started || !able {
		return nil
	}
	c, err := e.Store.Load(ctx)
	switch {
	case errors.Is(err, checkpoint.ErrNone), errors.Is(err, checkpoint.ErrOpen):
		return nil
	case err != nil:
		return inPart("checkpoint", fmt.Errorf("load checkpoint: %w", err))
	case c.Intent():
		return nil
	}
	return inPart("source", judge.Judge(ctx, c.Position))
}

func (e *Engine) openSink(ctx context.Context) error {
	if e.sink != nil {
		return nil
	}
	s, err := e.OpenSink(ctx)
	if err != nil {
		return inPart("sink", fmt.Errorf("open sink: %w", err))
	}
	e.sink = s
	if e.Transactions != nil {
		if _, ok := s.(sink.Committer); !ok {
			return fault.Config(fault.CodeConfig, "Use OUTBOXD_SINK=kafka, or OUTBOXD_DELIVERY=at-least-once.", nil, "this sink knows no transactions")
		}
		e.loaded = false // how its predecessor's last commit ended is told by the checkpoint alone
	}
	return nil
}

// finishLeft lets the sink finish what it had when the lease was lost: nobody was active meanwhile.
func (e *Engine) finishLeft(ctx context.Context) error {
	if e.left == nil {
		return nil
	}
	e.sink.Guard(e.lease.Valid)
	for {
		p := e.left.tracker.progress()
		e.from, e.done = p.pos, p.inside
		switch {
		case e.left.sinkFailed(p):
			left := e.left
			e.abandon(ctx) // some may still be acknowledged
			if left.lateRefusal != nil {
				e.remember(left.lateRefusal)
			}
			p = left.tracker.progress()
			e.from, e.done = p.pos, p.inside
			if e.from != e.last.Position {
				if err := e.save(ctx, e.from); err != nil {
					return inPart("checkpoint", err)
				}
			}
			return inPart("sink", left.refuse(p.err))
		case p.open == 0:
			e.left = nil
			return nil
		}
		select {
		case <-e.left.tracker.changed:
		case <-e.lease.Done():
			return inPart("lease", errLeaseLost)
		case <-ctx.Done():
			return fmt.Errorf("wait for %d batches to be acknowledged: %w", p.open, ctx.Err())
		}
	}
}

// abandon gives up what the sink has: it is closed before a new stream may
// send any of it again (I4).
func (e *Engine) abandon(ctx context.Context) {
	s := e.sink
	e.sink, e.left = nil, nil
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeLimit)
	defer cancel()
	if err := s.Close(closing); err != nil {
		e.Log.Debug("close sink", zap.Error(err))
	}
}

// lose gives up a lease that is gone or in doubt. What was settled stays in e.from.
func (e *Engine) lose(ctx context.Context) {
	if e.lease == nil {
		return
	}
	release, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = e.lease.Release(release) // the server ends it by itself if this doesn't
	e.lease, e.loaded = nil, false
	if e.Transactions != nil && e.sink != nil { // the next one is opened under the next lease
		e.abandon(ctx)
	}
}

func gone(l source.Lease) bool {
	select {
	case <-l.Done():
		return true
	default:
		return !l.Valid()
	}
}

func (e *Engine) standBy(holder string) {
	e.standby, e.reached, e.heldBy, e.anew = true, true, nil, false
	e.answer(wrong(nil, "Tell the active one.", "another instance is active (%s)", holder))
	e.update(func(s *Status) {
		if s.State != Standby {
			s.State, s.Since = Standby, time.Now()
		}
		s.Holder, s.Err, s.Paused, s.Stopped = holder, nil, nil, nil
		e.refuseAsks(e.notActive())
	})
	e.Log.Info("standby: another instance is active", zap.String("holder", holder))
}

// load reads the checkpoint under the lease and decides where to go on, once
// for each lease.
func (e *Engine) load(ctx context.Context) error {
	if e.loaded {
		return nil
	}
	if err := e.decide(ctx); err != nil {
		return inPart("checkpoint", err)
	}
	e.loaded = true
	return nil
}

func (e *Engine) decide(ctx context.Context) error {
	c, err := e.Store.Load(ctx)
	switch {
	case errors.Is(err, checkpoint.ErrNone):
		return e.first(ctx, false)
	case errors.Is(err, checkpoint.ErrOpen) && e.sink != nil:
		e.abandon(ctx) // opening the next one ends that transaction
		return fmt.Errorf("load checkpoint: %w", err)
	case err != nil:
		return fmt.Errorf("load checkpoint: %w", err)
	case c.Intent():
		return e.first(ctx, true)
	case e.from != "" && e.Transactions == nil && (c.Equal(e.last) || slices.ContainsFunc(e.tried, c.Equal)):
		e.last = c
		// Nobody saved since we did, so nobody was active: go on from what we
		// know to be settled, which may be past the save, without a repeat (I9).
		return nil
	}
	if len(c.Parked) > 0 && e.DeadLetters == nil {
		return fault.Config(fault.CodeConfig, "Set OUTBOXD_SINK=kafka, with which they were parked, and release or drop them: outboxd parked list.", nil,
			"%d entries are parked in a dead-letter topic, and this sink has none: later events would overtake them", len(c.Parked))
	}
	e.Log.Info("resuming from the checkpoint", zap.String("position", string(c.Position)), zap.Time("saved_at", c.SavedAt))
	if e.left != nil { // another was active: what we had is its matter, also if we don't get further than this
		e.abandon(ctx)
	}
	e.from, e.done, e.last = c.Position, c.Done, c
	e.parking.reset(c.Parked)
	e.skips.reset(c.Skipped)
	if c.Refused != nil && c.Refused.Behind == "" && (c.Refused.Skip || e.refused[c.Refused.Tx][c.Refused.Row] == nil) { // what this process was told itself counts more
		e.remember(&refusedRow{Refused: *c.Refused})
	}
	e.unclaimed = e.Transactions == nil
	e.update(func(s *Status) {
		s.Settled, s.Saved, s.LastSaved = c.Position, c.Position, c.SavedAt
		s.CaughtUpAt = c.SavedAt // the last moment we can vouch for
	})
	return nil
}

// claim saves the loaded checkpoint again before anything is published, so that the next
// lease holder sees that we were active even if we save nothing else. It runs once the
// stream is open: a failed start must not overwrite the time of the last real save.
func (e *Engine) claim(ctx context.Context) error {
	if !e.unclaimed {
		return nil
	}
	if !e.lease.Valid() {
		return errLeaseLost
	}
	c := e.last
	c.SavedAt = time.Now().UTC()
	e.tried = append(e.tried, c)
	if err := e.storeWithin(ctx, c); err != nil {
		return err
	}
	e.last, e.tried, e.unclaimed = c, nil, false
	return nil
}

// first makes the place of a first start. The intent is saved before anything
// is made on the server (I6).
func (e *Engine) first(ctx context.Context, intended bool) error {
	if e.anew {
		e.from, e.done, e.last, e.tried = "", checkpoint.Done{}, checkpoint.Checkpoint{}, nil
		e.parking.reset(nil)
		e.skips.reset(nil)
	}
	if e.from != "" {
		return fault.Position(fault.CodePositionLost,
			"find out who deleted the checkpoint, then start again: OUTBOXD_START decides",
			nil, "the checkpoint of %q was deleted while this instance was running", e.Name)
	}
	if e.Start != source.StartResume && !intended {
		if !e.lease.Valid() {
			return errLeaseLost
		}
		if err := e.Store.Save(ctx, checkpoint.Checkpoint{Name: e.Name, SavedAt: time.Now().UTC()}); err != nil {
			return fmt.Errorf("save intent: %w", err)
		}
	}
	begin := ctx
	if e.StartTimeout > 0 && !e.reached {
		var cancel context.CancelFunc
		begin, cancel = context.WithDeadline(ctx, e.began.Add(e.StartTimeout))
		defer cancel()
	}
	pos, err := e.Source.Begin(begin, source.First{Mode: e.Start, Intended: intended, ExactlyOnce: e.Transactions != nil})
	if err != nil {
		if fault.As(err) != nil && !intended && e.Start != source.StartResume && e.lease.Valid() {
			// It was refused, so what is on the server is not ours: the next start
			// must not take it for half-made work of this one.
			err = errors.Join(err, e.Store.Delete(ctx))
		}
		return fmt.Errorf("first start: %w", err)
	}
	if err := e.save(ctx, pos); err != nil {
		return err
	}
	e.from = pos
	e.update(func(s *Status) { s.Settled, s.CaughtUpAt = pos, time.Now() })
	e.Log.Info("first start", zap.String("start", string(e.Start)), zap.String("position", string(pos)))
	return nil
}

// save stores pos as our place and waits for it.
func (e *Engine) save(ctx context.Context, pos source.Position) error {
	if !e.lease.Valid() {
		return errLeaseLost
	}
	c := e.attempt(pos, e.done)
	if err := e.storeWithin(ctx, c); err != nil {
		e.update(func(s *Status) { s.SaveErr = err })
		return err
	}
	e.note(c)
	return nil
}

// attempt makes the checkpoint of pos and remembers it: a save without an
// answer may be stored, now or later, and is not another instance's. A further
// try for the same place is the same checkpoint. How far a transaction is done is saved at a stop alone, and
// kept as long as nothing more of it is delivered.
func (e *Engine) attempt(pos source.Position, done checkpoint.Done) checkpoint.Checkpoint {
	if done != e.last.Done {
		done = checkpoint.Done{}
	}
	parked := e.parked()
	if n := len(e.tried); n > 0 && e.tried[n-1].Position == pos && e.tried[n-1].Done == done && slices.EqualFunc(e.tried[n-1].Parked, parked, sameEntry) {
		return e.tried[n-1]
	}
	c := checkpoint.Checkpoint{Name: e.Name, Position: pos, Done: done, Refused: e.refusedBehind(pos, done), Paused: e.last.Paused, Parked: parked, Skipped: e.skips.all(), SavedAt: time.Now().UTC()}
	e.tried = append(e.tried, c)
	return c
}

// store is the only caller of Store.Save for a place. It may run beside Run's
// goroutine, one at a time.
func (e *Engine) store(ctx context.Context, c checkpoint.Checkpoint) error {
	if !e.storing.CompareAndSwap(false, true) {
		return errors.New("save checkpoint: an earlier save has not ended yet")
	}
	defer e.storing.Store(false)
	if err := e.Store.Save(ctx, c); err != nil {
		return fmt.Errorf("save checkpoint: %w", err)
	}
	return nil
}

// storeWithin stores c as long as ctx lasts. A disk that hangs takes no notice of that: its save is left alone then.
func (e *Engine) storeWithin(ctx context.Context, c checkpoint.Checkpoint) error {
	result := make(chan error, 1)
	go func() { result <- e.store(ctx, c) }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-result: // a store that takes notice knows more
		return err
	case <-time.After(cutLimit):
		return fmt.Errorf("save checkpoint: no answer: %w", context.Cause(ctx))
	}
}

// note remembers c as our last save.
func (e *Engine) note(c checkpoint.Checkpoint) {
	e.last, e.tried = c, nil // what came before can't be stored after it
	e.unclaimed = false
	e.update(func(s *Status) { s.Saved, s.LastSaved, s.SaveErr = c.Position, c.SavedAt, nil })
}
