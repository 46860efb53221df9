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
		for _, entry := range p.registry.Entries() {
			// An entry in autoReleases has had its release, which must not be repeated.
			if p.awaitsTopic(&entry) && !p.autoReleases.contains(entry) {
				w.check(ctx, entry)
			}
		}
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

// applyPendingPolicies applies the Policy to each entry whose automatic release has ended at a rejected event, possibly
// in an earlier session.
func (w *topicWatcher) applyPendingPolicies(ctx context.Context) {
	for _, release := range w.parker.autoReleases.awaitingPolicy() {
		if w.applyPolicy(ctx, release.entry, fault.As(release.err)) {
			release.awaitsPolicy = false
			w.parker.autoReleases.put(release)
		}
	}
}

// check releases entry if its topic exists, and applies the Policy if the sink has given up waiting for the topic.
func (w *topicWatcher) check(ctx context.Context, entry checkpoint.Parked) {
	exists, err := w.topics.Found(ctx, entry.Topic)
	if refusal := asRefusal(err); refusal != nil {
		cause := fault.New(fault.CodeEventRefused, fault.ExitRefused, refusal, fmt.Sprintf("event %q in %s was rejected", entry.Event, entry.Table),
			fault.Detail("%d events stay parked as %q.", entry.Events, entry.ID),
			fixOf(refusal),
			fault.Do("Once the topic exists, restart outboxd; the events are then released automatically."),
			fault.Run("Or drop them while outboxd runs:", dropCommand(entry.ID)))
		w.applyPolicy(ctx, entry, cause)
	}
	if exists { // if not, or if the brokers could not be asked, the next poll tries again
		w.releaseIfReadable(ctx, entry)
	}
}

// releaseIfReadable releases entry, provided that its first event can be read. Another producer's open transaction in
// the dead-letter topic can hide the parked events, and a release would block all publishing while it waits for them.
func (w *topicWatcher) releaseIfReadable(ctx context.Context, entry checkpoint.Parked) {
	if _, _, err := w.parker.cfg.DeadLetters.Read(ctx, &entry, 1); err != nil {
		if ctx.Err() == nil && w.readErrors[entry.ID] != err.Error() {
			w.readErrors[entry.ID] = err.Error()
			w.parker.cfg.Logger.Warn("topic now exists, but its parked events cannot be read; retrying",
				zap.String("entry", entry.ID), zap.Error(err))
		}
		return
	}
	// If the release does not even start, the next poll tries again.
	onFinish := func(n int, err error) { w.recordRelease(entry, n, err) }
	_, _ = w.submit(ctx, w.parker.Release(entry.ID, ""), onFinish)
}

// applyPolicy handles an entry that waited for its topic and cannot be published, for the reason in cause. It returns
// false if the policy has to be applied again, possibly by the next session.
func (w *topicWatcher) applyPolicy(ctx context.Context, entry checkpoint.Parked, cause *fault.Error) bool {
	cfg := &w.parker.cfg
	switch {
	case !entry.Early: // the Policy has been applied already: it is what parked the entry
		return true
	case cfg.Policy == Park:
		return true
	case cfg.Policy == Skip:
		return w.drop(ctx, entry, cause)
	case cfg.HoldOnStop:
		// The Policy is Stop, but the engine is to wait for an operator instead of exiting. A parked entry waits for
		// one too, and lets the other topics flow.
		return true
	}

	// The Policy is Stop.
	stop := *cause
	if cause.Err != nil {
		// Keep only the text. Ending the session interrupts the publisher, which would take a *sink.Refusal in the
		// cause for a rejection of the event that it is sending.
		stop.Err = errors.New(cause.Err.Error())
	}
	w.endSession(&stop)
	return false
}

// drop drops entry, and reports whether it is gone.
func (w *topicWatcher) drop(ctx context.Context, entry checkpoint.Parked, cause *fault.Error) bool {
	same := func(e checkpoint.Parked) bool { return e.ID == entry.ID && e.Since.Equal(entry.Since) }
	if !slices.ContainsFunc(w.parker.registry.Entries(), same) {
		return true
	}
	_, err := w.submit(ctx, w.parker.Drop(entry.ID), func(n int, err error) {
		if err != nil {
			return
		}
		for range n - 1 { // count the events as rejected; the first was counted when it was parked
			w.parker.cfg.OnRejected(entry.Reason)
		}
		w.parker.cfg.Logger.Warn("skipped parked events because OUTBOXD_ON_REJECT is skip; they remain in the dead-letter topic",
			zap.String("entry", entry.ID), zap.Int("events", n), zap.NamedError("why", cause.Err))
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
	return slices.ContainsFunc(w.parker.registry.Entries(), func(e checkpoint.Parked) bool { return e.ID == id })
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
