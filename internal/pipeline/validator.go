package pipeline

import (
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// exception is a row that cannot be published together with its neighbors. It is rejected, is to
// be skipped, or must join a parked entry. Otherwise it might be rejected, and is sent on its own.
type exception struct {
	index     int            // in the batch
	err       error          // why it is rejected
	blockedBy *parking.Entry // the parked entry that it must join
	previous  *rejection     // its record in the rejectionHistory, or nil

	// Set by rejectionHandler.handle.
	row     *source.Row
	message *sink.Message   // nil if the row is unroutable
	known   *sink.Message   // message, or as much of it as the router could determine; may be nil
	pos     source.Position // after the row; "" inside a transaction
}

// firstException returns the first exception in b, or nil if all of its messages can be published.
// It is on the hot path and allocates only for an exception.
func (h *rejectionHandler) firstException(b *batch) *exception {
	var rejected map[uint32]*rejection // in the current transaction
	for i := 0; i < len(b.Rows) && i <= len(b.messages); i++ {
		row := &b.Rows[i]
		var m *sink.Message
		if i < len(b.messages) {
			m = &b.messages[i]
		} else if b.undecided() {
			return nil
		}
		var previous *rejection
		if len(h.history) > 0 {
			if i == 0 || row.Tx != b.Rows[i-1].Tx {
				rejected = h.history[row.Tx.ID]
			}
			if r := rejected[row.Index]; r != nil && r.matches(row, m, b.routeErr) {
				previous = r
			}
		}

		switch {
		case previous != nil && (previous.Skip || previous.fatal()):
			return &exception{index: i, previous: previous, err: previous.err}
		case m == nil:
			return &exception{index: i, previous: previous, err: b.routeErr}
		}
		// This precedes the checks for a rejection, so that an aggregate is parked in only one entry.
		if entry := h.parked.Blocking(m); entry != nil {
			return &exception{index: i, previous: previous, blockedBy: entry}
		}
		if previous != nil && previous.err != nil {
			return &exception{index: i, previous: previous, err: previous.err}
		}
		if refusal := h.publisher.Validate(m); refusal != nil {
			return &exception{index: i, previous: previous, err: refusal}
		}
		if previous != nil || h.publisher.Isolate(m) {
			return &exception{index: i, previous: previous}
		}
	}
	return nil
}
