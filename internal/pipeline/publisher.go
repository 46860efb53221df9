package pipeline

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// sendFunc is a sink's Publish or Try, bound to the session's publishing context.
type sendFunc func(messages []sink.Message, done func(error))

// copyFunc is a sink's PublishCopy, bound to the session's publishing context.
type copyFunc func(messages []sink.Message, done func([]sink.Message, error)) (released bool)

// publisher hands messages to the sink and reports the results to the tracker. The reader calls its methods; the sink
// calls the completion callbacks from any goroutine.
//
// Each batch first gets a ticket, its entry in the tracker, for which it may have to wait for buffer space. Then it is
// sent, and the sink's callback settles the ticket: it records whether the batch was acknowledged.
type publisher struct {
	sink       *sinkHandle
	lease      database.Lease
	tracker    *tracker
	counter    *deliveryCounter
	status     *statusBoard
	partial    *partialTx // the transaction of which an earlier stream delivered only the first rows, if any
	recorder   *evidence.Recorder
	eventBytes func(size int) // may be nil
	recycler   *recycler      // nil if the sink may keep messages after acknowledging them

	send      sendFunc
	sendAlone sendFunc    // for one message that may be rejected, while nothing else is in flight
	copier    sink.Copier // the sink, if it can copy messages so that their memory is free sooner; or nil
	sendCopy  copyFunc    // set if there is a copier

	lateRejection atomic.Pointer[rejection] // the event that the sink rejected after accepting it
}

// bind sets the context for all calls to the sink. It is captured here because it has a different lifetime from the
// context that the methods receive: a stop cancels their waits immediately, while a call to the sink continues until
// the session ends.
func (p *publisher) bind(ctx context.Context) {
	out := p.sink.Sink
	isolator := p.sink.isolator
	p.send = func(messages []sink.Message, done func(error)) { out.Publish(ctx, messages, done) }
	p.sendAlone = p.send
	if isolator != nil {
		p.sendAlone = func(messages []sink.Message, done func(error)) { isolator.Try(ctx, messages, done) }
	}
	p.copier = p.sink.copier
	if p.copier != nil {
		p.sendCopy = func(messages []sink.Message, done func([]sink.Message, error)) bool {
			return p.copier.PublishCopy(ctx, messages, done)
		}
	}
}

// publish waits for buffer space and sends b. It does not wait for the acknowledgement.
func (p *publisher) publish(ctx context.Context, b *batch) error {
	rows := b.Rows
	messages := b.messages
	p.recorder.Count(ctx, rows, b.Position)
	if len(rows) == 0 {
		return p.trackEmpty(ctx, b)
	}
	t, err := p.track(ctx, b)
	if err != nil {
		return err
	}

	if b.buffer != nil && p.copier != nil && p.copier.Copies(messages) {
		return p.publishCopy(t, b)
	}
	buffer := b.buffer
	recycleRows := b.Recycle
	return p.dispatch(p.send, t, messages, func(err error) {
		p.settle(t, rows, messages, err)
		if err == nil && buffer != nil { // after a failure, the error may still point to a message in the buffer
			p.recycler.recycle(buffer, len(messages), recycleRows)
		}
	})
}

// trackEmpty registers the position of a batch without rows, which settles as soon as the batches before it have.
func (p *publisher) trackEmpty(ctx context.Context, b *batch) error {
	if b.Position == "" {
		return nil
	}
	return p.tracker.add(ctx, &ticket{
		pos:          b.Position,
		urgent:       b.Urgent,
		keepsPartial: p.partial.pending(), // the partially delivered transaction may still come after this position
	})
}

// track waits for buffer space and registers b, which has at least one row, with the tracker.
func (p *publisher) track(ctx context.Context, b *batch) (*ticket, error) {
	rows := b.Rows
	messages := b.messages
	last := len(rows) - 1
	t := p.newTicket(&rows[last], messages[last].ID, b.Position)
	t.rows = len(rows)
	t.messages = messages
	t.urgent = b.Urgent
	t.oldestCommit = rows[0].Tx.CommitAt
	for i := range rows {
		size := messages[i].Size()
		t.bytes += int64(max(size, int(rows[i].Size))) // a message also keeps its row's other columns in memory
		if p.eventBytes != nil {
			p.eventBytes(size)
		}
	}
	t.bytes += int64(positionWeight(b.Position))
	if p.tracker.delivered != nil { // the ids of the delivered events are wanted, for example to mark their rows
		t.events = copyEventIDs(rows, messages, p.tracker.delivered.hasher)
	}

	if err := p.tracker.add(ctx, t); err != nil {
		return nil, err
	}
	for i := range rows { // from here on a row is needed only to identify a rejected event
		rows[i].Values = nil
	}
	p.status.update(func(s *Status) { s.EventsRead += uint64(len(rows)) })
	return t, nil
}

// newTicket returns a ticket for one row. pos is the position after the row, or "" if its transaction continues.
//
// The log has no position inside a transaction. So for the third row of five, the ticket's partial field says "3 rows
// of this transaction are done", and a later session skips them. It also has id, the row's event id, unless that is
// nil, so that the later session can verify that it resumes after the same row.
func (p *publisher) newTicket(row *source.Row, id []byte, pos source.Position) *ticket {
	t := &ticket{
		pos:          pos,
		rows:         1,
		oldestCommit: row.Tx.CommitAt,
		newestCommit: row.Tx.CommitAt,
		keepsPartial: row.Tx.Loose,
	}
	switch {
	case row.Tx.Loose: // the row has no fixed order, as in a snapshot, so the count of rows done stays as it is
		t.partial = p.partial.delivered
	case pos == "": // the row's transaction continues
		t.partial = checkpoint.Done{Tx: row.Tx.ID, Rows: row.Index + 1}
		if id != nil {
			t.partial.ID = qualifiedID(row, id)
		}
	}
	return t
}

// dispatch hands the messages of t to the sink, provided that the lease is valid.
// done must settle or withdraw t.
func (p *publisher) dispatch(send sendFunc, t *ticket, messages []sink.Message, done func(error)) error {
	if err := p.requireLease(t); err != nil {
		return err
	}
	send(messages, done)
	return nil
}

// requireLease fails t, and returns errLeaseLost, unless the lease is valid. It must precede every send, because
// without the lease another instance may be publishing (I9).
func (p *publisher) requireLease(t *ticket) error {
	if !p.lease.Valid() {
		p.tracker.settle(t, errLeaseLost)
		return errLeaseLost
	}
	return nil
}

// settle records the sink's result for a batch of events.
func (p *publisher) settle(t *ticket, rows []source.Row, messages []sink.Message, err error) {
	if err == nil {
		p.counter.acknowledged(messages, t.oldestCommit)
	} else {
		err = p.recordLateRejection(messages, err, func(i int, cause error) *rejection {
			refusal := asRefusal(cause)
			late := &rejection{Refused: identify(&rows[i], &messages[i], refusal), err: cause}
			if !refusal.TopicWide {
				late.suspectTopic = strings.Clone(messages[i].Topic) // or it could keep the batch in memory
			}
			return late
		})
	}
	p.tracker.settle(t, err)
}

// publishCopy sends b to a sink that keeps its own copy of the messages. It recycles the memory of b as soon as the
// sink reports that it has that copy, instead of after the acknowledgement.
func (p *publisher) publishCopy(t *ticket, b *batch) error {
	// Copy what is still needed after b is recycled: the rows identify a rejected event, the summary is counted on
	// acknowledgement, and the status shows the first message of the oldest batch in flight.
	rows := slices.Clone(b.Rows)
	delivered := summarize(b.messages, t.oldestCommit)
	first := &b.messages[0]
	p.tracker.setMessages(t, []sink.Message{{Topic: first.Topic, ID: bytes.Clone(first.ID)}})

	done := func(messages []sink.Message, err error) {
		if err != nil {
			p.settle(t, rows, messages, err)
			return
		}
		p.counter.add(delivered)
		p.tracker.settle(t, nil)
	}
	if err := p.requireLease(t); err != nil {
		return err
	}
	released := p.sendCopy(b.messages, done)
	if released {
		p.recycler.recycle(b.buffer, len(b.messages), b.Recycle)
	}
	return nil
}

// publishAlone sends ex, a single event that the sink might reject, and waits for the result. Nothing else is in flight
// meanwhile, so a rejection leaves no other event in doubt. It returns the rejection if the sink remains usable.
// Any other failure ends the session.
func (p *publisher) publishAlone(ctx context.Context, ex *exception) (rejected, err error) {
	if err := p.waitIdle(ctx); err != nil {
		return nil, err
	}
	rows := []source.Row{*ex.row}
	messages := []sink.Message{*ex.message}
	t, err := p.track(ctx, &batch{Batch: source.Batch{Rows: rows, Position: ex.pos}, messages: messages})
	if err != nil {
		return nil, err
	}

	var refusedWith error // set by the callback, and read only after waitIdle
	err = p.dispatch(p.sendAlone, t, messages, func(err error) {
		if refusal := asRefusal(err); refusal != nil && refusal.GoesOn { // the sink remains usable
			refusedWith = err
			p.tracker.withdraw(t)
			return
		}
		p.settle(t, rows, messages, err)
	})
	if err != nil {
		return nil, err
	}
	if err := p.waitIdle(ctx); err != nil {
		return nil, err
	}
	return refusedWith, nil
}

func (p *publisher) waitIdle(ctx context.Context) error {
	p.sink.expectWait()
	return p.tracker.waitIdle(ctx)
}

// describeFunc returns the rejection for the message at index i of a batch.
type describeFunc func(i int, cause error) *rejection

// recordLateRejection handles the case that the sink has accepted a message, and the broker then refuses it. It returns
// errRejectedLate and, if the message is among messages, stores describe's result in lateRejection.
// It returns any other error unchanged.
//
// Suppose that batches A and B are in flight, and the broker rejects a message of B. The sink fails both with the same
// error. A's callback may run first and end the session, but only B's finds the message. So lateRejection is final only
// once the sink is closed.
func (p *publisher) recordLateRejection(messages []sink.Message, err error, describe describeFunc) error {
	refusal := asRefusal(err)
	if refusal == nil || refusal.Message == nil {
		return err
	}
	for i := range messages {
		if &messages[i] == refusal.Message {
			cause := *refusal
			cause.Message = nil // it would keep the whole batch in memory for the life of the process
			p.lateRejection.Store(describe(i, withTopic(&cause, messages[i].Topic)))
		}
	}
	return rejectedLate(err)
}

// rejectedLate returns errRejectedLate with only the text of err. If it wrapped the *sink.Refusal, the engine would
// stop for good. It should only end this session, and deal with the rejected event in the next.
func rejectedLate(err error) error { return fmt.Errorf("%w: %s", errRejectedLate, err.Error()) }

func totalSize(messages []sink.Message) (n int64) {
	for i := range messages {
		n += int64(messages[i].Size())
	}
	return n
}

// Package parking releases and drops parked events through a running session's publisher.
var _ parking.Publisher = (*publisher)(nil)

// Replay implements parking.Publisher. It publishes a batch of released events, and waits for the result.
// Like any batch in flight, it gets a ticket in the tracker, and so counts towards the buffer limits. It does not move
// the position.
func (p *publisher) Replay(ctx context.Context, r parking.Replay) error {
	t := &ticket{replay: true, rows: r.Letters, bytes: totalSize(r.Messages), oldestCommit: time.Now()}
	if err := p.tracker.add(ctx, t); err != nil {
		return err
	}
	// The events are old, but the next batch waits for this one. A sink that took them for a backlog would delay each
	// request for more. The stream's next batch corrects this.
	p.sink.setCaughtUp(true)
	send := p.send
	if r.Alone { // a single event that the sink may reject
		send = p.sendAlone
	}

	var rejected atomic.Pointer[error] // atomic, because the session may end before the callback runs
	err := p.dispatch(send, t, r.Messages, func(err error) {
		if asRefusal(err) != nil {
			rejected.Store(&err)
		}
		p.settleReplay(t, r, err)
	})
	if err == nil {
		err = p.waitIdle(ctx)
	}

	// A rejection either leaves the session running or ends it. In both cases the caller needs the rejection itself.
	if err == nil || errors.Is(err, errSessionEnded) {
		if cause := rejected.Load(); cause != nil {
			return *cause
		}
	}
	return err
}

// settleReplay records the sink's result for r, whose ticket is t.
func (p *publisher) settleReplay(t *ticket, r parking.Replay, err error) {
	if refusal := asRefusal(err); refusal != nil {
		if refusal.GoesOn { // the sink remains usable, so the session continues as if the batch had not been sent
			p.tracker.withdraw(t)
		} else { // end the session, but with an error that does not stop the engine
			p.tracker.settle(t, rejectedLate(err))
		}
		return
	}
	if err == nil {
		r.Acknowledged()
		p.tracker.noteChange()
		if r.Events > 0 { // any further messages go to the dead-letter topic, and do not count as delivered
			p.counter.acknowledged(r.Messages[:r.Events], t.oldestCommit)
		}
	}
	p.tracker.settle(t, err)
}

// Validate implements parking.Publisher. It returns why the sink is certain to reject m, or nil.
func (p *publisher) Validate(m *sink.Message) *sink.Refusal {
	if p.sink.validator == nil {
		return nil
	}
	return p.sink.validator.Judge(m)
}

// CheckRetention implements parking.Publisher.
func (p *publisher) CheckRetention(ctx context.Context, m *sink.Message) error {
	if p.sink.retention == nil {
		return nil
	}
	return p.sink.retention.CheckRetention(ctx, m)
}

// Isolate implements parking.Publisher. It reports whether the sink may reject m, and wants it sent on its own.
func (p *publisher) Isolate(m *sink.Message) bool {
	return p.sink.isolator != nil && p.sink.isolator.Isolate(m)
}

// foresees reports whether the sink would keep m out of a batch.
func (p *publisher) foresees(m *sink.Message) bool { return p.Validate(m) != nil || p.Isolate(m) }

// NoteChange implements parking.Publisher. It schedules a save of the checkpoint.
func (p *publisher) NoteChange() { p.tracker.noteChange() }

// WaitSaved implements parking.Publisher. It returns when nothing is in flight and the checkpoint is up to date.
func (p *publisher) WaitSaved(ctx context.Context) error {
	p.sink.expectWait()
	return p.tracker.waitSaved(ctx)
}
