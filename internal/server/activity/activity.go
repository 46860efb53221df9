// Package activity records the recent history that the status page shows: events delivered per topic, the last events
// read, and the last warnings and errors. It observes the engine's hooks, the router and the logger, none of which
// depends on it.
package activity

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

const (
	maxEvents    = 20
	maxLines     = 12
	maxTopics    = 100 // further topics are counted as otherTopic
	otherTopic   = "other topics"
	maxTextBytes = 1024 // of a key, id, type, payload or log line
)

// Config selects what a Recorder keeps.
type Config struct {
	HideKeys, ShowPayloads bool
	// Identify returns a row's id and event type, either of which may be nil. Calls do not overlap. It is optional.
	Identify func(*source.Row) (id, eventType []byte)
}

// Recorder keeps recent activity. It is safe for concurrent use.
type Recorder struct {
	cfg Config

	mu     sync.Mutex
	topics map[string]uint64
	events [maxEvents]event // a ring
	added  int              // number of events ever added to the ring
	lines  []admin.LogLine  // oldest first
}

// event is a truncated copy of a message. Every batch is recorded, so the buffers are reused and converted to text
// only in Snapshot.
type event struct {
	tx       string // tx and row identify the event
	row      uint32
	at       time.Time
	topic    string
	size     int
	rejected string // the reason for a rejection; "" if there was none
	routed   bool   // false if the row could not be converted to a message

	id, eventType []byte
	key, payload  []byte // nil if the message has no key, or is a tombstone
}

// New returns an empty Recorder.
func New(c Config) *Recorder {
	return &Recorder{cfg: c, topics: map[string]uint64{}}
}

// Delivered counts n events delivered to a topic.
func (r *Recorder) Delivered(topic string, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.topics[topic]; !known && len(r.topics) >= maxTopics {
		topic = otherTopic
	}
	r.topics[topic] += uint64(n)
}

// Snapshot returns a copy of the recorded activity.
func (r *Recorder) Snapshot() admin.Activity {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := admin.Activity{Lines: slices.Clone(r.lines)}
	slices.Reverse(out.Lines)
	for n := r.added; n > max(0, r.added-maxEvents); n-- { // newest first
		out.Events = append(out.Events, r.display(&r.events[(n-1)%maxEvents]))
	}
	for topic, n := range r.topics {
		out.Topics = append(out.Topics, admin.Topic{Topic: topic, Delivered: n})
	}
	slices.SortFunc(out.Topics, func(a, b admin.Topic) int {
		return cmp.Or(cmp.Compare(b.Delivered, a.Delivered), strings.Compare(a.Topic, b.Topic))
	})
	return out
}

// Route converts rows to messages, one for each row in order, until the first error.
type Route func(rows []source.Row, dst []sink.Message) ([]sink.Message, error)

// Watch wraps route to record the last events of each batch. An event that is read again is listed once.
func (r *Recorder) Watch(route Route) Route {
	return func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
		out, err := route(rows, dst)
		if messages := out[len(dst):]; len(messages) > 0 {
			first := max(0, len(messages)-maxEvents)
			r.record(rows[first:], messages[first:])
		}
		return out, err
	}
}

func (r *Recorder) record(rows []source.Row, messages []sink.Message) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	// A batch that fills the whole ring overwrites any earlier copies of its events, so none need be searched for.
	replacesAll := len(messages) == maxEvents
	for i := range messages {
		var e *event
		if !replacesAll {
			e = r.find(rows[i].Tx.ID, rows[i].Index)
		}
		if e == nil {
			e = r.add(&rows[i], now)
		}
		r.fill(e, &rows[i], &messages[i])
	}
}

// Rejected records that an event was rejected, and adds it if it is not listed. m is nil if the row has no message.
// Reading the event again clears the reason, so Rejected must be called on every failed attempt.
func (r *Recorder) Rejected(row source.Row, rejected checkpoint.Refused, m *sink.Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.find(row.Tx.ID, row.Index)
	if e == nil {
		e = r.add(&row, time.Now())
		r.fill(e, &row, cmp.Or(m, &sink.Message{ID: []byte(rejected.ID)}))
		e.routed = m != nil
	}
	e.rejected = cmp.Or(rejected.Reason, "skipped")
}

// EventSize returns the size of a listed event, or 0.
func (r *Recorder) EventSize(tx string, row uint32) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.find(tx, row); e != nil {
		return e.size
	}
	return 0
}

func (r *Recorder) find(tx string, row uint32) *event {
	for i := range min(r.added, maxEvents) {
		if e := &r.events[i]; e.row == row && e.tx == tx {
			return e
		}
	}
	return nil
}

// add replaces the oldest event.
func (r *Recorder) add(row *source.Row, now time.Time) *event {
	e := &r.events[r.added%maxEvents]
	r.added++
	e.tx = row.Tx.ID
	e.row = row.Index
	e.at = now
	return e
}

// fill copies a message into e, reusing its buffers.
func (r *Recorder) fill(e *event, row *source.Row, m *sink.Message) {
	e.topic = m.Topic
	e.size = m.Size()
	e.rejected = ""
	e.routed = true

	var id, eventType []byte
	if r.cfg.Identify != nil {
		id, eventType = r.cfg.Identify(row)
	}
	if id == nil {
		id = m.ID
	}
	e.id = copyPrefix(e.id, id)
	e.eventType = copyPrefix(e.eventType, eventType)

	if !r.cfg.HideKeys {
		e.key = copyPrefix(e.key, m.Key)
	}
	if r.cfg.ShowPayloads {
		e.payload = copyPrefix(e.payload, m.Value)
	}
}

// copyPrefix copies the displayable prefix of b into buf, plus one byte that reveals a truncation. It preserves nil.
func copyPrefix(buf, b []byte) []byte {
	if b == nil {
		return nil
	}
	if buf == nil {
		buf = []byte{}
	}
	return append(buf[:0], b[:min(len(b), maxTextBytes+1)]...)
}

func (r *Recorder) display(e *event) admin.Event {
	out := admin.Event{
		At:       e.at,
		Topic:    e.topic,
		ID:       displayText(e.id),
		Type:     displayText(e.eventType),
		Size:     e.size,
		Rejected: e.rejected,
	}
	switch {
	case r.cfg.HideKeys:
		out.NoKey = "hidden"
	case e.key != nil:
		out.Key = displayText(e.key)
	case e.routed:
		out.NoKey = "no key"
	}
	switch {
	case !r.cfg.ShowPayloads: // Payload stays nil
	case e.payload != nil:
		out.Payload = new(displayText(e.payload))
	case e.rejected == "": // a rejected event may lack its payload without being a tombstone
		out.Payload = new("tombstone")
	}
	return out
}

// displayText returns b as valid UTF-8, truncated to maxTextBytes.
func displayText(b []byte) string {
	if len(b) <= maxTextBytes {
		return strings.ToValidUTF8(string(b), "\uFFFD")
	}
	// Cut at the start of a character, which is only a few bytes back if the text is valid.
	n := maxTextBytes
	for n > maxTextBytes-utf8.UTFMax && !utf8.RuneStart(b[n]) {
		n--
	}
	return displayText(b[:n]) + "…"
}
