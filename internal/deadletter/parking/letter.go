package parking

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// Log encodes and reads the dead-letter topic. The records themselves are written through the pipeline's sink. Every
// method may do I/O. Wrap and End are called only by the publishing goroutine.
type Log interface {
	// Wrap encodes a letter as one or more records, which must be published in order.
	Wrap(ctx context.Context, l *Letter) ([]sink.Message, error)
	// End returns the end offset of the topic as observed at some time after since.
	End(ctx context.Context, since time.Time) (int64, error)
	// Read passes the letters of the entries to visit, in one pass over the topic and at most limit at a time. Those of
	// an entry are in order, and start at its offset Next. An error of visit ends the read, and is returned as it is.
	// It may be called from any goroutine.
	Read(ctx context.Context, entries []checkpoint.Parked, limit int, visit func([]Letter) error) error
	// ParkedEvents calls visit for every event of the entries; id is valid only during that call. It returns the IDs
	// of the entries that have events which it could not identify.
	ParkedEvents(ctx context.Context, entries []checkpoint.Parked, visit func(table string, id []byte)) (incomplete []string, err error)
}

// errEnough ends a Log.Read early.
var errEnough = errors.New("no further letters are needed")

// FirstLetters returns up to limit letters from the front of an entry.
func FirstLetters(ctx context.Context, log Log, e checkpoint.Parked, limit int) (first []Letter, err error) {
	err = log.Read(ctx, []checkpoint.Parked{e}, limit, func(letters []Letter) error {
		first = letters
		return cmp.Or(letters[len(letters)-1].Err, errEnough)
	})
	if err != nil && !errors.Is(err, errEnough) {
		return nil, err
	}
	return first, nil
}

// Letter is a parked event together with the reason it was parked.
type Letter struct {
	Entry    string        // ID of the entry it belongs to
	WaitsFor string        // id of the rejected event it waits for; empty if it was itself rejected
	Message  *sink.Message // nil if the row is stored instead, to be routed when it is released
	Row      source.Row    // its values are needed only if Message is nil
	Partial  *sink.Message // the topic, key and id as far as known, for when Message is nil; may be nil too
	Reason   string        // sink.Refusal.Reason
	Detail   string        // sink.Refusal.Detail
	Position string        // TRANSACTION#ROW
	CommitAt time.Time     // of the row's transaction
	Next     int64         // offset after the letter's last record; set by Log.Read
	// Err is why Log.Read cannot return this letter, or any later one of its entry. Only Entry is set with it.
	Err error
}

// wasRejected reports whether the event was itself rejected, as opposed to being parked behind another event.
func (l *Letter) wasRejected() bool { return l.WaitsFor == "" }

// mappingReasons are the sink's rejections that a changed setting can end, because it gives the row another message.
var mappingReasons = []string{sink.ReasonBadTopic, sink.ReasonBadTimestamp, sink.ReasonBadPartition, sink.ReasonInvalidRecord}

// needsRow reports whether l must be stored as its row although it has a message, because the fix would not reach that
// message. The events behind such a rejected one were made with the same settings, so they need their rows too.
func (l *Letter) needsRow(pub Publisher) bool {
	if l.Message == nil || len(l.Row.Values) == 0 { // without values, it was read from the log as a message
		return false
	}
	if slices.Contains(mappingReasons, l.Reason) {
		return true
	}
	refusal := pub.Validate(l.Message)
	return refusal != nil && slices.Contains(mappingReasons, refusal.Reason)
}

// Event returns the event id as text.
func (l *Letter) Event() string {
	switch {
	case l.Message != nil:
		return IDText(l.Message.ID)
	case l.Partial != nil:
		return IDText(l.Partial.ID)
	}
	return ""
}

// IDText returns an event id in the form stored in checkpoints: unchanged if it is valid UTF-8, otherwise in
// hexadecimal. The key and headers of a parked event are shown in the same form.
func IDText(id []byte) string {
	if utf8.Valid(id) {
		return string(id)
	}
	return fmt.Sprintf("0x%x", id)
}
