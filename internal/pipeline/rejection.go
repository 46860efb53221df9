package pipeline

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/cmdline"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// rejectionHandler deals with the exceptions that the validator finds. It sends the row on its
// own, skips it, parks it, or stops at it. It belongs to the reader.
type rejectionHandler struct {
	cfg          *Config
	publisher    *publisher
	parker       *parking.Parker
	parked       *parking.Registry
	skipped      *skipLog
	previousStop *checkpoint.Refused // where an earlier session stopped; already counted as rejected

	stoppedAt *checkpoint.Refused // the supervisor reads it after the reader has returned
}

// singleRow is a row taken out of its batch.
type singleRow struct {
	row     *source.Row
	message *sink.Message   // nil if the row is unroutable
	known   *sink.Message   // message, or as much of it as the router could determine; may be nil
	pos     source.Position // after the row; "" inside a transaction
}

// handle publishes the rows before ex, deals with ex, and removes all of them from b.
func (h *rejectionHandler) handle(ctx context.Context, b *batch, ex *exception) error {
	i := ex.index
	// I3: the transaction of row i is incomplete. The transactions before it get their own
	// position, so that they are not resent at every restart.
	boundary, pos := b.boundaryBefore(i)
	for _, part := range []*batch{b.slice(0, boundary, pos), b.slice(boundary, i, "")} {
		t, err := h.publisher.track(ctx, part)
		if err != nil {
			return err
		}
		if err := h.publisher.publish(t, part); err != nil {
			return err
		}
	}
	single := singleRow{row: &b.Rows[i], pos: b.positionAfter(i + 1)}
	if i < len(b.messages) {
		single.message, single.known = &b.messages[i], &b.messages[i]
	}
	if err := h.resolve(ctx, single, ex); err != nil {
		return err
	}
	if ex.previous != nil { // its dead letter may be rejected too
		if err := h.publisher.tracker.waitIdle(ctx); err != nil {
			return err
		}
	}
	b.removeFirst(i + 1)
	if single.message == nil { // routing stopped at this row
		b.route(h.cfg.Route)
	}
	return nil
}

func (h *rejectionHandler) resolve(ctx context.Context, single singleRow, ex *exception) error {
	previous, cause := ex.previous, ex.err
	skipRequested := previous != nil && previous.Skip
	switch {
	case previous != nil && previous.fatal():
		h.stoppedAt = &previous.Refused
		return previous.err
	case ex.blockedBy != nil:
		return h.park(ctx, single, ex.blockedBy, ex.blockedBy.Blocker(parking.IDText(single.message.ID)))
	case cause == nil && !skipRequested:
		var err error
		if cause, err = h.publisher.publishAlone(ctx, single); err != nil || cause == nil {
			return err
		}
	}

	refusal := asRefusal(cause)
	if single.message == nil && refusal != nil {
		single.known = refusal.Message
	}
	event := identify(single.row, single.known, refusal)
	switch {
	case skipRequested:
		return h.skip(ctx, single, event, "skipped an event on request", zap.String("decision", previous.Why))
	case h.cfg.OnReject == parking.Park, refusal != nil && refusal.Early:
		return h.parkRejected(ctx, single, event, refusal)
	case h.cfg.OnReject == parking.Skip:
		return h.skip(ctx, single, event, "skipped a rejected event because OUTBOXD_ON_REJECT is skip", zap.Error(cause))
	}
	h.stoppedAt = &event
	if refusal == nil || fault.As(cause) != nil {
		return cause
	}
	if single.message == nil {
		cause = refusal // the router's wrapping only repeats the event
	}
	return h.stop(event, refusal, cause)
}

// stop returns the fault that stops publishing at event.
func (h *rejectionHandler) stop(event checkpoint.Refused, refusal *sink.Refusal, cause error) error {
	if p := h.previousStop; p == nil || p.Tx != event.Tx || p.Row != event.Row {
		h.cfg.Hooks.Rejected(event.Reason)
	}
	if event.ID == "" {
		return fault.Refused(refusal.Fix, cause, "publishing stopped at row %d of transaction %s in %s", event.Row, event.Tx, event.Table)
	}
	return fault.Refused(refusal.Fix, cause, "publishing stopped at event %q in %s", cmdline.EventID(event.ID), event.Table)
}

// sinkError returns the session's error for a failed batch. A refusal that does not identify its
// message can be neither skipped nor parked, so it stops publishing.
func sinkError(err error, hooks *Hooks) error {
	refusal := asRefusal(err)
	if refusal == nil || fault.As(err) != nil {
		return err
	}
	hooks.Rejected(refusal.Reason)
	return fault.Refused(refusal.Fix, err, "publishing stopped at a rejected event")
}

// skip advances the position past a row without publishing it.
func (h *rejectionHandler) skip(ctx context.Context, single singleRow, event checkpoint.Refused, logMessage string, why zap.Field) error {
	h.cfg.Log.Warn(logMessage, zap.String("table", event.Table), zap.String("id", event.ID), zap.String("transaction", event.Tx),
		zap.Uint32("row", event.Row), zap.String("reason", event.Reason), why)
	h.cfg.Hooks.Rejected(event.Reason)
	h.skipped.add(event, single.known)
	t, err := h.publisher.trackRow(ctx, single, nil, nil)
	if err == nil {
		h.publisher.tracker.settle(t, nil)
	}
	return err
}

// parkRejected parks a rejected row, opening an entry for it if necessary.
func (h *rejectionHandler) parkRejected(ctx context.Context, single singleRow, event checkpoint.Refused, refusal *sink.Refusal) error {
	var entry *parking.Entry
	if single.known != nil { // an unroutable row may belong to a parked aggregate or topic
		entry = h.parked.Blocking(single.known)
	}
	if entry == nil {
		// Earlier events of the aggregate must settle first. If they were resent after the entry
		// exists, they would be parked after this event.
		err := h.publisher.tracker.waitIdle(ctx)
		if err != nil {
			return err
		}
		if entry, err = h.parker.Open(ctx, event, single.known, refusal); err != nil {
			h.stoppedAt = &event
			return inSink.wrap(err)
		}
	}
	h.cfg.Hooks.Rejected(event.Reason)
	return h.park(ctx, single, entry, "")
}

// park writes a row to the dead-letter topic. blocker is the id of the event that the row waits
// for, or "" if the row itself was rejected.
func (h *rejectionHandler) park(ctx context.Context, single singleRow, entry *parking.Entry, blocker string) error {
	row, parker, publisher := single.row, h.parker, h.publisher
	event := identify(row, single.known, nil)
	event.Reason = entry.Reason
	records, err := parker.Wrap(ctx, publisher, entry, parking.Letter{
		Behind: blocker, Message: single.message, Known: single.known, Row: *row,
		Position: fmt.Sprintf("%s#%d", row.Tx.ID, row.Index), CommitAt: row.Tx.CommitAt,
	})
	if err != nil {
		h.stoppedAt = &event
		return err
	}
	var id []byte // a later session can verify the id only of a routable row
	if single.message != nil {
		id = single.message.ID
	}
	t, err := publisher.trackRow(ctx, single, id, records)
	if err != nil {
		return err
	}
	return publisher.dispatch(publisher.send, t, records, func(err error) {
		if err == nil {
			parker.Written(entry, records)
			publisher.MarkDirty()
		} else { // the next session stops at the event, with a sink that can still commit the position
			err = publisher.recordRejection(records, err, func(_ int, cause error) *rejection { return &rejection{event, entry.LetterError(cause)} })
		}
		publisher.tracker.settle(t, err)
	})
}
