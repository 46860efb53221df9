package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/cmdline"
	"github.com/outboxd/outboxd/sink"
)

// Exactly once nothing can pass an event that waits in the sink, for a commit takes the
// place along. So events of a topic that does not exist wait parked, whatever OnReject is, and the
// engine releases them itself when the topic is there. Once: if that fails, somebody must look. When it
// stays away, OnReject decides about them.

// lookPause is between looks for topics that are absent.
const lookPause = time.Second

// answerFor is how long after a release of its own the engine answers a request for the same
// one with what it sent, instead of saying that nothing is parked.
const answerFor = time.Minute

// ownReleases are those that the engine made itself, by the ID of the entry.
type ownReleases struct {
	mu  sync.Mutex
	all map[string]ownRelease
}

type ownRelease struct {
	entry checkpoint.Parked
	at    time.Time
	n     int
	err   error
	open  bool // it ended in a refusal, which is not decided about yet
}

func (o *ownReleases) note(p checkpoint.Parked, n int, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.all == nil {
		o.all = map[string]ownRelease{}
	}
	o.all[p.ID] = ownRelease{entry: p, at: time.Now(), n: n, err: err, open: fault.Is(err, fault.CodeEventRefused)}
}

// undecided gives those that ended in a refusal which is not decided about yet.
func (o *ownReleases) undecided() (refused []ownRelease) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, done := range o.all {
		if done.open {
			refused = append(refused, done)
		}
	}
	return refused
}

func (o *ownReleases) decided(done ownRelease) {
	o.mu.Lock()
	defer o.mu.Unlock()
	done.open = false
	o.all[done.entry.ID] = done
}

// of tells whether an entry was released.
func (o *ownReleases) of(p checkpoint.Parked) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	done, ok := o.all[p.ID]
	return ok && done.entry.Since.Equal(p.Since) // a later one of that ID is another
}

// recent gives what became of that entry when it was released a moment ago.
func (o *ownReleases) recent(id string) (done ownRelease, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	done, ok = o.all[id]
	return done, ok && time.Since(done.at) < answerFor
}

// releasesItself tells whether the engine will release what waits in an entry. What was parked early was so exactly once.
func (e *Engine) releasesItself(p *checkpoint.Parked) bool {
	return (e.Transactions != nil || p.Early) && p.Whole && p.Reason == sink.ReasonUnknownTopic
}

// lookForTopics releases what waits for a topic that is there now, until ctx ends. The session does not wait
// for its end: a look at the brokers may take a while, and what comes of it then is nothing. end ends the session.
func (r *run) lookForTopics(ctx context.Context, end context.CancelCauseFunc) {
	finder, ok := r.sink.(sink.TopicChecker)
	if !ok || r.DeadLetters == nil {
		return
	}
	look := time.NewTicker(lookPause)
	defer look.Stop()
	unreadable := map[string]string{} // why, by the ID of the entry
	for {
		select {
		case <-look.C:
		case <-ctx.Done():
			return
		}
		for _, done := range r.released.undecided() { // the last session may have begun it
			if r.giveUp(ctx, done.entry, fault.As(done.err), end) {
				r.released.decided(done)
			}
		}
		for _, p := range r.Parked() {
			if !r.releasesItself(&p) || r.released.of(p) {
				continue
			}
			there, refused := finder.Found(ctx, p.Topic)
			if refusal := refusalOf(refused); refusal != nil {
				fix := fmt.Sprintf("Make the topic and start it again: they are sent by themselves then. Or leave them out while it runs: outboxd parked drop %s --reason TEXT. %s", cmdline.ShellQuote(p.ID), refusal.Fix)
				r.giveUp(ctx, p, fault.Refused(fix, refusal, "%d events can't be published and wait in the dead-letter topic as %q, from event %q of table %s on", p.Events, p.ID, p.Event, p.Table), end)
			}
			if !there {
				continue
			}
			// Where its letters can't be read yet, for another's transaction is open before them, a release would hold up the rest.
			if _, _, err := r.DeadLetters.Read(ctx, &p, 1); err != nil {
				if ctx.Err() == nil && unreadable[p.ID] != err.Error() {
					unreadable[p.ID] = err.Error()
					r.Log.Warn("a topic is there now, but what waits for it can't be read; it is tried again", zap.String("entry", p.ID), zap.Error(err))
				}
				continue
			}
			_, _ = r.Release(ctx, p.ID, "", func(n int, err error) { r.releasedItself(p, n, err) })
		}
	}
}

// giveUp has OnReject decide about what was parked in spite of it, and can't be sent. Where the process would be held
// it goes on waiting, and holds up nobody. end ends the session. It reports whether that is settled: what a session
// leaves undone when it ends is for the next.
func (r *run) giveUp(ctx context.Context, p checkpoint.Parked, f *fault.Error, end context.CancelCauseFunc) bool {
	there := func(now checkpoint.Parked) bool { return now.ID == p.ID && now.Since.Equal(p.Since) }
	switch {
	case !p.Early || r.OnReject == DeadLetter || r.OnReject != Skip && r.Hold:
		return true
	case r.OnReject == Skip:
		if !slices.ContainsFunc(r.Parked(), there) {
			return true
		}
		_, err := r.Drop(ctx, p.ID, func(n int, err error) {
			if err != nil {
				return
			}
			for range n - 1 { // the first was counted
				r.reject(checkpoint.Refused{Reason: p.Reason})
			}
			r.Log.Warn("events can't be published and are left out, for OUTBOXD_ON_REJECT is skip: they stay in the dead-letter topic",
				zap.String("entry", p.ID), zap.Int("events", n), zap.NamedError("why", f.Err))
		})
		return err == nil
	default:
		stop := *f
		if f.Err != nil {
			stop.Err = errors.New(f.Err.Error()) // who is interrupted by it must not take it for a refusal of what it sent
		}
		end(&stop)
		return false
	}
}

// releasedItself notes and tells what became of a release that nobody asked for.
func (r *run) releasedItself(p checkpoint.Parked, n int, err error) {
	about := []zap.Field{zap.String("entry", p.ID), zap.Int("events", n), zap.Error(err)}
	f := fault.As(err)
	switch {
	case err == nil:
		r.Log.Info("a topic is there now, and what waited for it is sent", about...)
	case f == nil || f.Code == fault.CodeWrongState:
		r.Log.Info("a topic is there now, and what waited for it is tried again", about...)
		return
	case n == 0 && !slices.ContainsFunc(r.Parked(), func(now checkpoint.Parked) bool { return now.ID == p.ID }):
		return // somebody released it meanwhile
	default:
		r.Log.Warn("a topic is there now, but not all that waited for it could be sent; it stays parked", append(about, zap.String("fix", f.Fix))...)
	}
	r.released.note(p, n, err)
}
