// Package deadletter keeps events that can't be published in the dead-letter topic, and
// reads them back.
//
// A dead letter is the record that would have been sent, with its key, value and
// headers, behind headers of its own whose names begin with outboxd-dl-. Its timestamp
// is one of these, for it may be what was refused: the letter has the time at which
// it was written, by which its topic keeps it. A value that is too large for one record
// is divided. Where key and headers leave it no room they stand before it, as JSON, and
// are divided with it. A row that no record could be made of is kept as JSON too, to be
// routed when it is sent again. All dead letters are in partition 0, where their order is that
// of the log.
package deadletter

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// The headers of a dead letter, in their order. What follows the last is the event's own.
const (
	prefix       = "outboxd-dl-"
	HeaderCode   = prefix + "code"   // the reason of the refusal, as the metrics have it
	HeaderReason = prefix + "reason" // what was found
	HeaderTable  = prefix + "table"
	HeaderID     = prefix + "id" // of the event
	HeaderTopic  = prefix + "topic"
	HeaderAt     = prefix + "position" // TRANSACTION#ROW
	HeaderCommit = prefix + "commit-time"
	HeaderTime   = prefix + "timestamp"   // of the event's record
	HeaderBehind = prefix + "held-behind" // id of the event it waits behind
	HeaderPinned = prefix + "partition"   // where the row names one
	HeaderForm   = prefix + "form"        // formRow: the value is the row, as JSON
	HeaderHead   = prefix + "head"        // so many bytes before the value are the event's key and headers, as JSON
	HeaderPart   = prefix + "part"        // N/M of a value that was divided …
	HeaderSum    = prefix + "sha256"      // … and the whole value's checksum
	HeaderName   = prefix + "name"        // of the connector
	HeaderEntry  = prefix + "entry"       // what it is parked as
)

const formRow = "row"

const (
	partBytes = 512 << 10   // of a value in one record at most …
	leastPart = 4 << 10     // … and at least: where that is too much, the topic refuses it
	readBytes = 4 << 20     // what Read gives at once
	endAge    = time.Second // of what End gives, at most: many entries may begin at once
	// overhead is room for the headers of a part, and for what a record costs in its topic.
	overhead = 512
	// While a transaction is open in the topic, readers see nothing behind its first record.
	stableWait  = 30 * time.Second
	stablePause = 20 * time.Millisecond
)

// Config says where dead letters are.
type Config struct {
	Conn     kafkaconn.Config
	Topic    string
	Name     string // of the connector
	MaxBytes int    // of key, value and headers of one record
	// Limit asks for what the topic itself takes, 0 when that can't be had. It may be nil.
	Limit func(ctx context.Context) int
	// Validate returns an error if the topic would lose parked events. It is called before
	// each event is parked, until it succeeds. It may be nil.
	Validate func(ctx context.Context) error
}

// Letters implements pipeline.DeadLetters.
type Letters struct {
	cfg       Config
	most      int // of one record, once it is known
	validated bool
	end       int64
	asked     time.Time // when end was
	extents   func(ctx context.Context) (kafkaconn.Extent, error)
}

// New connects to nothing yet.
func New(cfg Config) *Letters {
	l := &Letters{cfg: cfg}
	l.extents = l.extent
	return l
}

// limit is how large a record may be. It is asked for once: a topic that is changed counts
// at the next start.
func (l *Letters) limit(ctx context.Context) int {
	if l.most == 0 {
		l.most = l.cfg.MaxBytes
		if l.cfg.Limit != nil {
			if n := l.cfg.Limit(ctx); n > 0 {
				l.most = min(l.most, n)
			}
		}
	}
	return l.most
}

// Wrap implements pipeline.DeadLetters.
func (l *Letters) Wrap(ctx context.Context, letter *pipeline.Letter) ([]sink.Message, error) {
	if !l.validated && l.cfg.Validate != nil {
		if err := l.cfg.Validate(ctx); err != nil {
			return nil, err
		}
		l.validated = true
	}
	var m sink.Message
	known := letter.Known
	if letter.Message != nil {
		m, known = *letter.Message, letter.Message
	} else {
		value, err := encodeRow(&letter.Row)
		if err != nil {
			return nil, err
		}
		m.Value = value
	}
	var topic string
	var id []byte
	if known != nil {
		topic, id, m.Key = known.Topic, known.ID, known.Key
	}
	headers := make([]sink.Header, 0, 14+len(m.Headers))
	add := func(name, value string) { headers = append(headers, sink.Header{Name: name, Value: []byte(value)}) }
	add(HeaderCode, letter.Reason)
	if letter.Detail != "" {
		add(HeaderReason, letter.Detail)
	}
	add(HeaderTable, letter.Row.Table.String())
	headers = append(headers, sink.Header{Name: HeaderID, Value: id})
	add(HeaderTopic, topic)
	add(HeaderAt, letter.Position)
	add(HeaderCommit, letter.CommitAt.UTC().Format(time.RFC3339Nano))
	if letter.Behind != "" {
		add(HeaderBehind, letter.Behind)
	}
	if !m.Timestamp.IsZero() {
		add(HeaderTime, m.Timestamp.UTC().Format(time.RFC3339Nano))
	}
	if m.Pinned {
		add(HeaderPinned, strconv.Itoa(int(m.Partition)))
	}
	if letter.Message == nil {
		add(HeaderForm, formRow)
	}
	own, value := m.Headers, m.Value
	if taken := len(m.Key) + size(own); taken > 0 && l.limit(ctx)-taken-size(headers)-overhead < leastPart {
		before, err := json.Marshal(head{Key: m.Key, Headers: named(own), Tombstone: value == nil})
		if err != nil {
			return nil, fmt.Errorf("keep key and headers: %w", err)
		}
		add(HeaderHead, strconv.Itoa(len(before)))
		own, value, m.Key = nil, append(before, value...), nil
	}
	m.Timestamp = time.Now()
	m.Topic, m.Pinned, m.Partition, m.Table, m.ID = l.cfg.Topic, true, 0, letter.Row.Table.String(), id
	last := []sink.Header{{Name: HeaderName, Value: []byte(l.cfg.Name)}, {Name: HeaderEntry, Value: []byte(letter.Entry)}}
	m.Headers, m.Value = append(append(headers[:len(headers):len(headers)], last...), own...), nil
	room := min(partBytes, l.limit(ctx)-m.Size()-overhead)
	room = max(room, leastPart)
	m.Value = value
	if len(value) <= room {
		return []sink.Message{m}, nil
	}
	sum := sha256.Sum256(value)
	parts := (len(value) + room - 1) / room
	messages := make([]sink.Message, 0, parts)
	for n := 1; n <= parts; n++ {
		part := m
		part.Value = value[(n-1)*room : min(n*room, len(value))]
		part.Headers = append(append(headers[:len(headers):len(headers)],
			sink.Header{Name: HeaderPart, Value: fmt.Appendf(nil, "%d/%d", n, parts)}, sink.Header{Name: HeaderSum, Value: []byte(hex.EncodeToString(sum[:]))}), last...)
		if n == 1 {
			part.Headers = append(part.Headers, own...)
		}
		messages = append(messages, part)
	}
	return messages, nil
}

// End implements pipeline.DeadLetters. What it was a moment ago will do too.
func (l *Letters) End(ctx context.Context, since time.Time) (int64, error) {
	if time.Since(l.asked) < endAge && l.asked.After(since) {
		return l.end, nil
	}
	now := time.Now()
	e, err := l.extents(ctx)
	if err == nil {
		l.end, l.asked = e.End, now
	}
	return e.End, err
}

// stable gives the extent when all that is in the topic now, up to an offset, can be read:
// a commit is answered before the brokers have marked its records, and others may share
// the topic. 0 is the topic's end.
func (l *Letters) stable(ctx context.Context, last int64) (kafkaconn.Extent, error) {
	first, err := l.extents(ctx)
	if last > 0 {
		first.End = min(first.End, last)
		first.Stable = min(first.Stable, last)
	}
	for began := time.Now(); err == nil && first.Stable < first.End; {
		if time.Since(began) > stableWait {
			return first, fmt.Errorf("dead-letter topic %q: a transaction has been open at offset %d for %s, and nothing behind it can be read: try again when it has ended", l.cfg.Topic, first.Stable, stableWait)
		}
		select {
		case <-time.After(stablePause):
		case <-ctx.Done():
			return first, context.Cause(ctx)
		}
		var now kafkaconn.Extent
		now, err = l.extents(ctx)
		first.Stable = min(now.Stable, first.End)
	}
	return first, err
}

func (l *Letters) extent(ctx context.Context) (kafkaconn.Extent, error) {
	extents, _, err := l.cfg.Conn.Extents(ctx, []string{l.cfg.Topic}, time.Time{})
	switch {
	case kafkaconn.Denied(err):
		return kafkaconn.Extent{}, fault.Config(fault.CodeGrantMissing, l.cfg.Conn.Grant("Read", kafkaconn.Topic, l.cfg.Topic), err, "dead-letter topic %q", l.cfg.Topic)
	case err != nil:
		return kafkaconn.Extent{}, fmt.Errorf("dead-letter topic %q: %w", l.cfg.Topic, err)
	case len(extents) == 0:
		return kafkaconn.Extent{}, fmt.Errorf("dead-letter topic %q does not exist: check OUTBOXD_DEAD_LETTER_TOPIC; if it is right, run outboxd setup", l.cfg.Topic)
	}
	return extents[0], nil
}

// ours tells whether a record belongs to a letter of that entry.
func (l *Letters) ours(r *kafkaconn.Record, entry string) bool {
	name, _ := header(r, HeaderName)
	is, _ := header(r, HeaderEntry)
	return string(name) == l.cfg.Name && string(is) == entry
}

// header gives the first header of that name: the event's own, which may have our
// names, stand behind ours.
func header(r *kafkaconn.Record, name string) (value []byte, found bool) {
	for _, h := range r.Headers {
		if h.Name == name {
			return h.Value, true
		}
		if h.Name == HeaderEntry { // the last of ours
			break
		}
	}
	return nil, false
}

// errEnough ends a read.
var errEnough = errors.New("enough was read")

// Read implements pipeline.DeadLetters.
func (l *Letters) Read(ctx context.Context, entry *checkpoint.Parked, limit int) (letters []pipeline.Letter, more bool, err error) {
	e, err := l.stable(ctx, entry.Last)
	if err == nil {
		err = validateEnd(l.cfg.Topic, e.End, entry)
	}
	if err != nil {
		return nil, false, err
	}
	g := gathering{limit: limit, begun: assembly{}}
	err = l.cfg.Conn.Read(ctx, []kafkaconn.Extent{e.Behind(entry.Next)}, func(r *kafkaconn.Record) error {
		if !l.ours(r, entry.ID) {
			return nil
		}
		return g.add(r)
	})
	if more = errors.Is(err, errEnough); err != nil && !more {
		return nil, false, err
	}
	return g.letters, more, nil
}

// gathering takes the records of an entry and gives its letters, until they are enough:
// so many, or readBytes.
type gathering struct {
	letters     []pipeline.Letter
	limit, size int
	begun       assembly
}

func (g *gathering) add(r *kafkaconn.Record) error {
	whole, err := g.begun.add(r)
	if err != nil || whole == nil {
		return err
	}
	g.size += whole.size()
	letter, err := whole.letter()
	if err != nil {
		return fmt.Errorf("offset %d: %w", r.Offset, err)
	}
	letter.Next = r.Offset + 1
	g.letters = append(g.letters, letter)
	if len(g.letters) >= g.limit || g.size >= readBytes {
		return errEnough
	}
	return nil
}

// assembly holds dead letters of which some parts were read, by their checksums.
type assembly map[string]*whole

// whole is a dead letter as far as it was read.
type whole struct {
	first kafkaconn.Record
	value []byte
	parts int // read so far, when it is divided
}

// add takes one more record, and gives the letter that it completes, or nil. Parts may
// come more than once: what a crash cut off is written anew, and what a process had on
// the wire when another took over arrives late, anywhere. They are the same bytes.
func (a assembly) add(r *kafkaconn.Record) (*whole, error) {
	part, divided := header(r, HeaderPart)
	if !divided {
		return begin(r), nil
	}
	var n, of int
	if _, err := fmt.Sscanf(string(part), "%d/%d", &n, &of); err != nil || n < 1 || n > of {
		return nil, fmt.Errorf("offset %d: it is part %.20q of a dead letter", r.Offset, part)
	}
	want, _ := header(r, HeaderSum)
	w := a[string(want)]
	switch {
	case w == nil && n == 1:
		w = begin(r)
		a[string(want)] = w
	case w != nil && n == w.parts+1:
		w.value = append(w.value, r.Value...)
	default: // it is there already
		return nil, nil
	}
	if w.parts = n; n < of {
		return nil, nil
	}
	delete(a, string(want))
	if sum := sha256.Sum256(w.value); string(want) != hex.EncodeToString(sum[:]) {
		return nil, fmt.Errorf("offset %d: the parts of a dead letter do not have the checksum that they name", r.Offset)
	}
	return w, nil
}

// size is what it takes in memory.
func (w *whole) size() int {
	n := len(w.first.Key) + len(w.value)
	for _, h := range w.first.Headers {
		n += len(h.Name) + len(h.Value)
	}
	return n
}

func begin(r *kafkaconn.Record) *whole {
	w := &whole{first: *r, value: bytes.Clone(r.Value)}
	w.first.Key, w.first.Headers = bytes.Clone(r.Key), slices.Clone(r.Headers)
	return w
}

// letter makes the event of what was read.
func (w *whole) letter() (pipeline.Letter, error) {
	var l pipeline.Letter
	ours := map[string][]byte{}
	own := w.first.Headers
	for i, h := range w.first.Headers {
		if !strings.HasPrefix(h.Name, prefix) {
			break
		}
		ours[h.Name] = h.Value
		if h.Name == HeaderEntry { // the last of ours
			own = w.first.Headers[i+1:]
			break
		}
	}
	l.Row.Table = &source.Table{Name: string(ours[HeaderTable])} // with its schema
	l.Entry, l.Behind, l.Reason, l.Detail, l.Position = string(ours[HeaderEntry]), string(ours[HeaderBehind]), string(ours[HeaderCode]), string(ours[HeaderReason]), string(ours[HeaderAt])
	at, err := time.Parse(time.RFC3339Nano, string(ours[HeaderCommit]))
	if err != nil {
		return l, fmt.Errorf("its commit time: %w", err)
	}
	l.CommitAt = at
	m := &sink.Message{Topic: string(ours[HeaderTopic]), Key: w.first.Key, Table: string(ours[HeaderTable]), ID: ours[HeaderID]}
	for _, h := range own {
		m.Headers = append(m.Headers, sink.Header(h))
	}
	if text, ok := ours[HeaderHead]; ok {
		if w.value, err = takeHead(m, w.value, string(text)); err != nil {
			return l, fmt.Errorf("its key and headers: %w", err)
		}
	}
	if string(ours[HeaderForm]) == formRow {
		l.Known = m
		l.Row, err = decodeRow(w.value)
		return l, err
	}
	m.Value = w.value
	if text, ok := ours[HeaderTime]; ok {
		if m.Timestamp, err = time.Parse(time.RFC3339Nano, string(text)); err != nil { // a year that RFC 3339 has no form of
			m.Timestamp = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC) // is refused still
		}
	}
	if pinned, ok := ours[HeaderPinned]; ok {
		n, err := strconv.ParseInt(string(pinned), 10, 32)
		if err != nil {
			return l, fmt.Errorf("its partition: %w", err)
		}
		m.Pinned, m.Partition = true, int32(n)
	}
	l.Message = m
	return l, nil
}
