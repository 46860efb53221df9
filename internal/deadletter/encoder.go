package deadletter

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
)

const (
	// maxPartBytes is the longest value of one record. A longer one is split.
	maxPartBytes = 512 << 10
	// minPartBytes keeps a tiny record limit from producing millions of parts. Such a topic
	// rejects the letter instead.
	minPartBytes = 4 << 10
	// recordOverhead is reserved for the part headers and for Kafka's record framing.
	recordOverhead = 512
)

// encode returns the records of a letter, in the format that the package comment describes. Each is within limit bytes
// if that is possible.
func encode(l *parking.Letter, topic, connector string, limit int) ([]sink.Message, error) {
	event, err := storedEvent(l)
	if err != nil {
		return nil, err
	}
	table := l.Row.Table.String()
	list := newHeaderList(l, &event, table, connector)
	list.describe(l, &event, table)

	// Only the value can be split. If the event's key and headers leave too little room for the value, prependEnvelope
	// moves them to its start.
	keyAndHeaders := len(event.Key) + headersSize(event.Headers)
	roomForValue := limit - keyAndHeaders - headersSize(list.headers) - recordOverhead
	if keyAndHeaders > 0 && roomForValue < minPartBytes {
		envelopeBytes, err := prependEnvelope(&event)
		if err != nil {
			return nil, err
		}
		list.addText(headerEnvelopeSize, strconv.Itoa(envelopeBytes))
	}

	described := len(list.headers)
	list.addText(headerConnector, connector)
	list.addText(headerEntry, l.Entry)
	metadata, owner := list.headers[:described], list.headers[described:]
	record := sink.Message{
		Topic:            topic,
		Pinned:           true,
		Partition:        0,
		Timestamp:        time.Now(),
		DefaultTimestamp: true,
		Table:            table,
		ID:               event.ID,
		Key:              event.Key,
		Headers:          append(list.headers, event.Headers...),
	}
	partBytes := max(minPartBytes, min(maxPartBytes, limit-record.Size()-recordOverhead))
	if len(event.Value) <= partBytes {
		record.Value = event.Value
		return []sink.Message{record}, nil
	}

	// Every part has the key and the metadata. Only the first has the event's own headers.
	sum := checksum(event.Value)
	parts := slices.Collect(slices.Chunk(event.Value, partBytes))
	records := make([]sink.Message, len(parts))
	for i, value := range parts {
		part := []sink.Header{
			textHeader(headerPart, fmt.Sprintf("%d/%d", i+1, len(parts))),
			textHeader(headerSHA256, sum),
		}
		record.Value = value
		record.Headers = slices.Concat(metadata, part, owner)
		if i == 0 {
			record.Headers = append(record.Headers, event.Headers...)
		}
		records[i] = record
	}
	return records, nil
}

// storedEvent returns the letter's message or, for an unroutable row, one whose value is the row.
func storedEvent(l *parking.Letter) (event sink.Message, err error) {
	if l.Message != nil {
		return *l.Message, nil
	}
	if l.Partial != nil { // what the router had determined before it failed
		event = sink.Message{Topic: l.Partial.Topic, Key: l.Partial.Key, ID: l.Partial.ID}
	}
	event.Value, err = encodeRow(&l.Row)
	return event, err
}

// headerList builds the headers of a record, with one piece of memory for their values.
type headerList struct {
	headers []sink.Header
	text    []byte
}

// newHeaderList returns a list with room for all headers of a letter that is not split.
func newHeaderList(l *parking.Letter, event *sink.Message, table, connector string) headerList {
	const usualHeaders = 10
	text := len(l.Reason) + len(l.Detail) + len(table) + len(event.Topic) + len(l.Position) + len(l.WaitsFor) +
		2*len(time.RFC3339Nano) + len(connector) + len(l.Entry)
	return headerList{make([]sink.Header, 0, usualHeaders+len(event.Headers)), make([]byte, 0, text)}
}

func (h *headerList) addText(name, value string) { h.add(name, append(h.text, value...)) }

func (h *headerList) addTime(name string, t time.Time) {
	h.add(name, t.UTC().AppendFormat(h.text, time.RFC3339Nano))
}

// add adds a header whose value has been appended to h.text, which is empty.
func (h *headerList) add(name string, value []byte) {
	h.headers = append(h.headers, sink.Header{Name: name, Value: slices.Clip(value)})
	h.text = value[len(value):]
}

// describe adds the headers that describe the event: those from headerReason to headerForm.
func (h *headerList) describe(l *parking.Letter, event *sink.Message, table string) {
	h.addText(headerReason, l.Reason)
	if l.Detail != "" {
		h.addText(headerDetail, l.Detail)
	}
	h.addText(headerTable, table)
	h.headers = append(h.headers, sink.Header{Name: headerID, Value: event.ID})
	h.addText(headerTopic, event.Topic)
	h.addText(headerPosition, l.Position)
	h.addTime(headerCommitTime, l.CommitAt)
	if l.WaitsFor != "" {
		h.addText(headerWaitsFor, l.WaitsFor)
	}
	if !event.Timestamp.IsZero() {
		h.addTime(headerTimestamp, event.Timestamp)
	}
	if event.Pinned {
		h.addText(headerPartition, strconv.Itoa(int(event.Partition)))
	}
	if l.Message == nil {
		h.addText(headerForm, formRow)
	}
}

func textHeader(name, value string) sink.Header { return sink.Header{Name: name, Value: []byte(value)} }

func headersSize(headers []sink.Header) int { return (&sink.Message{Headers: headers}).Size() }

func checksum(value []byte) string {
	sum := sha256.Sum256(value)
	return hex.EncodeToString(sum[:])
}

// envelope carries an event's key and headers inside the value, when they are too large for one
// record. All fields are base64 because they may be binary.
type envelope struct {
	Key       []byte           `json:"key"`
	Headers   []envelopeHeader `json:"headers"`
	Tombstone bool             `json:"tombstone,omitempty"` // the event's value is nil, as opposed to empty
}

type envelopeHeader struct {
	Name  []byte `json:"name"`
	Value []byte `json:"value"`
}

// prependEnvelope moves m's key and headers to the start of its value, and returns their encoded length.
func prependEnvelope(m *sink.Message) (int, error) {
	e := envelope{Key: m.Key, Tombstone: m.Value == nil}
	for _, h := range m.Headers {
		e.Headers = append(e.Headers, envelopeHeader{Name: []byte(h.Name), Value: h.Value})
	}
	encoded, err := json.Marshal(e)
	if err != nil {
		return 0, fmt.Errorf("encode key and headers: %w", err)
	}
	m.Key = nil
	m.Headers = nil
	m.Value = slices.Concat(encoded, m.Value)
	return len(encoded), nil
}

// stripEnvelope reverses prependEnvelope. length is the value of headerEnvelopeSize.
func stripEnvelope(m *sink.Message, length string) error {
	n, err := strconv.Atoi(length)
	if err != nil || n < 0 || n > len(m.Value) {
		return fmt.Errorf("length %.20q in a value of %d bytes", length, len(m.Value))
	}
	var e envelope
	if err := json.Unmarshal(m.Value[:n], &e); err != nil {
		return err
	}
	m.Key = e.Key
	m.Value = m.Value[n:]
	for _, h := range e.Headers {
		m.Headers = append(m.Headers, sink.Header{Name: string(h.Name), Value: h.Value})
	}
	if e.Tombstone {
		m.Value = nil
	}
	return nil
}
