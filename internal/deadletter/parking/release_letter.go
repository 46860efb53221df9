package parking

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
)

// cause is what the entries have in common whose rejection one fix is likely to end.
type cause struct{ topic, reason string }

func (e *entryRelease) cause() cause { return cause{e.entry.Topic, e.entry.Reason} }

// releaseLetters consumes the letters of one read. A letter is published, skipped or moved, and its entry's Next offset
// passes it. To move it is to write it to the dead-letter topic again, for its aggregate's own entry.
//
// No event is in flight behind one of its aggregate that is on trial, because it has been rejected before. If the
// letters are A1 A2 A3 B1 B2 B3, and all but the third of each were rejected, the batches are A1 B1, A2 B2 and A3 B3.
func (r *release) releaseLetters(ctx context.Context, letters []Letter) error {
	remaining := make([]*Letter, len(letters))
	for i := range letters {
		remaining[i] = &letters[i]
	}
	for len(remaining) > 0 {
		var later []*Letter
		for _, l := range remaining {
			switch e := r.open[l.Entry]; {
			case e == nil: // it has failed
			case e.onTrial:
				later = append(later, l)
			default:
				if err := r.releaseLetter(ctx, e, l); err != nil {
					return err
				}
			}
		}
		if err := r.flush(ctx); err != nil {
			return err
		}
		for _, l := range remaining {
			if e := r.open[l.Entry]; e != nil {
				e.onTrial = false
			}
		}
		remaining = later
	}
	return nil
}

// releaseLetter adds l to the current batch unless it is likely to be rejected. Such an event is sent on its own, so
// that its rejection leaves no other event in doubt. An error ends the release of all entries.
func (r *release) releaseLetter(ctx context.Context, e *entryRelease, l *Letter) error {
	if l.Err != nil {
		return r.failAt(ctx, e, readError(&e.entry.Parked, l.Err))
	}
	if err := r.checkSkipID(e, l); err != nil {
		return err
	}
	if r.isToBeSkipped(l) {
		return r.skipOnRequest(ctx, e, l)
	}
	if err := r.noteOrigin(ctx, l); err != nil {
		return err
	}

	m, rejection := r.messageOf(ctx, l)
	// If the event's aggregate has an older entry too, the event must join that entry, or it would overtake the earlier
	// events there. If m is nil, l.Partial may still have the topic and the key.
	if target := r.parker.registry.olderEntry(e.entry, l.Row.Table, cmp.Or(m, l.Partial)); target != nil {
		return r.move(ctx, e, l, m, target)
	}
	if rejection != nil {
		return r.handleRejection(ctx, e, l, m, rejection)
	}
	if r.lookups.isMissing(ctx, m.Topic) {
		return r.awaitTopic(ctx, e, m.Topic)
	}
	if err := r.publisher.CheckRetention(ctx, m); err != nil {
		return r.handleRejection(ctx, e, l, m, err)
	}
	if !r.canBatch(e, m) {
		return r.publishAlone(ctx, e, l, m)
	}
	// What was rejected about the events of a topic's entry is their topic, for which the first has been the trial.
	e.onTrial = !e.sentFirst || (l.wasRejected() && !e.entry.Whole)
	e.sentFirst = true
	r.batch.addEvent(e, l, m)
	return nil
}

// checkSkipID returns a fault if an event is to be skipped, but is not that of the first letter.
func (r *release) checkSkipID(e *entryRelease, l *Letter) error {
	if r.skipID == "" || r.skipIDChecked {
		return nil
	}
	r.skipIDChecked, r.skipPosition = true, l.Position
	if cmdline.SameEvent(l.Event(), r.skipID) {
		return nil
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
		fmt.Sprintf("the first parked event of %q is %q, not %.64q", e.ID, cmdline.EventID(l.Event()), r.skipID),
		fault.Run("To see its events, run:", "outboxd parked show "+cmdline.ShellQuote(e.ID)))
}

// isToBeSkipped reports whether l is the event that the operator wants skipped, of which a crash may have left several
// letters. Events without an id differ only in their positions.
func (r *release) isToBeSkipped(l *Letter) bool {
	return r.skipID != "" && cmdline.SameEvent(l.Event(), r.skipID) && (l.Event() != "" || l.Position == r.skipPosition)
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

func (r *release) skipOnRequest(ctx context.Context, e *entryRelease, l *Letter) error {
	if err := r.flushEntry(ctx, e); err != nil {
		return err
	}
	r.skip(e.entry, l, zap.InfoLevel, "skipped a parked event on request", l.Reason)
	// The skip is recorded so that the event's row is never taken for delivered. If the event has no id, that record
	// applies to every row of its table. Seal limits it to the rows that exist now.
	r.parker.cfg.Recorder.Seal(ctx)
	return nil
}

// canBatch reports whether the valid message m of e is so unlikely to be rejected that it can be sent with others.
//
// A batch is fast, but a rejection inside it leaves the other events in doubt, and ends the session. So a letter is
// sent alone if:
//
//   - it closely follows a rejection that the sink did not expect, because more of those may come (aloneCountdown);
//   - the sink expects that it may reject it (Publisher.Isolate); or
//   - it is the first of its entry, and no other entry has shown that the cause is fixed.
func (r *release) canBatch(e *entryRelease, m *sink.Message) bool {
	if r.aloneCountdown > 0 || r.publisher.Isolate(m) {
		return false
	}
	return e.sentFirst || r.cleared[e.cause()]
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

// handleRejection skips l, moves it to a new entry, or ends the release of e.
func (r *release) handleRejection(ctx context.Context, e *entryRelease, l *Letter, m *sink.Message, err error) error {
	refusal := asRefusal(err)
	if refusal == nil {
		return r.failAt(ctx, e, err)
	}
	if err := r.flushEntry(ctx, e); err != nil {
		return err
	}
	entry := e.entry
	if refusal.TopicWide || !entry.Whole {
		if r.parker.registry.noteRejection(entry, l, refusal) {
			r.publisher.NoteChange()
		}
	}
	// Early means that the entry was parked only to wait for a missing topic, before any rejection was final.
	// OUTBOXD_ON_REJECT has not been applied to its events yet, so it applies now.
	if !refusal.TopicWide && entry.Early && r.parker.cfg.Policy == Skip {
		r.parker.cfg.OnRejected(refusal.Reason)
		r.skip(entry, l, zap.WarnLevel, "skipped a parked event because OUTBOXD_ON_REJECT is skip", refusal.Reason)
		return nil
	}
	if refusal.TopicWide || !entry.Whole { // the remaining letters must wait
		r.fail(e, withoutRowAdvice(stillRejected(entry, l.Event(), err), entry, l))
		return nil
	}

	// A whole topic is being released. Park this event's aggregate in an entry of its own, so that the rest can go on.
	event := checkpoint.Refused{ID: l.Event(), Table: l.Row.Table.String(), Reason: refusal.Reason}
	target, openErr := r.parker.Open(ctx, event, cmp.Or(m, l.Partial), refusal)
	if openErr != nil {
		return r.failAt(ctx, e, openErr)
	}
	r.parker.cfg.OnRejected(refusal.Reason)
	e.noteStillParked(target, l.Event(), err)
	return r.move(ctx, e, l, m, target)
}

// failAt ends the release of e with err, once its earlier letters are consumed. If the session is ending, that may be
// the cause, and the other entries end too.
func (r *release) failAt(ctx context.Context, e *entryRelease, err error) error {
	if ctx.Err() != nil {
		return err
	}
	if err := r.flushEntry(ctx, e); err != nil {
		return err
	}
	r.fail(e, err)
	return nil
}

// skip consumes l, which must be the entry's first letter.
func (r *release) skip(entry *Entry, l *Letter, level zapcore.Level, logMessage, reason string) {
	r.parker.cfg.Logger.Log(level, logMessage,
		zap.String("entry", entry.ID), zap.String("id", l.Event()), zap.String("reason", reason))
	r.parker.cfg.Recorder.Apply(evidence.Skipped{Table: l.Row.Table.String(), ID: []byte(l.Event())})
	r.parker.registry.update(func() { entry.consume(l.Next) })
	r.publisher.NoteChange()
}

// move adds to the current batch the records that park l again as part of target.
func (r *release) move(ctx context.Context, e *entryRelease, l *Letter, m *sink.Message, target *Entry) error {
	if e.stillParked[target.ID] == nil { // target was parked before this release
		e.noteStillParked(target, target.Event, &sink.Refusal{Reason: target.Reason, Detail: target.Detail})
	}
	moved := *l
	moved.Message = m
	moved.WaitsFor = target.WaitsFor(l.Event())
	records, err := r.parker.Wrap(ctx, r.publisher, target, moved)
	if err != nil {
		return r.failAt(ctx, e, err)
	}
	r.batch.addMoved(e, l, records, target)
	return nil
}

func (e *entryRelease) noteStillParked(target *Entry, event string, err error) {
	if e.stillParked == nil {
		e.stillParked = map[string]*fault.Error{}
	}
	e.stillParked[target.ID] = stillRejected(target, event, err)
}

// publishAlone sends one event, and handles its rejection.
func (r *release) publishAlone(ctx context.Context, e *entryRelease, l *Letter, m *sink.Message) error {
	if err := r.flushEntry(ctx, e); err != nil {
		return err
	}
	first := !e.sentFirst
	e.sentFirst = true
	if first {
		r.aloneCountdown = max(r.aloneCountdown, 1)
	}
	batch := replayBatch{alone: true}
	batch.addEvent(e, l, m)
	err := r.replay(ctx, batch)
	r.updateAloneCountdown(m, err)
	if err == nil && first {
		r.cleared[e.cause()] = true
	}
	refusal := asRefusal(err)
	if refusal == nil {
		return err
	}

	if err := r.handleRejection(ctx, e, l, m, err); err != nil {
		return err
	}
	if e.Ended && !refusal.GoesOn { // the session ends, and the next one continues with any other entries
		return ErrUnfinished
	}
	return nil
}

// updateAloneCountdown advances the countdown to the return to batches, after m was sent alone with the result err.
// A rejection that the sink did not expect restarts a countdown that is running.
func (r *release) updateAloneCountdown(m *sink.Message, err error) {
	if r.aloneCountdown == 0 { // m was sent alone for a reason of its own, which says nothing about the next events
		return
	}
	if err != nil && !r.publisher.Isolate(m) {
		r.aloneCountdown = max(r.aloneCountdown, r.aloneRun)
		return
	}
	r.aloneCountdown--
}

// flush publishes the current batch. A rejection inside it ends the session. The next session sends the events one at a
// time, unless the sink has learned which ones to isolate.
func (r *release) flush(ctx context.Context) error {
	batch := r.batch
	if len(batch.letters) == 0 {
		return nil
	}
	// The sink gets a copy of the events, so their memory can be reused.
	r.batch = replayBatch{letters: make([]batchedLetter, 0, len(batch.letters)), events: batch.events[:0]}
	defer clear(batch.events)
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
		if r.batchRejected { // so rejections can be further apart than a short run
			r.aloneRun = LongAloneRun
		}
		r.batchRejected = true
		r.aloneCountdown = max(r.aloneRun, len(batch.events))
	}
	return ErrUnfinished
}

// flushEntry publishes the current batch if it has letters of e, because an entry's letters are consumed in order.
func (r *release) flushEntry(ctx context.Context, e *entryRelease) error {
	if !slices.ContainsFunc(r.batch.letters, func(l batchedLetter) bool { return l.release == e }) {
		return nil
	}
	return r.flush(ctx)
}

// replay publishes a batch and waits for the result. Either all of its letters are consumed or none.
func (r *release) replay(ctx context.Context, batch replayBatch) error {
	// The callback must not use r or an entryRelease: the acknowledgement may arrive after the next session has reset
	// them.
	parker := r.parker
	messages := slices.Concat(batch.events, batch.records)
	// A batch holds the events to publish, and then the dead-letter records of the moved letters. Concat has copied
	// both. The sink writes offsets into the copies, and a refusal points to one of them, so batch.records will not do.
	records := messages[len(batch.events):]

	err := r.publisher.Replay(ctx, Replay{
		Messages: messages,
		Events:   len(batch.events),
		Letters:  len(batch.letters),
		Alone:    batch.alone,
		Acknowledged: func() {
			parker.registry.update(func() {
				for _, l := range batch.letters {
					l.entry.consume(l.next)
					if l.target != nil {
						l.target.add(records[l.endRecord-1].Behind) // the offset after its last record
					}
				}
			})
			if moved := len(batch.letters) - len(batch.events); moved > 0 {
				parker.cfg.OnParked(moved)
			}
		},
	})
	if err == nil {
		r.published += len(batch.events)
		for _, l := range batch.letters {
			if l.target == nil {
				l.release.Events++
			}
		}
		return nil
	}

	// If the rejected message is a dead-letter record, report that a letter could not be parked.
	if refusal := asRefusal(err); refusal != nil {
		for i := range records {
			if refusal.Message == &records[i] {
				at := slices.IndexFunc(batch.letters, func(l batchedLetter) bool { return l.endRecord > i })
				return batch.letters[at].target.LetterError(err)
			}
		}
	}
	return err
}

// stillRejected returns the fault for an event of e that was rejected again, with err.
func stillRejected(e *Entry, event string, err error) *fault.Error {
	refusal := asRefusal(err)
	fix := fault.Do("Fix the cause, then release it again.")
	if refusal != nil && refusal.FullAdvice().String() != "" {
		fix = fault.Join(fixOf(refusal), fault.Do("Then release it again."))
	}
	if IsNotDue(err) {
		fix = releasedWhenDue
	} else if refusal == nil || !refusal.TopicWide {
		skip := ReleaseCommand(e.ID) + " --skip " + cmdline.EventArgument(event) + " --reason TEXT"
		fix = fault.Join(fault.Detail("A release sends the event as it was inserted, even if its row has been updated since."), fix,
			fault.Do("To publish a repaired event instead, first insert it as a new row. Consumers get it after the events that are parked behind this one."),
			fault.Run("Then, or if the event is not needed, skip it and release the rest:", skip))
	}
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, err, fmt.Sprintf("event %q is still rejected, so %q stays parked", cmdline.EventID(event), e.ID), fix)
}

// withoutRowAdvice corrects f, the result of stillRejected for the first letter of e, if its fix changes a setting that
// cannot reach that letter.
func withoutRowAdvice(f *fault.Error, e *Entry, l *Letter) *fault.Error {
	refusal := asRefusal(f)
	switch {
	case l.Message == nil || !slices.Contains(mappingReasons, refusal.Reason):
	case keepsBadTopic(&e.Parked):
		f.SetFix(fault.Do("If you have changed the setting already, skip that step."), fixOf(refusal), insertAgain(&e.Parked))
	default:
		f.Add(fault.Detail("It was parked as a finished record, so a changed OUTBOXD_ variable applies only to a new row."))
	}
	return f
}

// replayBatch collects the letters of a Replay.
type replayBatch struct {
	alone   bool // see Replay.Alone
	letters []batchedLetter
	events  []sink.Message
	records []sink.Message // of the letters that move to another entry; a letter may take several
}

// batchedLetter is what the acknowledgement of a letter changes.
type batchedLetter struct {
	release   *entryRelease
	entry     *Entry
	next      int64  // offset in the dead-letter topic after the letter
	target    *Entry // to which the letter moves, or nil if it is published
	endRecord int    // if it moves: where its records end in replayBatch.records
}

func (b *replayBatch) addEvent(e *entryRelease, l *Letter, m *sink.Message) {
	b.events = append(b.events, *m)
	b.letters = append(b.letters, batchedLetter{release: e, entry: e.entry, next: l.Next})
}

// addMoved adds a letter that is written again, as records, for the entry target.
func (b *replayBatch) addMoved(e *entryRelease, l *Letter, records []sink.Message, target *Entry) {
	b.records = append(b.records, records...)
	b.letters = append(b.letters,
		batchedLetter{release: e, entry: e.entry, next: l.Next, target: target, endRecord: len(b.records)})
}
