package parking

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
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink"
)

const (
	topicPollInterval = time.Second
	// autoReleaseMemory is how long the result of an automatic release is kept. An operator who creates the topic and
	// then releases its entry gets that result instead of "nothing is parked".
	autoReleaseMemory = time.Minute
)

// SubmitFunc queues op for the publishing goroutine and waits for its result or for ctx to end.
// If op starts, onFinish receives the result either way.
type SubmitFunc func(ctx context.Context, op Operation, onFinish func(n int, err error)) (int, error)

// WatchTopics polls for the missing topics whose events are parked, until ctx ends.
//
// With exactly-once delivery, an event that waits inside the sink blocks all others, because each Kafka commit includes
// the position. So the events for a missing topic do not wait there. They are parked early: before their rejection is
// final, and whatever the Policy is. WatchTopics ends that wait:
//
//   - If the topic is created, its entry is released. A release is repeated only after a temporary failure.
//   - If the topic stays missing for too long, or the release ends at a rejected event, the rejection is final. The
//     Policy is then applied after all: the entry stays parked, or is dropped, or endSession stops publishing.
//
// The session need not wait for WatchTopics to return: a slow broker request may outlast ctx, and its result is then
// ignored.
func (p *Parker) WatchTopics(ctx context.Context, topics sink.TopicChecker, submit SubmitFunc, endSession context.CancelCauseFunc) {
	if topics == nil || p.cfg.DeadLetters == nil {
		return
	}
	if p.cfg.Recorder.PublishesAhead() { // a release would overtake the events that the recovery has yet to publish
		return
	}
	w := topicWatcher{
		parker:     p,
		topics:     topics,
		submit:     submit,
		endSession: endSession,
		readErrors: map[string]string{},
	}
	for {
		if err := retry.Sleep(ctx, topicPollInterval); err != nil {
			return
		}
		w.applyPendingPolicies(ctx)
		w.poll(ctx)
	}
}

// awaitsTopic reports whether e is released automatically when its topic is created.
func (p *Parker) awaitsTopic(e *checkpoint.Parked) bool {
	// An entry that was parked early keeps waiting, even if exactly-once delivery has been turned off since.
	return e.Whole && e.Reason == sink.ReasonUnknownTopic && (p.cfg.ExactlyOnce || e.Early)
}

// topicWatcher is the state of one call of WatchTopics.
type topicWatcher struct {
	parker     *Parker
	topics     sink.TopicChecker
	submit     SubmitFunc
	endSession context.CancelCauseFunc
	readErrors map[string]string // last logged error, by entry ID
}

// overdue is an entry that waited for its topic and cannot be published.
type overdue struct {
	entry checkpoint.Parked
	cause *fault.Error
}

// applyPendingPolicies applies the Policy to each entry whose automatic release has ended at a rejected event, possibly
// in an earlier session.
func (w *topicWatcher) applyPendingPolicies(ctx context.Context) {
	releases := w.parker.autoReleases.awaitingPolicy()
	entries := make([]overdue, len(releases))
	for i, release := range releases {
		entries[i] = overdue{release.entry, fault.As(release.err)}
	}
	if w.applyPolicy(ctx, entries) {
		for _, release := range releases {
			release.awaitsPolicy = false
			w.parker.autoReleases.put(release)
		}
	}
}

// poll releases the entries whose topics exist, and applies the Policy to those for which the sink has given up waiting.
// If the brokers could not be asked, the next poll tries again.
func (w *topicWatcher) poll(ctx context.Context) {
	var created []checkpoint.Parked
	var missing []overdue
	for _, entry := range w.parker.registry.Entries() {
		// An entry in autoReleases has had its release, which must not be repeated.
		if !w.parker.awaitsTopic(&entry) || w.parker.autoReleases.contains(entry) {
			continue
		}
		exists, err := w.topics.Found(ctx, entry.Topic)
		if refusal := asRefusal(err); refusal != nil {
			missing = append(missing, overdue{entry, stillMissing(&entry, refusal)})
		}
		if exists {
			created = append(created, entry)
		}
	}
	w.release(ctx, w.readable(ctx, created))
	w.applyPolicy(ctx, missing)
}

func stillMissing(entry *checkpoint.Parked, refusal *sink.Refusal) *fault.Error {
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, refusal, fmt.Sprintf("event %q in %s was rejected", entry.Event, entry.Table),
		fault.Detail("%d events stay parked as %q.", entry.Events, entry.ID),
		fixOf(refusal),
		fault.Do("Once the topic exists, restart outboxd; the events are then released automatically."),
		fault.Run("Or drop them while outboxd runs:", dropCommand(entry.ID)))
}

// readable returns those of the entries whose letters can be read.
func (w *topicWatcher) readable(ctx context.Context, entries []checkpoint.Parked) []checkpoint.Parked {
	return w.parker.readable(ctx, entries, func(id string, err error) {
		if ctx.Err() == nil && w.readErrors[id] != err.Error() {
			w.readErrors[id] = err.Error()
			w.parker.cfg.Logger.Warn("topic now exists, but its parked events cannot be read; retrying",
				zap.String("entry", id), zap.Error(err))
		}
	})
}

// release releases the entries together. If that does not even start, the next poll tries again.
func (w *topicWatcher) release(ctx context.Context, entries []checkpoint.Parked) {
	if len(entries) == 0 {
		return
	}
	r := w.parker.newRelease()
	for i := range entries {
		r.add(entries[i].ID)
	}
	_, _ = w.submit(ctx, r.run, func(_ int, err error) {
		for i, result := range r.results() {
			if !result.Ended {
				result.Err = err
			}
			w.recordRelease(entries[i], result.Events, result.Err)
		}
	})
}

// applyPolicy returns false if the policy has to be applied again, possibly by the next session.
func (w *topicWatcher) applyPolicy(ctx context.Context, entries []overdue) bool {
	// Unless an entry was parked early, the Policy has been applied already: it is what parked the entry.
	entries = slices.DeleteFunc(entries, func(o overdue) bool { return !o.entry.Early })
	cfg := &w.parker.cfg
	switch {
	case len(entries) == 0, cfg.Policy == Park:
		return true
	case cfg.Policy == Skip:
		return w.drop(ctx, entries)
	case cfg.HoldOnStop:
		// The Policy is Stop, but the engine is to wait for an operator instead of exiting. A parked entry waits for
		// one too, and lets the other topics flow.
		return true
	}

	// The Policy is Stop.
	stop := *entries[0].cause
	if stop.Err != nil {
		// Keep only the text. Ending the session interrupts the publisher, which would take a *sink.Refusal in the
		// cause for a rejection of the event that it is sending.
		stop.Err = errors.New(stop.Err.Error())
	}
	w.endSession(&stop)
	return false
}

// drop drops the entries together, and reports whether they are gone.
func (w *topicWatcher) drop(ctx context.Context, entries []overdue) bool {
	var ids []string
	entries = slices.DeleteFunc(entries, func(o overdue) bool {
		current, found := w.parker.registry.Find(o.entry.ID)
		return !found || !current.Since.Equal(o.entry.Since)
	})
	for i := range entries {
		ids = append(ids, entries[i].entry.ID)
	}
	if len(ids) == 0 {
		return true
	}

	parked := make([]*Entry, len(ids)) // whose counts are final once they are removed
	drop := func(ctx context.Context, pub Publisher) (int, error) {
		for i, id := range ids {
			parked[i] = w.parker.registry.byID[id]
		}
		return w.parker.Drop(ids...)(ctx, pub)
	}
	_, err := w.submit(ctx, drop, func(_ int, err error) {
		if err != nil {
			return
		}
		for i, e := range parked {
			for range e.Events - 1 { // count the events as rejected; the first was counted when it was parked
				w.parker.cfg.OnRejected(e.Reason)
			}
			w.parker.cfg.Logger.Warn("skipped parked events because OUTBOXD_ON_REJECT is skip; they remain in the dead-letter topic",
				zap.String("entry", e.ID), zap.Int("events", e.Events), zap.NamedError("why", entries[i].cause.Err))
		}
	})
	return err == nil
}

// recordRelease logs the result of an automatic release and, unless it was interrupted, remembers it.
func (w *topicWatcher) recordRelease(entry checkpoint.Parked, n int, err error) {
	fields := []zap.Field{zap.String("entry", entry.ID), zap.Int("events", n), zap.Error(err)}
	logger := w.parker.cfg.Logger
	f := fault.As(err)
	switch {
	case err == nil:
		logger.Info("topic now exists; released its parked events", fields...)
	case isTemporary(f):
		logger.Info("topic now exists; the release of its parked events will be retried", fields...)
		return
	case n == 0 && !w.isParked(entry.ID):
		return // an operator released it first
	default:
		logger.Warn("topic now exists, but some of its events could not be published and stay parked",
			append(fields, zap.Stringer("fix", f.Fix.Advice()))...)
	}
	w.parker.autoReleases.put(autoRelease{
		entry:        entry,
		at:           time.Now(),
		events:       n,
		err:          err,
		awaitsPolicy: fault.Is(err, fault.CodeEventRefused),
	})
}

// isTemporary reports whether a failed release is worth repeating. f is the fault in its error, or nil.
func isTemporary(f *fault.Error) bool {
	return f == nil || f.Code == fault.CodeWrongState || f.Code == fault.CodeSchemaUnavailable
}

func (w *topicWatcher) isParked(id string) bool {
	_, found := w.parker.registry.Find(id)
	return found
}

// autoRelease is the result of a release that WatchTopics started.
type autoRelease struct {
	entry        checkpoint.Parked
	at           time.Time
	events       int
	err          error
	awaitsPolicy bool // an event was rejected, and OUTBOXD_ON_REJECT has not been applied to it yet
}

// autoReleaseLog holds the last autoRelease for each entry ID. It is safe for concurrent use.
type autoReleaseLog struct {
	mu   sync.Mutex
	byID map[string]autoRelease
}

func (l *autoReleaseLog) put(auto autoRelease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byID == nil {
		l.byID = map[string]autoRelease{}
	}
	l.byID[auto.entry.ID] = auto
}

func (l *autoReleaseLog) awaitingPolicy() (found []autoRelease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, auto := range l.byID {
		if auto.awaitsPolicy {
			found = append(found, auto)
		}
	}
	return found
}

// contains reports whether entry has had its one automatic release.
func (l *autoReleaseLog) contains(entry checkpoint.Parked) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	auto, ok := l.byID[entry.ID]
	return ok && auto.entry.Since.Equal(entry.Since) // a later entry may reuse the ID
}

// recent returns the automatic release of an entry ID, if it was within autoReleaseMemory.
func (l *autoReleaseLog) recent(id string) (autoRelease, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	auto, ok := l.byID[id]
	return auto, ok && time.Since(auto.at) < autoReleaseMemory
}
