package pipeline

import (
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// maxRejectedTransactions bounds the rejectionHistory. A forgotten event is simply rejected again.
const maxRejectedTransactions = 10000

// rejection is an event that an earlier session or process could not publish.
type rejection struct {
	checkpoint.Refused
	// err is the sink's reason. If it is nil the cause may have been fixed, so the event is validated again and sent on
	// its own.
	err error
	// suspectTopic is the event's topic, if the broker has rejected this event and may accept others for that topic.
	suspectTopic string
}

// letterRejected reports whether the event's dead letter was rejected too, which stops publishing. Only then is err a
// fault.
func (r *rejection) letterRejected() bool { return fault.As(r.err) != nil }

// isDecided reports whether the event is certain to be skipped, or to stop publishing.
func (r *rejection) isDecided() bool { return r.Skip || r.letterRejected() }

// matches reports whether row is the rejected event. The same transaction and index can hold another event after a
// snapshot restarts or the table list changes. m is the row's message, or nil if the row is unroutable. routeErr then
// says why, and may have the event's id.
func (r *rejection) matches(row *source.Row, m *sink.Message, routeErr error) bool {
	var refusal *sink.Refusal
	if m == nil {
		refusal = asRefusal(routeErr)
	}
	event := identify(row, m, refusal)
	if r.Table != event.Table {
		return false
	}
	return r.ID == "" || r.ID == event.ID
}

// rejectionHistory holds rejections for the life of the process, because a position may be read more than once. It
// needs no lock: the supervisor writes it between sessions, and the reader reads it during one.
//
// For example, the broker rejects event 3 of a batch with events 1 to 5, which ends the session. The next one reads
// all five again. It finds 3 here, so it sends 1 and 2, and deals with 3 before it sends 4.
type rejectionHistory map[string]map[uint32]*rejection // by transaction ID and row index

// add records r unless it is nil.
func (h rejectionHistory) add(r *rejection) {
	if r == nil {
		return
	}
	if len(h) >= maxRejectedTransactions {
		clear(h)
	}
	if h[r.Tx] == nil {
		h[r.Tx] = map[uint32]*rejection{}
	}
	h[r.Tx][r.Row] = r
}

// identify describes a row in the form that checkpoints store. m and refusal may be nil.
func identify(row *source.Row, m *sink.Message, refusal *sink.Refusal) checkpoint.Refused {
	event := checkpoint.Refused{
		Tx:    strings.ToValidUTF8(row.Tx.ID, "?"),
		Row:   row.Index,
		Table: strings.ToValidUTF8(row.Table.String(), "?"),
	}
	if m != nil {
		event.ID = parking.IDText(m.ID)
	}
	if refusal != nil {
		event.Reason = refusal.Reason
		if event.ID == "" {
			event.ID = parking.IDText(refusal.ID)
		}
	}
	return event
}
