package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/source"
)

// commandTimeout is how long the operator waits for a running instance to execute a command.
const commandTimeout = 20 * time.Second

// operate follows the runbooks: it recovers, resumes, fixes or skips rejected events, and releases or drops parked ones.
func (w *world) operate(ctx context.Context) {
	d := w.dice("operator", 0)
	for sleep(ctx, d.between(100*time.Millisecond, 4*time.Second)) {
		var instances []*instance
		w.locked(func() {
			instances = slices.DeleteFunc(slices.Clone(w.instances), func(in *instance) bool { return in == nil || in.dead || in.frozen() })
			if w.calm || d.chance(0.2) {
				w.fixRejections(&d)
			}
		})
		for _, in := range instances {
			in.attend(&d)
		}
		var lost bool
		if w.locked(func() { lost, w.lostStop = w.lostStop, false }); lost {
			w.recoverCommand(slotDropped)
		}
		w.skipWhileStopped(&d)
	}
}

// fixRejections makes Kafka accept the rows that exist now. It needs the lock.
func (w *world) fixRejections(d *dice) {
	w.kafka.fixedThrough = len(w.db.rows)
	if w.kafka.topicMissing && (w.calm || d.chance(0.5)) {
		w.kafka.topicMissing = false
		w.note("operator", "creates the topic")
	}
}

func (in *instance) attend(d *dice) {
	w, status := in.w, in.engine.Status()
	switch {
	case status.State == pipeline.Paused:
		in.pausePending.Store(false)
		in.submit(resumed, "", in.engine.Resume)
	case status.State == pipeline.Held && fault.ExitCode(status.Err) == fault.ExitPosition:
		w.locked(in.reportLostPosition)
	case status.StoppedAt != nil && w.decidesToSkip(d, status.StoppedAt.ID):
		in.submit(skipped, status.StoppedAt.ID, func(ctx context.Context) error { return in.engine.Skip(ctx, status.StoppedAt.ID, "") })
	case status.State == pipeline.Held:
		in.submit(resumed, "", in.engine.Resume)
	default:
		for _, entry := range status.Parked {
			if d.chance(0.5) {
				in.unpark(d, entry)
			}
		}
	}
}

// decidesToSkip reports whether the operator gives up an event, and if so excuses it.
func (w *world) decidesToSkip(d *dice, id string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := w.db.row([]byte(id))
	if r.defect != nullKey && !d.chance(0.2) {
		return false
	}
	w.excuse(r, "the operator skips it")
	return true
}

// skipWhileStopped is `outboxd skip` without a running instance, which edits the checkpoint.
func (w *world) skipWhileStopped(d *dice) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.store.current
	if w.Hold && c.Position.Kind() != source.RecoveryKind || c.Refused == nil || c.Refused.Skip || w.db.holder.holds() {
		return
	}
	if r := w.db.row([]byte(c.Refused.ID)); r.defect == nullKey || d.chance(0.2) {
		decision := *c.Refused
		decision.Skip = true
		c.Refused, c.SavedAt = &decision, time.Now().UTC()
		w.excuse(r, "the operator skips it")
		if old := w.db.lastHolder; !old.dead {
			old.interrupt(takeover)
		}
		w.db.lastHolder = &process{name: "skip", dead: true}
		w.fence()
		w.store.takeovers++
		w.save(w.db.lastHolder, c)
	}
}

func (in *instance) unpark(d *dice, entry checkpoint.Parked) {
	if d.chance(0.1) || entry.Key == nil && !entry.Whole { // an event without a key can never be released
		in.w.locked(func() { // the status omits the letters of a release that has yet to be aborted
			for _, saved := range in.w.store.current.Parked {
				if saved.ID == entry.ID {
					entry.Next = min(entry.Next, saved.Next)
				}
			}
		})
		in.submit(dropped, entry.ID, func(ctx context.Context) error {
			_, err := in.engine.Drop(ctx, entry.ID, func(int, error) { in.w.excuseLetters(entry) })
			return err
		})
		return
	}
	if d.chance(0.3) {
		in.submit(released, "all", func(ctx context.Context) error {
			return in.engine.ReleaseAll(ctx, func([]parking.Result, error) {})
		})
		return
	}
	skip := ""
	if d.chance(0.3) && in.w.decidesToSkip(d, entry.Event) {
		skip = entry.Event
	}
	in.submit(released, entry.ID, func(ctx context.Context) error {
		_, err := in.engine.Release(ctx, entry.ID, skip, func(int, error) {})
		return err
	})
}

// excuseLetters excuses the events of an entry after an attempt to drop it, whose outcome may be unknown.
func (w *world) excuseLetters(entry checkpoint.Parked) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, letter := range w.kafka.letters[entry.Next:] {
		if letter.entry == entry.ID {
			w.excuse(w.db.row([]byte(letter.event.ID)), "the operator drops it")
		}
	}
}

// submit sends a command to the instance, and counts it if it succeeds.
func (in *instance) submit(what occurrence, target string, command func(context.Context) error) {
	ctx, cancel := context.WithTimeout(in.ctx, commandTimeout)
	defer cancel()
	in.w.locked(func() { in.w.note(in.name, "command: %s %s", what, target) })
	err := command(ctx)
	in.w.locked(func() {
		if in.w.note(in.name, "result of %s: %v", what, err); err == nil && !in.dead {
			in.w.counts[what]++
		}
	})
}
