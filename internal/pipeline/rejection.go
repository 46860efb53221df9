package pipeline

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// rejectionHandler finds the exceptions of one session, and gives each one of four outcomes:
//
//	publish  it is sent on its own, and the sink accepts it
//	skip     the position passes it, although it is not published
//	park     it is written to the dead-letter topic, and later events of its aggregate or topic follow it there
//	stop     the session ends with an error, and the position stays before it
//
// Most rejections are found before the event is sent, and get their outcome at once. The others take several sessions:
//
//  1. The broker rejects event 3 while other events are in flight. The sink fails them all and is closed, which ends
//     the session. The supervisor adds 3 to the rejectionHistory.
//  2. The next session has a new sink, and reads the unacknowledged events again. It publishes those before 3. It finds
//     3 in the history (exception.pastRejection), and skips it, parks it or stops, without sending it again.
//  3. After a stop, each retry or restart tries 3 again, on its own, because the cause may have been fixed. Or an
//     operator decides to skip 3. That is added to the history too (exception.skipRequest), for the next session.
//
// To keep such restarts few, events that resemble a rejected one are sent on their own: those that the sink has learned
// to isolate, and all those of the suspectTopics.
//
// If the broker rejects a dead letter, the steps are the same, but the outcome of step 2 is always to stop.
//
// The handler belongs to the reader's goroutine.
type rejectionHandler struct {
	cfg          *Config
	publisher    *publisher
	parker       *parking.Parker
	parked       *parking.Registry
	letters      letterRun
	history      rejectionHistory // the events that earlier sessions could not publish
	suspects     suspectTopics
	skipped      *skipLog
	recorder     *evidence.Recorder
	previousStop *checkpoint.Refused // where an earlier session stopped; already counted as rejected

	// The supervisor reads these after the reader has returned.
	stoppedAt       *checkpoint.Refused
	stoppedAtCommit time.Time // of that event; zero if it is unknown
}

// exception is a row that cannot be published together with its neighbors. It is one of these:
//
//   - rejected by the router, by validation, or by the sink before the stream was last reopened (err);
//   - to be skipped at an operator's request (skipRequest);
//   - part of an aggregate or topic that is parked (blockedBy);
//   - none of these, but the sink might reject it, so it is sent on its own.
type exception struct {
	index         int            // in the batch
	err           error          // why it is rejected
	blockedBy     *parking.Entry // the parked entry that it must join
	pastRejection *rejection     // of the same row, in an earlier session; or nil
	suspect       bool           // it is sent on its own only because its topic is among the suspectTopics
	checkErr      error          // why the sink cannot tell whether it is rejected; that ends the session

	// Set by the rejectionHandler.
	row            *source.Row
	pos            source.Position // after the row; "" inside a transaction, and if its parking is routine
	message        *sink.Message   // nil if the row is unroutable
	partialMessage *sink.Message   // of an unroutable row: the topic, key and id, as far as the router got; may be nil
}

func (ex *exception) isUnroutable() bool { return ex.message == nil }

// knownMessage returns the row's message or, for an unroutable row, the known part of it. It may return nil.
func (ex *exception) knownMessage() *sink.Message {
	if ex.isUnroutable() {
		return ex.partialMessage
	}
	return ex.message
}

// skipRequest returns an operator's decision to skip the row, or nil. Only a row at which an earlier session stopped
// can be skipped, so the decision is stored with that rejection.
func (ex *exception) skipRequest() *checkpoint.Refused {
	if ex.pastRejection == nil || !ex.pastRejection.Skip {
		return nil
	}
	return &ex.pastRejection.Refused
}

// firstException returns the first exception in b, or nil if all of its messages can be published.
// It is on the hot path and allocates only for an exception.
func (h *rejectionHandler) firstException(ctx context.Context, b *batch) *exception {
	var rejected map[uint32]*rejection // the earlier rejections in the current row's transaction, by row index
	// Look at the rows that have a message, and at the one where routing stopped, if it did.
	for i := range min(len(b.Rows), len(b.messages)+1) {
		row := &b.Rows[i]
		var m *sink.Message // nil if the row is unroutable
		if i < len(b.messages) {
			m = &b.messages[i]
		} else if b.mustWait() {
			return nil
		}

		var past *rejection
		if len(h.history) > 0 {
			if i == 0 || row.Tx != b.Rows[i-1].Tx {
				rejected = h.history[row.Tx.ID]
			}
			if r := rejected[row.Index]; r != nil && r.matches(row, m, b.routeErr) {
				past = r
			}
		}

		switch {
		case past != nil && past.isDecided(): // so it is neither validated nor sent again
			return &exception{index: i, pastRejection: past, err: past.err}
		case m == nil:
			return &exception{index: i, pastRejection: past, err: b.routeErr}
		}
		// Check for a parked entry before checking for a rejection. Otherwise a second rejected event of a parked
		// aggregate would get an entry of its own.
		if entry := h.parked.Blocking(row.Table, m); entry != nil {
			return &exception{index: i, pastRejection: past, blockedBy: entry}
		}
		if past != nil && past.err != nil {
			return &exception{index: i, pastRejection: past, err: past.err}
		}
		if refusal := h.publisher.Validate(m); refusal != nil {
			return &exception{index: i, pastRejection: past, err: refusal}
		}
		// The log's events are not asked about. A column of business dates would otherwise stop a running connector.
		if row.Tx.Loose || h.cfg.Recovering {
			switch err := h.publisher.CheckRetention(ctx, m); {
			case err == nil:
			case asRefusal(err) != nil:
				return &exception{index: i, pastRejection: past, err: err}
			default:
				return &exception{index: i, checkErr: err}
			}
		}
		// Send it on its own if the sink might reject it, or if it was rejected before and the cause may be fixed.
		if past != nil || h.publisher.Isolate(m) {
			return &exception{index: i, pastRejection: past}
		}
		if len(h.suspects) > 0 && h.suspects.nextIsAlone(m.Topic) {
			return &exception{index: i, suspect: true}
		}
	}
	return nil
}

// handle publishes the rows before ex, deals with ex, and removes all of them from b. The dead letter of ex may stay in
// h.letters, to be sent with those of the next rows.
func (h *rejectionHandler) handle(ctx context.Context, b *batch, ex *exception) error {
	i := ex.index
	routine := h.isRoutineParking(ex)
	if i > 0 || !routine || h.letters.isEmpty() {
		if err := h.letters.send(ctx); err != nil {
			return err
		}
		if err := h.publishBefore(ctx, b, i); err != nil {
			return err
		}
		h.letters.begin(b, i, routine)
	}

	ex.row = &b.Rows[i]
	if i < len(b.messages) { // otherwise the row is unroutable
		ex.message = &b.messages[i]
	}
	if !routine {
		ex.pos = b.positionAfter(i + 1)
		h.recorder.Count(ctx, b.Rows[i:i+1], ex.pos)
	}
	if err := h.resolve(ctx, ex); err != nil {
		if sendErr := h.letters.send(ctx); sendErr != nil { // a stop is reached only after the earlier rows
			h.stoppedAt = nil
			return sendErr
		}
		if h.stoppedAt != nil {
			h.stoppedAtCommit = ex.row.Tx.CommitAt
		}
		return err
	}
	if !routine {
		if err := h.letters.send(ctx); err != nil {
			return err
		}
	}
	// The event may just have been parked, and the broker may still reject its dead letter. That is rare, so later rows
	// normally do not wait for the result. But for an event that has failed before, this session may be one of many
	// retries, and each of them would send the later rows again.
	if ex.pastRejection != nil {
		if err := h.publisher.waitIdle(ctx); err != nil {
			return err
		}
	}

	b.removeFirst(i + 1)
	if ex.isUnroutable() { // routing stopped at this row, so the rest of the batch has no messages yet
		b.routeInSteps(h.cfg.routeOrDelay)
	}
	return nil
}

// isRoutineParking reports whether ex is certain to be parked, or to end the session, and has no history.
func (h *rejectionHandler) isRoutineParking(ex *exception) bool {
	rejectedAndParked := ex.err != nil && h.cfg.OnReject == parking.Park
	return ex.pastRejection == nil && (ex.blockedBy != nil || rejectedAndParked)
}

// publishBefore publishes the first n rows of b.
//
// A position must be at a commit (I3), and the transaction of the next row is incomplete. The transactions before it get
// their own position, so that they are not resent at every restart. With the rows A1 A2 B1 B2 B3 and an exception at B2,
// A1 and A2 are sent with the position after A, and then B1 without a position.
func (h *rejectionHandler) publishBefore(ctx context.Context, b *batch, n int) error {
	boundary, pos := b.boundaryBefore(n)
	if err := h.publisher.publish(ctx, b.slice(0, boundary, pos)); err != nil {
		return err
	}
	return h.publisher.publish(ctx, b.slice(boundary, n, ""))
}

// resolve publishes, skips or parks the row of ex, or returns the error that ends the session.
func (h *rejectionHandler) resolve(ctx context.Context, ex *exception) error {
	past := ex.pastRejection
	switch {
	case past != nil && past.letterRejected(): // an earlier session could not even park it
		h.stoppedAt = &past.Refused
		return past.err
	case ex.blockedBy != nil: // its aggregate or topic is parked
		waitsFor := ex.blockedBy.WaitsFor(parking.IDText(ex.message.ID))
		return h.park(ctx, ex, ex.blockedBy, waitsFor)
	case ex.skipRequest() != nil:
		// The cause remains, and a process that has just started has not seen it. Later events may have it too.
		if !ex.isUnroutable() && !h.publisher.foresees(ex.message) {
			h.suspects.isolate(ex.message.Topic)
		}
		return h.reject(ctx, ex, ex.err)
	case ex.err != nil:
		if past != nil && past.suspectTopic != "" {
			h.suspects.renew(past.suspectTopic)
		}
		return h.reject(ctx, ex, ex.err)
	}

	// Only the sink can tell whether the event is acceptable.
	cause, err := h.publisher.publishAlone(ctx, ex)
	if err != nil {
		return err
	}
	if cause == nil {
		if past != nil { // its cause is fixed
			h.suspects.acquit(ex.message.Topic)
		}
		return nil
	}
	if !asRefusal(cause).TopicWide && (ex.suspect || !h.publisher.foresees(ex.message)) {
		h.suspects.isolate(ex.message.Topic)
	}
	return h.reject(ctx, ex, cause)
}

// reject deals with a row that will not be published. An operator's skip comes first, and otherwise Config.OnReject
// decides. cause may be nil only for such a skip.
func (h *rejectionHandler) reject(ctx context.Context, ex *exception, cause error) error {
	refusal := asRefusal(cause)
	if ex.isUnroutable() && refusal != nil {
		ex.partialMessage = refusal.Message
	}
	event := identify(ex.row, ex.knownMessage(), refusal)
	skipRequest := ex.skipRequest()
	if skipRequest != nil && event.ID == "" {
		// The row has no message and no refusal to take the id from, but the operator's request has it.
		event.ID = skipRequest.ID
	}
	h.cfg.Hooks.RejectedEvent(*ex.row, event, ex.message)

	// The cause of an early refusal may still clear, as when a topic is about to be created. Under every policy,
	// such an event waits for that in the dead-letter topic if there is one.
	early := refusal != nil && refusal.Early
	switch {
	case skipRequest != nil:
		h.cfg.Log.Info("skipped an event on request", append(eventFields(event), zap.String("decision", skipRequest.Why))...)
		return h.skip(ctx, ex, event)
	case h.cfg.OnReject == parking.Park, early && h.cfg.DeadLetters != nil:
		return h.parkRejected(ctx, ex, event, refusal)
	case h.cfg.OnReject == parking.Skip:
		h.cfg.Log.Warn("skipped a rejected event because OUTBOXD_ON_REJECT is skip", append(eventFields(event), zap.Error(cause))...)
		return h.skip(ctx, ex, event)
	}

	h.stoppedAt = &event
	if !isBareRefusal(cause) { // it is already a fault, or is not a rejection at all
		return cause
	}
	return h.stop(event, refusal, causeForOperator(ex, cause))
}

// causeForOperator returns the refusal in cause, as the fault for ex shows it. The fault reads
//
//	event "7" in public.outbox was rejected: REFUSAL (topic "orders")
//
// The router or the sink may have wrapped the refusal in text that names the event and its topic. That would name the
// event twice, so only the topic is kept.
func causeForOperator(ex *exception, cause error) error {
	refusal := asRefusal(cause)
	wrapped := errors.Unwrap(cause) != nil
	if ex.isUnroutable() || !wrapped {
		return refusal
	}
	return withTopic(refusal, ex.message.Topic)
}

// isBareRefusal reports whether err rejects an event, and has not been made into a fault for the operator yet.
func isBareRefusal(err error) bool { return asRefusal(err) != nil && fault.As(err) == nil }

// withTopic adds the topic to a refusal whose detail does not name it.
func withTopic(refusal *sink.Refusal, topic string) error {
	if strings.Contains(refusal.Detail, strconv.Quote(topic)) {
		return refusal
	}
	return fmt.Errorf("%w (topic %q)", refusal, topic)
}

// stop returns the fault that stops publishing at event.
func (h *rejectionHandler) stop(event checkpoint.Refused, refusal *sink.Refusal, cause error) error {
	if !h.stoppedBeforeAt(event) {
		h.cfg.Hooks.Rejected(event.Reason)
	}
	fix := fault.Join(refusal.FullAdvice(), skipFix(event, refusal))
	if event.ID == "" {
		return fault.New(fault.CodeEventRefused, fault.ExitRefused, cause, fmt.Sprintf("row %d of transaction %s in %s was rejected", event.Row, event.Tx, event.Table), fix)
	}
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, Rejection{cause}, fmt.Sprintf("event %q in %s was rejected", cmdline.EventID(event.ID), event.Table), fix)
}

// skipFix is the last resort for a rejected event.
func skipFix(event checkpoint.Refused, refusal *sink.Refusal) fault.Advice {
	if IsForDeletedTopic(refusal.Advice) { // the next event would stop there too
		return fault.Advice{}
	}
	return fault.Join(fault.Run("If you cannot fix the cause, skip the event, so that it is never published:", cmdline.SkipCommand(event.ID)), repairFix(refusal))
}

// IsForDeletedTopic reports whether advice includes cmdline.DeletedTopic.
func IsForDeletedTopic(advice fault.Advice) bool { return advice.Risk == cmdline.DeletedTopic.Risk }

// repairFix follows the step that skips a rejected event.
func repairFix(refusal *sink.Refusal) fault.Advice {
	if refusal.TopicWide {
		return fault.Advice{}
	}
	return fault.Do("Updating its row does not change the event. To publish a repaired one, also insert that as a new row, which follows the later events of its aggregate.")
}

// stoppedBeforeAt reports whether an earlier session stopped at the same row. An engine that keeps running after a stop
// retries, and must not count the rejection each time.
func (h *rejectionHandler) stoppedBeforeAt(event checkpoint.Refused) bool {
	if h.previousStop == nil {
		return false
	}
	return h.previousStop.Tx == event.Tx && h.previousStop.Row == event.Row
}

// sinkError returns the session's error for a failed batch. A refusal that does not identify its message can be neither
// skipped nor parked, so it stops publishing.
func sinkError(err error, hooks *Hooks) error {
	if !isBareRefusal(err) {
		return err
	}
	refusal := asRefusal(err)
	hooks.Rejected(refusal.Reason)
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, err, "an event was rejected", refusal.FullAdvice())
}

func eventFields(event checkpoint.Refused) []zap.Field {
	return []zap.Field{
		zap.String("table", event.Table),
		zap.String("id", event.ID),
		zap.String("transaction", event.Tx),
		zap.Uint32("row", event.Row),
		zap.String("reason", event.Reason),
	}
}

// skip advances the position past a row without publishing it.
func (h *rejectionHandler) skip(ctx context.Context, ex *exception, event checkpoint.Refused) error {
	h.cfg.Hooks.Rejected(event.Reason)
	h.skipped.add(event, ex.knownMessage())

	// The ledger must have the row before the position can pass it. If the row's id is unknown, any row of the table
	// may be the skipped one, and Seal limits that doubt to the rows that exist now. Seal may scan the table, so it is
	// not called for automatic skips, which can be frequent.
	h.recorder.Apply(evidence.Skipped{Table: event.Table, ID: []byte(event.ID)})
	if ex.skipRequest() != nil {
		h.recorder.Seal(ctx)
	}

	// A ticket that is settled at once lets the position pass the row when all earlier batches are acknowledged.
	t := h.publisher.newTicket(ex.row, nil, ex.pos)
	if err := h.publisher.tracker.add(ctx, t); err != nil {
		return err
	}
	h.publisher.tracker.settle(t, nil)
	return nil
}

// parkRejected parks a rejected row, opening an entry for it if necessary.
func (h *rejectionHandler) parkRejected(ctx context.Context, ex *exception, event checkpoint.Refused, refusal *sink.Refusal) error {
	known := ex.knownMessage()
	var entry *parking.Entry
	if known != nil { // even an unroutable row may belong to a parked aggregate or topic
		entry = h.parked.Blocking(ex.row.Table, known)
	}
	if entry == nil {
		// A bad topic name decides which later events must wait, so it precedes the router's reason.
		if ex.isUnroutable() && known != nil && known.Topic != "" {
			if other := h.publisher.Validate(known); other != nil && other.Reason == sink.ReasonBadTopic {
				refusal, event.Reason = other, other.Reason
			}
		}
		// Earlier events of the aggregate must settle first. Suppose that event 1 is in flight when 2 is parked, and
		// then fails. The next session would read 1 again, find its aggregate parked, and park it after 2.
		err := h.letters.awaitEarlier(ctx)
		if err != nil {
			return err
		}
		entry, err = h.parker.Open(ctx, event, known, refusal)
		if err != nil {
			h.stoppedAt = &event
			return inSink.wrap(err)
		}
	}
	h.cfg.Hooks.Rejected(event.Reason)
	return h.park(ctx, ex, entry, "")
}

// park adds a row's dead letter to h.letters. waitsFor is the id of the rejected event that the row is parked behind,
// or "" if the row itself was rejected.
func (h *rejectionHandler) park(ctx context.Context, ex *exception, entry *parking.Entry, waitsFor string) error {
	row := ex.row
	letter := runLetter{exception: ex, entry: entry}
	records, err := h.parker.Wrap(ctx, h.publisher, entry, parking.Letter{
		WaitsFor: waitsFor,
		Message:  ex.message,
		Partial:  ex.knownMessage(),
		Row:      *row,
		Position: row.Tx.ID + "#" + strconv.FormatUint(uint64(row.Index), 10),
		CommitAt: row.Tx.CommitAt,
	})
	if err != nil {
		h.stoppedAt = new(letter.event())
		return err
	}
	h.letters.add(letter, records)
	return nil
}
