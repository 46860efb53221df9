package parking

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
)

// ReleaseBatchSize is the maximum number of letters that a release reads and publishes together.
const ReleaseBatchSize = 500

// ErrUnfinished is returned by a release when the sink rejected an event inside a batch, which
// ends the session. The next session must run the same Operation again.
var ErrUnfinished = errors.New("the release continues in the next session")

// Release returns the operation that publishes an entry's events in order and removes the entry. If skipID is not empty
// it must name the first event, which is skipped. The work is durable when the operation succeeds. After a crash the
// entry is still parked, from the last saved offset.
//
// An event that is still rejected ends the release. The exception is the release of a topic: there an individually
// rejected event moves to an entry for its aggregate, followed by that aggregate's later events. The rest is published,
// and the error names the entries that remain. For example, a topic has the events A1 B1 A2 B2 of the aggregates A and
// B, and A1 is too large. B1 and B2 are published, while A1 and A2 are parked again in a new entry for A.
func (p *Parker) Release(id, skipID string) Operation {
	r := &release{
		parker:         p,
		id:             id,
		skipID:         skipID,
		aloneCountdown: 1, // the first letter
		stillParked:    map[string]*fault.Error{},
	}
	return r.run
}

// release is the state of one Release. It consumes the entry's letters from the front, and the entry's Next offset
// passes each. A letter is published, skipped or moved. To move it is to write it to the dead-letter topic again, for
// its aggregate's own entry.
//
// A letter may be rejected again, and that decides how it is sent. A batch is fast, but a rejection inside it leaves
// the other events in doubt, and ends the session. So a letter is sent alone if:
//
//   - it was itself rejected before, as opposed to being parked behind another event;
//   - the sink expects that it may reject it (Publisher.Isolate);
//   - it is the first of the release, because the cause may not be fixed; or
//   - it closely follows a rejection that the sink did not expect, because more of those may come.
//
// aloneCountdown counts down the letters of the last two cases.
type release struct {
	parker         *Parker
	id             string                  // of the entry
	skipID         string                  // of the event that the operator wants skipped, or ""
	skipIDChecked  bool                    // against the first letter
	aloneCountdown int                     // number of events still to be sent one at a time
	stillParked    map[string]*fault.Error // for each entry that letters have moved to, by ID: why it stays parked

	// Reset for each session.
	publisher Publisher
	entry     *Entry
	batch     replayBatch // letters that are yet to be sent
	published int
	recovered bool // a recovery has parked the last letter
}

// run is the Operation. After ErrUnfinished it is called again, by the next session.
func (r *release) run(ctx context.Context, pub Publisher) (int, error) {
	r.publisher = pub
	r.entry = r.parker.registry.byID[r.id]
	r.batch = replayBatch{}
	r.published = 0
	r.recovered = false
	defer r.parker.cfg.Recorder.ReleasingRecovered(false)
	if r.entry == nil {
		// An operator creates a missing topic and then releases its entry. WatchTopics may have noticed the topic and
		// released the entry first. Report the result of that automatic release, rather than an unknown entry.
		if auto, ok := r.parker.autoReleases.recent(r.id); ok && r.skipID == "" {
			return auto.events, auto.err
		}
		return 0, notParked(r.id)
	}
	if err := pub.WaitSaved(ctx); err != nil { // makes the latest letters readable
		return 0, err
	}
	err := r.releaseEntry(ctx)
	return r.published, err
}

// releaseEntry consumes all letters of the entry, and then removes it.
func (r *release) releaseEntry(ctx context.Context) error {
	for {
		letters, more, err := r.parker.cfg.DeadLetters.Read(ctx, &r.entry.Parked, ReleaseBatchSize)
		if err != nil {
			return fmt.Errorf("read the dead letters from event %q: %w", r.entry.Event, err)
		}
		if !r.skipIDChecked {
			if err := r.checkSkipID(letters); err != nil {
				return err
			}
			r.skipIDChecked = true
		}
		if err := r.releaseLetters(ctx, letters); err != nil {
			if asRefusal(err) != nil {
				_ = r.publisher.WaitSaved(ctx) // keep the progress so far, if the session allows it
				// Forget any entry that was opened for moved letters, but has received none.
				r.parker.registry.DiscardUnacknowledged()
			}
			return err
		}
		if !more {
			break
		}
	}

	if r.entry.Events > 0 { // the entry has counted more letters than the topic holds
		return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
			fmt.Sprintf("%d dead letters of %q are missing from the dead-letter topic", r.entry.Events, r.id),
			fault.Detail("The entry stays parked."),
			fault.Do("Check OUTBOXD_DEAD_LETTER_TOPIC: if it changed, the events are still in the previous topic."),
			fault.Run("Only if retention deleted them, unblock later events:", dropCommand(r.id)))
	}
	if err := r.parker.removeAndSave(ctx, r.publisher, r.entry); err != nil {
		return err
	}
	return r.stillParkedError()
}

// checkSkipID returns a fault if an event is to be skipped, but is not that of the first letter.
func (r *release) checkSkipID(letters []Letter) error {
	if r.skipID == "" || len(letters) == 0 {
		return nil
	}
	first := letters[0].Event()
	if cmdline.SameEvent(first, r.skipID) {
		return nil
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
		fmt.Sprintf("the first parked event of %q is %q, not %.64q", r.id, cmdline.EventID(first), r.skipID),
		fault.Run("To see its events, run:", "outboxd parked show "+cmdline.ShellQuote(r.id)))
}

// releaseLetters consumes the letters of one read.
func (r *release) releaseLetters(ctx context.Context, letters []Letter) error {
	for i := range letters {
		if err := r.releaseLetter(ctx, &letters[i]); err != nil {
			return err
		}
	}
	return r.flush(ctx)
}

// releaseLetter adds l to the current batch unless it is likely to be rejected. Such an event is sent on its own, so
// that its rejection leaves no other event in doubt.
func (r *release) releaseLetter(ctx context.Context, l *Letter) error {
	if r.skipID != "" && cmdline.SameEvent(l.Event(), r.skipID) {
		return r.skipOnRequest(ctx, l)
	}

	if err := r.noteOrigin(ctx, l); err != nil {
		return err
	}

	m, rejection := r.messageOf(ctx, l)
	if r.entry.Whole {
		// A whole topic is being released. If the event's aggregate has an entry too, the event must join that entry,
		// or it would overtake the earlier events there. If m is nil, l.Partial may still have the topic and the key.
		if target := r.parker.registry.aggregateEntry(cmp.Or(m, l.Partial)); target != nil {
			return r.move(ctx, l, m, target)
		}
	}
	if rejection == nil && r.canBatch(l, m) {
		r.batch.addEvent(l, m)
		return nil
	}

	if err := r.flush(ctx); err != nil {
		return err
	}
	if rejection == nil {
		rejection = r.publishAlone(ctx, l, m)
		r.updateAloneCountdown(m, rejection)
	}
	if rejection == nil {
		return nil
	}
	return r.handleRejection(ctx, l, m, rejection)
}

// noteOrigin tells the Recorder whether a recovery has parked l. Such an event may follow later ones, so the offset of
// its record is kept, and it shares no batch with the others.
func (r *release) noteOrigin(ctx context.Context, l *Letter) error {
	recovered := evidence.IsOfRecovery(l.Position)
	if recovered == r.recovered {
		return nil
	}
	if err := r.flush(ctx); err != nil {
		return err
	}
	r.recovered = recovered
	r.parker.cfg.Recorder.ReleasingRecovered(recovered)
	return nil
}

func (r *release) skipOnRequest(ctx context.Context, l *Letter) error {
	if err := r.flush(ctx); err != nil { // letters are consumed in order
		return err
	}
	r.skip(l, zap.InfoLevel, "skipped a parked event on request", l.Reason)
	// The skip is recorded so that the event's row is never taken for delivered. If the event has no id, that record
	// applies to every row of its table. Seal limits it to the rows that exist now.
	r.parker.cfg.Recorder.Seal(ctx)
	return nil
}

// canBatch reports whether the valid message m of l is so unlikely to be rejected that it can be sent with others.
func (r *release) canBatch(l *Letter, m *sink.Message) bool {
	return !l.wasRejected() && r.aloneCountdown == 0 && !r.publisher.Isolate(m)
}

// messageOf returns the message for l, routing its row if necessary, and the reason it is still rejected, if any. The
// message is nil if the row is still unroutable.
func (r *release) messageOf(ctx context.Context, l *Letter) (*sink.Message, error) {
	m := l.Message
	if m == nil {
		var err error
		m, err = r.parker.cfg.Route(ctx, l.Row)
		if err != nil {
			return nil, err
		}
	}
	if refusal := r.publisher.Validate(m); refusal != nil {
		return m, refusal
	}
	return m, nil
}

// handleRejection skips l, moves it to a new entry, or returns the error that ends the release.
func (r *release) handleRejection(ctx context.Context, l *Letter, m *sink.Message, err error) error {
	refusal := asRefusal(err)
	if refusal == nil {
		return err
	}
	if refusal.TopicWide || !r.entry.Whole {
		r.parker.registry.update(func() { r.entry.fix = fixOf(refusal) })
	}
	if refusal.TopicWide {
		return stillRejected(r.entry, l.Event(), err)
	}
	// Early means that the entry was parked only to wait for a missing topic, before any rejection was final.
	// OUTBOXD_ON_REJECT has not been applied to its events yet, so it applies now.
	if r.entry.Early && r.parker.cfg.Policy == Skip {
		r.parker.cfg.OnRejected(refusal.Reason)
		r.skip(l, zap.WarnLevel, "skipped a parked event because OUTBOXD_ON_REJECT is skip", refusal.Reason)
		return nil
	}
	if !r.entry.Whole { // the remaining letters are of the same aggregate, and must wait
		return stillRejected(r.entry, l.Event(), err)
	}

	// A whole topic is being released. Park this event's aggregate in an entry of its own, so that the rest can go on.
	event := checkpoint.Refused{ID: l.Event(), Table: l.Row.Table.String(), Reason: refusal.Reason}
	target, openErr := r.parker.Open(ctx, event, cmp.Or(m, l.Partial), refusal)
	if openErr != nil {
		return openErr
	}
	r.parker.cfg.OnRejected(refusal.Reason)
	r.stillParked[target.ID] = stillRejected(target, l.Event(), err)
	return r.move(ctx, l, m, target)
}

// skip consumes l, which must be the entry's first letter.
func (r *release) skip(l *Letter, level zapcore.Level, logMessage, reason string) {
	r.parker.cfg.Logger.Log(level, logMessage,
		zap.String("entry", r.entry.ID), zap.String("id", l.Event()), zap.String("reason", reason))
	r.parker.cfg.Recorder.Apply(evidence.Skipped{Table: l.Row.Table.String(), ID: []byte(l.Event())})
	r.parker.registry.update(func() { r.entry.consume(1, l.Next) })
	r.publisher.NoteChange()
}

// move adds to the current batch the records that park l again as part of target.
func (r *release) move(ctx context.Context, l *Letter, m *sink.Message, target *Entry) error {
	if r.stillParked[target.ID] == nil { // target was parked before this release
		cause := &sink.Refusal{Reason: target.Reason, Detail: target.Detail}
		r.stillParked[target.ID] = stillRejected(target, target.Event, cause)
	}
	moved := *l
	moved.Message = m
	moved.WaitsFor = target.WaitsFor(l.Event())
	records, err := r.parker.Wrap(ctx, r.publisher, target, moved)
	if err != nil {
		return err
	}
	r.batch.addMoved(l, records, target)
	return nil
}

// publishAlone sends one event and returns its rejection or the error that ended the session.
func (r *release) publishAlone(ctx context.Context, l *Letter, m *sink.Message) error {
	batch := replayBatch{alone: true}
	batch.addEvent(l, m)
	return r.replay(ctx, batch)
}

// updateAloneCountdown advances the countdown to the return to batches, after m was sent alone with the result err.
// A rejection that the sink did not expect restarts a countdown that is running.
func (r *release) updateAloneCountdown(m *sink.Message, err error) {
	if r.aloneCountdown == 0 { // m was sent alone for a reason of its own, which says nothing about the next events
		return
	}
	if err != nil && !r.publisher.Isolate(m) {
		r.aloneCountdown = ReleaseBatchSize
		return
	}
	r.aloneCountdown--
}

// flush publishes the current batch. A rejection inside it ends the session. The next session sends the events one at a
// time, unless the sink has learned which ones to isolate.
func (r *release) flush(ctx context.Context) error {
	batch := r.batch
	if batch.letters == 0 {
		return nil
	}
	r.batch = replayBatch{}
	if r.parker.cfg.ExactlyOnce { // a rejection would abort everything uncommitted
		if err := r.publisher.WaitSaved(ctx); err != nil {
			return err
		}
	}

	err := r.replay(ctx, batch)
	refusal := asRefusal(err)
	if refusal == nil { // success, or an error other than a rejection
		return err
	}
	// replay turns a rejection into a fault if it is the dead-letter topic's, of a moved letter. That ends the release.
	if fault.As(err) != nil {
		return err
	}
	if !r.publisher.Isolate(refusal.Message) {
		r.aloneCountdown = ReleaseBatchSize
	}
	return ErrUnfinished
}

// replay publishes a batch and waits for the result. Either all of its letters are consumed or none.
func (r *release) replay(ctx context.Context, batch replayBatch) error {
	// The callback must not use r: the acknowledgement may arrive after the next session has reset it.
	parker, entry := r.parker, r.entry
	messages := slices.Concat(batch.events, batch.records)
	// A batch holds the events to publish, and then the dead-letter records of the moved letters. Concat has copied
	// both. The sink writes offsets into the copies, and a refusal points to one of them, so batch.records will not do.
	records := messages[len(batch.events):]

	err := r.publisher.Replay(ctx, Replay{
		Messages: messages,
		Events:   len(batch.events),
		Letters:  batch.letters,
		Alone:    batch.alone,
		Acknowledged: func() {
			parker.registry.update(func() {
				entry.consume(batch.letters, batch.next)
				for i, target := range batch.targets {
					if target != nil { // records[i] is the last record of a letter
						target.add(records[i].Behind) // the offset after that record
					}
				}
			})
			if moved := batch.letters - len(batch.events); moved > 0 {
				parker.cfg.OnParked(moved)
			}
		},
	})
	if err == nil {
		r.published += len(batch.events)
		return nil
	}

	// If the rejected message is a dead-letter record, report that a letter could not be parked.
	if refusal := asRefusal(err); refusal != nil {
		for i, target := range batch.targets {
			if refusal.Message == &records[i] {
				return cmp.Or(target, entry).LetterError(err)
			}
		}
	}
	return err
}

// stillParkedError names the entries that remain after the release of a topic, or returns nil.
func (r *release) stillParkedError() error {
	removed := func(id string, _ *fault.Error) bool { return r.parker.registry.byID[id] == nil }
	maps.DeleteFunc(r.stillParked, removed)
	if len(r.stillParked) == 0 {
		return nil
	}
	first := slices.Min(slices.Collect(maps.Keys(r.stillParked)))
	more := ""
	if n := len(r.stillParked) - 1; n > 0 {
		more = fmt.Sprintf(" and %d more", n)
	}
	cause := r.stillParked[first]
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, cause.Err,
		fmt.Sprintf("released %q except for aggregates with a rejected event, which stay parked as %q%s", r.id, first, more),
		fault.Advice{Details: cause.Advice.Details}, cause.Fix.Advice())
}

// stillRejected returns the fault for an event of e that was rejected again, with err.
func stillRejected(e *Entry, event string, err error) *fault.Error {
	refusal := asRefusal(err)
	fix := fault.Do("Fix the cause, then release it again.")
	if refusal != nil && refusal.FullAdvice().String() != "" {
		fix = fault.Join(fixOf(refusal), fault.Do("Then release it again."))
	}
	if refusal == nil || !refusal.TopicWide {
		skip := ReleaseCommand(e.ID) + " --skip " + cmdline.ShellQuote(cmdline.EventID(event)) + " --reason TEXT"
		fix = fault.Join(fault.Detail("A release sends the event as it was inserted, even if its row has been updated since."), fix,
			fault.Do("To publish a repaired event instead, first insert it as a new row. Consumers get it after the events that are parked behind this one."),
			fault.Run("Then, or if the event is not needed, skip it and release the rest:", skip))
	}
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, err, fmt.Sprintf("event %q is still rejected, so %q stays parked", cmdline.EventID(event), e.ID), fix)
}

// replayBatch collects the letters of a Replay.
type replayBatch struct {
	alone   bool // see Replay.Alone
	letters int
	next    int64 // offset in the dead-letter topic after the last letter
	events  []sink.Message
	records []sink.Message // of the letters that move to another entry; a letter may take several
	// targets is parallel to records. Only the last record of a letter has its entry, and the others have nil, so that
	// the entry counts the letter once.
	targets []*Entry
}

func (b *replayBatch) addEvent(l *Letter, m *sink.Message) {
	b.events = append(b.events, *m)
	b.letters++
	b.next = l.Next
}

// addMoved adds a letter that is written again, as records, for the entry target.
func (b *replayBatch) addMoved(l *Letter, records []sink.Message, target *Entry) {
	b.records = append(b.records, records...)
	targets := make([]*Entry, len(records))
	targets[len(records)-1] = target
	b.targets = append(b.targets, targets...)
	b.letters++
	b.next = l.Next
}
