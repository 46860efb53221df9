package parking

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink"
)

const (
	delayPollInterval = time.Second
	// maxDelayRetry is the longest wait after a failed release of due events.
	maxDelayRetry = 30 * time.Second
	// releaseTime is how long after its due time an event may still be parked before that needs an operator.
	releaseTime = time.Minute
)

var releasedWhenDue = fault.Do("The event is released automatically once it is due, unless the connector is paused.")

// IsNotDue reports whether err is the rejection of a delayed event.
func IsNotDue(err error) bool {
	refusal := asRefusal(err)
	return refusal != nil && refusal.Reason == sink.ReasonNotDue
}

func startsWithDelayed(e checkpoint.Parked) bool { return e.Reason == sink.ReasonNotDue }

// isOverdue reports whether an event that is still parked should have been released.
func isOverdue(due, now time.Time) bool { return now.Sub(due) > releaseTime }

// dueOf returns Entry.due, which is zero if there is no such entry. It may be called from any goroutine.
func (r *Registry) dueOf(id string) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.byID[id]; e != nil {
		return e.due
	}
	return time.Time{}
}

// isDelayed reports whether e only waits for its first event to become due, and so needs no operator. It may be called
// from any goroutine.
func (r *Registry) isDelayed(e *checkpoint.Parked, now time.Time) bool {
	if !startsWithDelayed(*e) {
		return false
	}
	due := r.dueOf(e.ID)
	return due.IsZero() || !isOverdue(due, now)
}

// WithoutDelayed returns the Entries that need an operator, and the number of events in the others. The result must not
// be modified. It may be called from any goroutine.
func (r *Registry) WithoutDelayed(now time.Time) (others []checkpoint.Parked, delayedEvents int) {
	all := r.Entries()
	if !slices.ContainsFunc(all, startsWithDelayed) {
		return all, 0
	}
	for i := range all {
		if r.isDelayed(&all[i], now) {
			delayedEvents += all[i].Events
		} else {
			others = append(others, all[i])
		}
	}
	return others, delayedEvents
}

// mayBeDue returns the durable entries whose first event is delayed, and is not known to be due after now.
func (r *Registry) mayBeDue(now time.Time) (found []checkpoint.Parked) {
	for _, parked := range r.Entries() {
		if startsWithDelayed(parked) && !r.dueOf(parked.ID).After(now) {
			found = append(found, parked)
		}
	}
	return found
}

// assumeDue gives an entry the due time now, unless its own is known. So it becomes overdue if its letter stays unreadable.
func (r *Registry) assumeDue(id string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.byID[id]; e != nil && e.due.IsZero() {
		e.due = now
	}
}

// noteRejection records why the first letter of e is still rejected. It reports whether the checkpoint has changed.
//
// The stored reason says whether an entry is released automatically. So it follows the entry's first event into a
// delay, and out of one.
func (r *Registry) noteRejection(e *Entry, l *Letter, refusal *sink.Refusal) (changed bool) {
	r.update(func() {
		before := e.Parked
		e.fix, e.due, e.missingTopic = fixOf(refusal), refusal.Due, ""
		if startsWithDelayed(before) || refusal.Reason == sink.ReasonNotDue {
			e.Event, e.Table = l.Event(), strings.ToValidUTF8(l.Row.Table.String(), "?")
			e.Reason, e.Detail = refusal.Reason, strings.ToValidUTF8(refusal.Detail, "?")
		}
		changed = !e.Equal(before)
	})
	return changed
}

// WatchDelays releases each entry whose first event is delayed when that is due, until ctx ends.
//
// The checkpoint does not store when that is. So an entry that this process has not opened is released at once. If it
// is too early, routing the row of its letter rejects the event again, and that rejection has the due time.
//
// A release holds up all other events, so it sends none whose topic is missing. Such an entry stays parked, and is
// released when topics finds the topic. topics may be nil.
func (p *Parker) WatchDelays(ctx context.Context, topics sink.TopicChecker, submit SubmitFunc) {
	if p.cfg.DeadLetters == nil {
		return
	}
	if p.cfg.Recorder.PublishesAhead() { // a release would overtake the events that the recovery has yet to publish
		return
	}
	afterFailure := retry.NewBackoff(delayPollInterval, maxDelayRetry)
	logged := ""
	for retry.Sleep(ctx, delayPollInterval) == nil {
		err := p.releaseDue(ctx, topics, submit)
		if err == nil || ctx.Err() != nil {
			afterFailure.Reset()
			logged = ""
			continue
		}
		if err.Error() != logged {
			logged = err.Error()
			p.cfg.Logger.Warn("cannot release the delayed events that are due; retrying", zap.Error(err))
		}
		_ = afterFailure.Wait(ctx) // the loop notices a cancellation
	}
}

// releaseDue releases the entries that may be due, together. It returns a failure that is worth another attempt.
func (p *Parker) releaseDue(ctx context.Context, topics sink.TopicChecker, submit SubmitFunc) (failure error) {
	failed := func(id string, err error) {
		if ctx.Err() == nil {
			failure = err
			p.registry.assumeDue(id, time.Now())
		}
	}
	lookups := &topicLookups{checker: topics, missing: map[string]bool{}}
	entries := slices.DeleteFunc(p.registry.mayBeDue(time.Now()), func(e checkpoint.Parked) bool {
		topic := p.registry.missingTopicOf(e.ID)
		return topic != "" && lookups.isMissing(ctx, topic)
	})
	entries = p.readable(ctx, entries, failed)
	if len(entries) == 0 {
		return failure
	}

	r := p.newRelease()
	r.lookups = lookups
	for i := range entries {
		p.registry.setMissingTopic(entries[i].ID, "")
		r.add(entries[i].ID)
	}
	// The release may outlast the session, and so this call.
	_, err := submit(ctx, r.run, func(int, error) { p.logDueRelease(r.results()) })
	if err != nil {
		for i := range entries {
			failed(entries[i].ID, err)
		}
		return failure
	}
	for _, result := range r.results() {
		if result.Err == nil || IsNotDue(result.Err) || errors.Is(result.Err, errTopicMissing) {
			continue
		}
		if e, isParked := p.registry.Find(result.ID); isParked && startsWithDelayed(e) {
			failed(result.ID, result.Err)
		}
	}
	return failure
}

// errTopicMissing ends the automatic release of an entry at an event whose topic does not exist.
var errTopicMissing = errors.New("the topic does not exist")

// topicLookups asks about each topic only once. It is not safe for concurrent use.
type topicLookups struct {
	checker sink.TopicChecker // may be nil
	missing map[string]bool
}

// isMissing reports whether an event for the topic would have to wait in the sink. Any other rejection of the topic is
// left to the release, which reports it.
func (l *topicLookups) isMissing(ctx context.Context, topic string) bool {
	if l == nil || l.checker == nil {
		return false
	}
	missing, known := l.missing[topic]
	if !known {
		found, err := l.checker.Found(ctx, topic)
		refusal := asRefusal(err)
		missing = !found && (refusal == nil || refusal.Reason == sink.ReasonUnknownTopic)
		l.missing[topic] = missing
	}
	return missing
}

// missingTopicOf returns Entry.missingTopic. It may be called from any goroutine.
func (r *Registry) missingTopicOf(id string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.byID[id]; e != nil {
		return e.missingTopic
	}
	return ""
}

// setMissingTopic sets Entry.missingTopic. It may be called from any goroutine.
func (r *Registry) setMissingTopic(id, topic string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.byID[id]; e != nil {
		e.missingTopic = topic
	}
}

// awaitTopic ends the automatic release of e, whose next event is due, until its topic exists.
func (r *release) awaitTopic(ctx context.Context, e *entryRelease, topic string) error {
	r.parker.registry.assumeDue(e.ID, time.Now())
	r.parker.registry.setMissingTopic(e.ID, topic)
	return r.failAt(ctx, e, errTopicMissing)
}

func (p *Parker) logDueRelease(results []Result) {
	events := 0
	for _, result := range results {
		events += result.Events
		if f := fault.As(result.Err); fault.Is(result.Err, fault.CodeEventRefused) && !IsNotDue(result.Err) {
			p.cfg.Logger.Warn("a delay has ended, but an event is rejected and stays parked",
				zap.String("entry", result.ID), zap.Error(f), zap.Stringer("fix", f.Fix.Advice()))
		}
	}
	if events > 0 {
		p.cfg.Logger.Info("released delayed events that are due", zap.Int("events", events))
	}
}

// CountDelayed returns how many of the entries only wait for their first event to become due. It is for a command that
// has no engine. dueOf returns the due time of a parked row, or zero. An entry that cannot be read is not counted.
func CountDelayed(ctx context.Context, log Log, entries []checkpoint.Parked, dueOf func(*Letter) time.Time) (n int) {
	entries = slices.DeleteFunc(slices.Clone(entries), func(e checkpoint.Parked) bool { return !startsWithDelayed(e) })
	if len(entries) == 0 {
		return 0
	}
	seen := map[string]bool{}
	_ = log.Read(ctx, entries, ReleaseBatchSize, func(letters []Letter) error {
		for i := range letters {
			l := &letters[i]
			if !seen[l.Entry] && l.Err == nil && l.Message == nil && !isOverdue(dueOf(l), time.Now()) {
				n++
			}
			seen[l.Entry] = true
		}
		if len(seen) == len(entries) {
			return errEnough
		}
		return nil
	})
	return n
}
