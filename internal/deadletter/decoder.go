package deadletter

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
)

// maxReadBytes limits the memory of the letters that Read passes on together.
const maxReadBytes = 4 << 20

// decoder assembles the letters of some entries from the records of the dead-letter topic. A letter may be split over
// several records.
type decoder struct {
	connector string
	entries   map[string]letterRange // by ID

	letters    []parking.Letter
	size       int // of letters, in bytes
	incomplete map[splitLetter]*rawLetter
}

// splitLetter identifies a letter that has several parts.
type splitLetter struct{ entry, checksum string }

// rawLetter has the records of one letter. Unless it is split, it refers to the memory of its record.
type rawLetter struct {
	headers []sink.Header // of the first record
	key     []byte
	value   []byte
	parts   int // read so far, if it is split
}

// add processes the next record.
func (d *decoder) add(r *kafkaconn.Record) {
	entry := metadataOf(r, headerEntry)
	if !d.entries[string(entry)].contains(r.Offset) || string(metadataOf(r, headerConnector)) != d.connector {
		return
	}
	if err := d.addOwn(r); err != nil {
		d.fail(string(entry), fmt.Errorf("offset %d of the dead-letter topic: %w", r.Offset, err))
	}
}

// addOwn processes a record of one of the entries.
func (d *decoder) addOwn(r *kafkaconn.Record) error {
	raw := &rawLetter{headers: r.Headers, key: r.Key, value: r.Value}
	part, split := metadataValue(r.Headers, headerPart)
	if split {
		var err error
		if raw, err = d.assemble(r, part); raw == nil {
			return err
		}
	}
	previous := &parking.Letter{}
	if n := len(d.letters); n > 0 {
		previous = &d.letters[n-1]
	}
	letter, err := raw.decode(previous)
	if err != nil {
		return err
	}
	if !split {
		detach(cmp.Or(letter.Message, letter.Partial))
	}
	letter.Next = r.Offset + 1
	d.letters = append(d.letters, letter)
	d.size += raw.size()
	return nil
}

// fail ends an entry with err. Its later letters are ignored, because they must not overtake the one that is missing.
func (d *decoder) fail(entry string, err error) {
	delete(d.entries, entry)
	d.letters = append(d.letters, parking.Letter{Entry: entry, Err: err})
}

// take removes the complete letters.
func (d *decoder) take() []parking.Letter {
	letters := d.letters
	d.letters = make([]parking.Letter, 0, len(letters))
	d.size = 0
	return letters
}

// assemble returns the split letter that r completes, or nil. part is the value of its headerPart.
//
// Parts can be duplicated, always with the same bytes. A letter interrupted by a crash is written
// again from its first part, and a request from a replaced instance can arrive late, at any offset.
// So only the next expected part is used: of the parts 1 2 1 2 3, the second 1 and the second 2 are ignored.
func (d *decoder) assemble(r *kafkaconn.Record, part []byte) (*rawLetter, error) {
	n, total, ok := parsePart(part)
	if !ok {
		return nil, fmt.Errorf("invalid dead letter part number %.20q", part)
	}

	key := splitLetter{entry: string(metadataOf(r, headerEntry)), checksum: string(metadataOf(r, headerSHA256))}
	raw := d.incomplete[key]
	switch {
	case raw == nil && n == 1:
		if d.incomplete == nil {
			d.incomplete = map[splitLetter]*rawLetter{}
		}
		raw = newRawLetter(r)
		d.incomplete[key] = raw
	case raw != nil && n == raw.parts+1:
		raw.value = append(raw.value, r.Value...)
	default: // duplicate
		return nil, nil
	}
	raw.parts = n
	if n < total {
		return nil, nil
	}

	delete(d.incomplete, key)
	if checksum(raw.value) != key.checksum {
		return nil, errors.New("the parts of a dead letter do not match their checksum")
	}
	return raw, nil
}

// parsePart parses the value of headerPart, such as "2/3".
func parsePart(part []byte) (n, total int, ok bool) {
	if _, err := fmt.Sscanf(string(part), "%d/%d", &n, &total); err != nil {
		return 0, 0, false
	}
	return n, total, 1 <= n && n <= total
}

// endsLetter reports whether r is a letter's only or last part. A crash may have left a letter without its last parts.
func endsLetter(r *kafkaconn.Record) bool {
	// The header is "N/M". A letter that is not split has none, so that both halves are empty.
	number, count, _ := bytes.Cut(metadataOf(r, headerPart), []byte("/"))
	return bytes.Equal(number, count)
}

// metadataValue looks up a metadata header. It ignores the event's own headers, which may use the same names.
func metadataValue(headers []sink.Header, name string) (value []byte, found bool) {
	for _, h := range headers {
		if h.Name == name {
			return h.Value, true
		}
		if h.Name == headerEntry { // the last metadata header
			break
		}
	}
	return nil, false
}

// metadataOf returns a metadata header, or nil. Record.Header would prefer an event's own header of the same name.
func metadataOf(r *kafkaconn.Record, name string) []byte {
	value, _ := metadataValue(r.Headers, name)
	return value
}

// newRawLetter returns a copy of r.
func newRawLetter(r *kafkaconn.Record) *rawLetter {
	m := sink.Message{Key: r.Key, Value: r.Value, Headers: slices.Clone(r.Headers)}
	detach(&m)
	return &rawLetter{headers: m.Headers, key: m.Key, value: m.Value}
}

// detach replaces the bytes of m with copies. Even one header that was left would keep a whole fetch in memory.
func detach(m *sink.Message) {
	memory := make([]byte, 0, m.Size()+len(m.ID))
	move := func(field *[]byte) {
		if *field != nil {
			from := len(memory)
			memory = append(memory, *field...)
			*field = slices.Clip(memory[from:])
		}
	}
	move(&m.Key)
	move(&m.Value)
	move(&m.ID)
	for i := range m.Headers {
		move(&m.Headers[i].Value)
	}
}

func (r *rawLetter) size() int { return len(r.key) + len(r.value) + headersSize(r.headers) }

// splitHeaders separates the metadata from the event's own headers. own is nil if there are none.
func (r *rawLetter) splitHeaders() (metadata, own []sink.Header) {
	end := slices.IndexFunc(r.headers, func(h sink.Header) bool { return h.Name == headerEntry }) + 1
	return r.headers[:end], append(own, r.headers[end:]...)
}

// decode reverses encode, once the parts have been joined. previous is the letter before it, or a zero one. Most of
// their metadata is equal, and is shared.
func (r *rawLetter) decode(previous *parking.Letter) (parking.Letter, error) {
	metadata, own := r.splitHeaders()
	text := func(name, likely string) string {
		if value, _ := metadataValue(metadata, name); string(value) != likely {
			return string(value)
		}
		return likely
	}
	commitTime, _ := metadataValue(metadata, headerCommitTime)
	commitAt, err := time.Parse(time.RFC3339Nano, string(commitTime))
	if err != nil {
		return parking.Letter{}, fmt.Errorf("invalid commit time: %w", err)
	}
	table := previous.Row.Table
	if name, _ := metadataValue(metadata, headerTable); previous.Message == nil || table.Name != string(name) {
		table = &source.Table{Name: string(name)} // the name includes the schema
	}
	letter := parking.Letter{
		Entry:    text(headerEntry, previous.Entry),
		WaitsFor: text(headerWaitsFor, previous.WaitsFor),
		Reason:   text(headerReason, previous.Reason),
		Detail:   text(headerDetail, previous.Detail),
		Position: text(headerPosition, ""),
		CommitAt: commitAt,
		Row:      source.Row{Table: table},
	}

	m := &sink.Message{Topic: text(headerTopic, ""), Key: r.key, Value: r.value, Headers: own, Table: table.Name}
	m.ID, _ = metadataValue(metadata, headerID)
	if length, ok := metadataValue(metadata, headerEnvelopeSize); ok { // a large key and headers were moved into the value
		if err := stripEnvelope(m, string(length)); err != nil {
			return parking.Letter{}, fmt.Errorf("invalid key and headers: %w", err)
		}
	}

	// If the row could not be converted to a message, the value is the row itself, and m has only what the router could
	// determine.
	if text(headerForm, "") == formRow {
		letter.Row, err = decodeRow(m.Value)
		if err != nil {
			return parking.Letter{}, err
		}
		// A row is routed again when it is released, and the router compiles a plan for each *source.Table.
		if t := previous.Row.Table; t != nil && t.TableName == letter.Row.Table.TableName && slices.Equal(t.Columns, letter.Row.Table.Columns) {
			letter.Row.Table = t
		}
		m.Value = nil
		letter.Partial = m
		return letter, nil
	}
	if err := restoreTimestampAndPartition(m, metadata); err != nil {
		return parking.Letter{}, err
	}
	letter.Message = m
	return letter, nil
}

// restoreTimestampAndPartition takes the event's timestamp and partition from the metadata. The letter's record has
// its own: the time of writing, and partition 0.
func restoreTimestampAndPartition(m *sink.Message, metadata []sink.Header) error {
	if timestamp, ok := metadataValue(metadata, headerTimestamp); ok {
		parsed, err := time.Parse(time.RFC3339Nano, string(timestamp))
		if err != nil {
			// The year is outside the range of RFC 3339. Substitute another such year, so that the event is still
			// rejected.
			parsed = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)
		}
		m.Timestamp = parsed
	}
	if partition, ok := metadataValue(metadata, headerPartition); ok {
		n, err := strconv.ParseInt(string(partition), 10, 32)
		if err != nil {
			return fmt.Errorf("invalid partition: %w", err)
		}
		m.Pinned = true
		m.Partition = int32(n)
	}
	return nil
}
