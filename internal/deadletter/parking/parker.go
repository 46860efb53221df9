// Package parking sets rejected events aside in a dead-letter log and releases them later, without reordering any
// aggregate.
//
// Parking an event opens an [Entry] for its aggregate, or for its topic if the whole topic is
// rejected. Later events that match the entry are parked too, until it is released or dropped.
// The entries are part of the checkpoint, and each parked event is a [Letter] in the log.
//
// For example, event 2 of order 42 is too large. It is parked, and so is event 3 of that order, while other orders are
// still published. Once the limit is raised, a release publishes 2 and 3 and removes the entry.
//
// The package depends on neither Kafka nor the pipeline. It reads through a [Log] and writes through a [Publisher].
// Most of its tests are in internal/pipeline, where they run against the engine.
package parking

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// Policy says what happens to a rejected event.
type Policy string

// The values of OUTBOXD_ON_REJECT. The zero value means Stop.
const (
	Stop Policy = "stop"        // stop before the event
	Park Policy = "dead-letter" // park it and the later events of its aggregate
	Skip Policy = "skip"        // count it, log it and continue
)

// Config configures a Parker.
type Config struct {
	DeadLetters Log // nil if the sink has no dead-letter topic
	MaxEntries  int // an event that needs a further entry stops publishing
	Policy      Policy
	HoldOnStop  bool // when publishing stops at an event, the process keeps running instead of exiting
	ExactlyOnce bool
	// Route is applied again to a row that was unroutable when it was parked. Only a *sink.Refusal rejects it.
	Route      func(ctx context.Context, row source.Row) (*sink.Message, error)
	Recorder   Recorder
	OnRejected func(reason string) // counts a rejected event
	OnParked   func(n int)         // counts acknowledged letters
	Logger     *zap.Logger
}

// Recorder is the part of an evidence.Recorder that parking uses, to record the events that are skipped or dropped.
type Recorder interface {
	Apply(...evidence.Fact)
	Forget()
	Seal(ctx context.Context)
	PublishesAhead() bool
	HasDelivered(topic string) bool
	ReleasingRecovered(bool)
}

// Publisher gives access to the sink and the checkpoint during one session of the engine.
type Publisher interface {
	// Validate returns the reason the sink is certain to reject m, or nil.
	Validate(m *sink.Message) *sink.Refusal
	// CheckRetention returns a rejection if m has become so old that Kafka would delete it at once. Any other error
	// means that this could not be found out.
	CheckRetention(ctx context.Context, m *sink.Message) error
	// Isolate reports whether the sink may reject m and wants it sent on its own.
	Isolate(m *sink.Message) bool
	// Replay publishes r and waits for the result. If the sink rejects a message, the error
	// wraps the *sink.Refusal, and the session ends unless the refusal has GoesOn set.
	Replay(ctx context.Context, r Replay) error
	// NoteChange schedules a checkpoint because the entries have changed.
	NoteChange()
	// WaitSaved returns when nothing is in flight and the checkpoint is up to date.
	WaitSaved(ctx context.Context) error
}

// Replay has the letters that a release hands to the sink in one call.
type Replay struct {
	// Messages holds the released events, followed by the records of letters that move to another entry.
	Messages []sink.Message
	Events   int  // number of released events in Messages
	Letters  int  // number of letters consumed
	Alone    bool // Messages is a single event, which is sent on its own because it may be rejected
	// Acknowledged updates the entries. The Publisher calls it, from any goroutine, when all of
	// Messages are durable, and then schedules a checkpoint.
	Acknowledged func()
}

// Operation is a release or a drop. The publishing goroutine runs it between two batches.
// It returns the number of events it published or dropped.
type Operation func(ctx context.Context, pub Publisher) (int, error)

// Parker parks, releases and drops the events of one connector. It outlives sessions.
type Parker struct {
	cfg          Config
	registry     *Registry
	autoReleases autoReleaseLog
}

// New returns a Parker that keeps its entries in registry.
func New(cfg Config, registry *Registry) *Parker {
	registry.publishesAhead = cfg.Recorder.PublishesAhead
	return &Parker{cfg: cfg, registry: registry}
}

// Open adds the entry for a newly rejected event to the registry, and returns it. m and refusal may be nil.
// Only the publishing goroutine may call it.
func (p *Parker) Open(ctx context.Context, event checkpoint.Refused, m *sink.Message, refusal *sink.Refusal) (*Entry, error) {
	e := p.newEntry(event, m, refusal)
	if p.registry.wouldFollowPassed(e) {
		return nil, cannotParkAhead(e, refusal)
	}
	if existing := p.registry.byID[e.ID]; existing != nil { // an event without a key was read again
		return existing, nil
	}
	if err := p.checkLimits(e, refusal); err != nil {
		return nil, err
	}

	// The entry's letters will follow the present end of the dead-letter topic. That end must have been looked up after
	// the last removal of an entry. Otherwise a new entry with the same ID would take over the removed one's letters.
	end, err := p.cfg.DeadLetters.End(ctx, p.registry.lastRemoval)
	if err != nil {
		return nil, fmt.Errorf("look up the dead-letter topic: %w", err)
	}
	e.Next = end
	p.registry.insert(e)
	p.logOpened(e)
	return e, nil
}

// cannotParkAhead returns the fault for a rejected event that a recovery publishes ahead of the parked ones. e is the
// entry that it would open.
func cannotParkAhead(e *Entry, refusal *sink.Refusal) error {
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, refusal, fmt.Sprintf("cannot park event %q in %s", e.Event, e.Table),
		fault.Detail("Later events are parked already, and may be released before it."), e.fix,
		fault.Run("Then run the recovery again:", "outboxd recover"),
		fault.Run("To continue without this event, and without any other that is rejected, run:", "OUTBOXD_ON_REJECT=skip outboxd recover"))
}

// checkLimits returns a fault if the checkpoint has no room for the new entry e.
func (p *Parker) checkLimits(e *Entry, refusal *sink.Refusal) error {
	cannotPark := fmt.Sprintf("cannot park event %q in %s", e.Event, e.Table)
	if n := len(e.ID); n > checkpoint.MaxParkedIDBytes { // every later save would fail
		id := cmdline.EventArgument(e.Event)
		return fault.New(fault.CodeEventRefused, fault.ExitRefused, refusal, cannotPark,
			fault.Detail("Its topic and key take %d bytes; the checkpoint allows %d.", n, checkpoint.MaxParkedIDBytes),
			fault.Run("Skip the event:", "outboxd skip --id "+id+" --reason TEXT"),
			fault.Do("If its topic is being released, add --skip %s --reason TEXT to that `outboxd parked release`.", id))
	}
	if n := len(p.registry.byID); n >= p.cfg.MaxEntries {
		return fault.New(fault.CodeEventRefused, fault.ExitRefused, refusal, cannotPark,
			fault.Detail("OUTBOXD_PARK_MAX is reached with %d parked aggregates.", n),
			fault.Do("Raise OUTBOXD_PARK_MAX and restart, then release or drop the entries shown by `outboxd parked list`."),
			fault.Do("A held instance accepts a release or a drop without a restart."))
	}
	return nil
}

// logOpened tells the operator about a new entry, and how to get its events published.
func (p *Parker) logOpened(e *Entry) {
	if e.Reason == sink.ReasonNotDue {
		p.cfg.Logger.Info("parked a delayed event until it is due",
			zap.String("entry", e.ID), zap.String("table", e.Table), zap.String("id", e.Event), zap.Time("due", e.due))
		return
	}
	text := "parked a rejected event; later events of its aggregate are parked too"
	if e.isKeyless() {
		text = "parked a rejected event that has no usable topic or key; later events do not wait for it"
	}
	p.cfg.Logger.Warn(text,
		zap.String("entry", e.ID),
		zap.String("table", e.Table),
		zap.String("id", e.Event),
		zap.String("reason", e.Reason),
		zap.String("detail", e.Detail),
		zap.Stringer("fix", p.Fix(&e.Parked)))
}

// Fix returns the steps that get an entry's events published. The last is the entry's release, unless that is automatic
// or impossible. It may be called from any goroutine.
func (p *Parker) Fix(e *checkpoint.Parked) fault.Advice {
	fix := p.registry.fixOf(e.ID)
	if e.Reason == sink.ReasonUnknownTopic {
		fix = p.missingTopicFix(e.Topic, fix)
	}
	release := ReleaseCommand(e.ID)
	switch missing := p.registry.missingTopicOf(e.ID); {
	case missing != "" && startsWithDelayed(*e):
		return fault.Join(fault.Do("The event is due, but topic %q was not found.", missing), p.missingTopicFix(missing, fault.Advice{}), releasedWithTopic)
	case p.registry.isDelayed(e, time.Now()):
		return releasedWhenDue
	case e.Reason == sink.ReasonNotDue:
		return fault.Run("The event should have been released when it was due. To release it, or see what prevents that, run:", release)
	case keepsBadTopic(e) && len(fix.Fix) == 0:
		return fault.Join(fault.Do("Change OUTBOXD_TOPIC or the route, so that the name is valid."), cmdline.RestartFix, insertAgain(e))
	case keepsBadTopic(e):
		return fault.Join(fix, insertAgain(e))
	case p.awaitsTopic(e) && p.cfg.Policy == Skip:
		return fault.Join(fix, fault.Do("If the topic is created within OUTBOXD_REJECT_AFTER, the events are released automatically."))
	case p.awaitsTopic(e):
		return fault.Join(fix, releasedWithTopic)
	case len(fix.Fix) == 0: // the event was parked before this instance loaded the checkpoint
		return fault.Run("If the cause is fixed, this command publishes the events. If not, they stay parked, and it prints the fix:", release)
	}
	return fault.Join(fix, fault.Run("Then run:", release))
}

var releasedWithTopic = fault.Do("Once the topic exists, the events are released automatically.")

// missingTopicFix returns today's advice for a topic that does not exist. atRejection is what the sink has advised, if that
// is known. It is outdated after a recovery that had no rows with which to restore a deleted topic.
func (p *Parker) missingTopicFix(topic string, atRejection fault.Advice) fault.Advice {
	if p.cfg.Recorder.HasDelivered(topic) {
		return fault.Join(fault.Detail("Topic %q was deleted.", topic), cmdline.DeletedTopic)
	}
	if len(atRejection.Fix) > 0 && !slices.Equal(atRejection.Commands(), cmdline.DeletedTopic.Commands()) {
		return atRejection
	}
	return fault.Join(cmdline.DeletedTopicFix, fault.Run("To create it, run:", "outboxd setup --topics "+cmdline.ShellWord(topic)))
}

// ReleaseCommand returns the command line that releases an entry.
func ReleaseCommand(id string) string { return "outboxd parked release " + cmdline.ShellQuote(id) }

// newEntry returns an entry for the event's whole topic if that is rejected, and otherwise for its topic and key. Its
// table stands in for a topic whose name is bad.
// If the event has no key or its topic is unknown, the entry is for that event alone.
func (p *Parker) newEntry(event checkpoint.Refused, m *sink.Message, refusal *sink.Refusal) *Entry {
	e := &Entry{Parked: checkpoint.Parked{
		Event:  event.ID,
		Table:  event.Table,
		Reason: event.Reason,
		Since:  time.Now().UTC().Truncate(time.Microsecond),
	}}
	if refusal != nil {
		e.Detail = strings.ToValidUTF8(refusal.Detail, "?")
		e.fix, e.due = fixOf(refusal), refusal.Due
		e.Early = refusal.Early && p.cfg.Policy != Park // parked despite the policy, while the cause may still clear
	}
	if m != nil && m.Topic != "" {
		e.Topic = strings.ToValidUTF8(m.Topic, "?")
		e.Whole = refusal != nil && refusal.TopicWide
		if e.Reason == sink.ReasonBadTopic {
			e.Topic, e.Whole = checkpoint.AnyTopicOf(e.Table), false
		}
		if !e.Whole {
			e.Key = bytes.Clone(m.Key) // or the entry would keep the whole row in memory
		}
	}
	e.ID = checkpoint.ParkedID(e.Topic, e.Key, e.Whole, event.ID)
	return e
}

// Wrap returns the records that store l as part of e. The caller publishes them and then calls Written. Only the
// publishing goroutine may call it.
func (p *Parker) Wrap(ctx context.Context, pub Publisher, e *Entry, l Letter) ([]sink.Message, error) {
	l.Entry = e.ID
	l.Reason = e.Reason
	l.Detail = e.Detail
	if !l.wasRejected() { // the detail describes the event that this one waits for
		l.Detail = ""
	}
	if l.needsRow(pub) {
		l.Message, l.Partial = nil, l.Message
	}
	records, err := p.cfg.DeadLetters.Wrap(ctx, &l)
	if err != nil {
		return nil, fmt.Errorf("encode dead letter: %w", err)
	}
	for i := range records {
		if refusal := pub.Validate(&records[i]); refusal != nil {
			return nil, e.LetterError(refusal)
		}
	}
	return records, nil
}

// Written adds a letter to e once its records are acknowledged. It may be called from any goroutine.
func (p *Parker) Written(e *Entry, records []sink.Message) {
	p.registry.update(func() { e.add(records[len(records)-1].Behind) })
	p.cfg.OnParked(1)
}

// readable returns those of the entries whose letters can be read, and passes the others to failed. It precedes an
// automatic release. Another producer's open transaction in the dead-letter topic can hide the parked events, and a
// release would block all publishing while it waits for them.
func (p *Parker) readable(ctx context.Context, entries []checkpoint.Parked, failed func(id string, err error)) []checkpoint.Parked {
	if len(entries) == 0 {
		return nil
	}
	failures := map[string]error{}
	readErr := p.cfg.DeadLetters.Read(ctx, entries, 1, func(letters []Letter) error {
		for _, l := range letters {
			if l.Err == nil {
				return errEnough
			}
			failures[l.Entry] = l.Err
		}
		return nil
	})
	if errors.Is(readErr, errEnough) {
		readErr = nil
	}
	return slices.DeleteFunc(entries, func(entry checkpoint.Parked) bool {
		err := cmp.Or(failures[entry.ID], readErr)
		if err != nil {
			failed(entry.ID, err)
		}
		return err != nil
	})
}

// Drop returns the operation that removes entries without publishing their events, and records those as skipped. Their
// letters stay in the dead-letter topic.
func (p *Parker) Drop(ids ...string) Operation {
	return func(ctx context.Context, pub Publisher) (events int, _ error) {
		dropped := make([]*Entry, len(ids))
		for i, id := range ids {
			dropped[i] = p.registry.byID[id]
			if dropped[i] == nil {
				return 0, notParked(id)
			}
		}
		// Save first, because a store may write only the difference from its last successful save. Suppose that the
		// save that added the entry timed out, but was stored. To the store, a checkpoint without the entry would look
		// unchanged, so the entry would come back at the next start.
		// With exactly-once delivery, this also commits the latest letters, which makes them readable.
		if err := pub.WaitSaved(ctx); err != nil {
			return 0, err
		}
		entries := make([]checkpoint.Parked, len(ids))
		for i, e := range dropped {
			entries[i] = e.Parked
		}
		if err := p.recordDrop(ctx, entries); err != nil {
			return 0, err
		}
		for _, e := range dropped {
			events += e.Events
			p.registry.remove(e)
		}
		pub.NoteChange()
		return events, pub.WaitSaved(ctx)
	}
}

// recordDrop adds the events of the entries to the ledger, which keeps the purge from deleting their rows. If some
// events cannot be identified, any row of any table may be one of them. It then records a gap, which puts all existing
// rows in doubt.
func (p *Parker) recordDrop(ctx context.Context, entries []checkpoint.Parked) error {
	var dropped evidence.Dropped // applied only at the end, so that a failed drop records nothing
	incomplete, err := p.cfg.DeadLetters.ParkedEvents(ctx, entries, dropped.Add)
	denied := fault.Is(err, fault.CodeGrantMissing) // a user who may not read the topic can still drop
	if err != nil && !denied {
		return fmt.Errorf("read the dead letters from event %q, which stay parked: %w", entries[0].Event, err)
	}

	facts := []evidence.Fact{&dropped}
	for i := range entries {
		e := &entries[i]
		if !denied && !slices.Contains(incomplete, e.ID) {
			continue
		}
		p.cfg.Logger.Warn("cannot identify all dropped events, so the rows that exist now no longer count as delivered",
			zap.String("entry", e.ID), zap.Error(err))
		p.cfg.Recorder.Forget() // that a row was read no longer shows that it was published
		facts = append(facts, evidence.Gap{
			Reason: "dropped parked events that could not be identified",
			Tables: []string{e.Table},
		})
	}
	p.cfg.Recorder.Apply(facts...)
	p.cfg.Recorder.Seal(ctx) // limits a gap to the rows that exist now, so that later rows can count as delivered
	return nil
}

// RequireLog returns a fault if a checkpoint has parked entries, but the sink has no dead-letter topic. It is called at
// startup and by `outboxd check`.
func RequireLog(entries []checkpoint.Parked, hasLog bool) error {
	if len(entries) == 0 || hasLog {
		return nil
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
		fmt.Sprintf("%d entries are parked, but this sink has no dead-letter topic", len(entries)),
		fault.Detail("Later events would overtake them."),
		fault.Do("Set OUTBOXD_SINK=kafka again, and release or drop the entries."),
		fault.Run("To see them, run:", "outboxd parked list"))
}

func dropCommand(id string) string {
	return "outboxd parked drop " + cmdline.ShellQuote(id) + " --reason TEXT"
}

func notParked(id string) error {
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil, fmt.Sprintf("nothing is parked as %.300q", id),
		fault.Run("To see the entries, run:", "outboxd parked list"))
}

func asRefusal(err error) *sink.Refusal {
	refusal, _ := errors.AsType[*sink.Refusal](err)
	return refusal
}

func fixOf(refusal *sink.Refusal) fault.Advice { return refusal.FullAdvice() }
