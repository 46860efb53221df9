package pipeline

import (
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
)

// exception is a row that cannot be published together with its neighbors. If err and blockedBy
// are nil and it is not to be skipped, it may be rejected and must be sent on its own.
type exception struct {
	index     int            // in the batch
	err       error          // why it is rejected
	blockedBy *parking.Entry // the parked entry that it must join
	previous  *rejection     // its record in the rejectionHistory, or nil
}

// validator finds the exceptions in a batch. It looks at every event and allocates only for exceptions.
type validator struct {
	sink    *sinkHandle
	parked  *parking.Registry
	history *rejectionHistory
}

// firstException returns the first exception in b, or nil if all of b can be published.
func (v *validator) firstException(b *batch) *exception {
	var rejected map[uint32]*rejection // in the current transaction
	for i := 0; i < len(b.Rows) && i <= len(b.messages); i++ {
		row := &b.Rows[i]
		var m *sink.Message
		if i < len(b.messages) {
			m = &b.messages[i]
		}
		var previous *rejection
		if len(v.history.byTx) > 0 {
			if i == 0 || row.Tx != b.Rows[i-1].Tx {
				rejected = v.history.byTx[row.Tx.ID]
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
		if entry := v.parked.Blocking(m); entry != nil {
			return &exception{index: i, previous: previous, blockedBy: entry}
		}
		if previous != nil && previous.err != nil {
			return &exception{index: i, previous: previous, err: previous.err}
		}
		if v.sink.validator != nil {
			if refusal := v.sink.validator.Judge(m); refusal != nil {
				return &exception{index: i, previous: previous, err: refusal}
			}
		}
		if previous != nil || v.sink.isolator != nil && v.sink.isolator.Isolate(m) {
			return &exception{index: i, previous: previous}
		}
	}
	return nil
}
