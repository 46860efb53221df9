// Package stdout is a sink that writes one JSON object per line. It implements the whole sink contract in one short
// file, so it is a good model for a new sink.
//
//	{"topic":"…","key":"…","headers":{"id":"…"},"timestamp":"2026-11-30T12:34:56.123Z","value":"…"}
//
// An explicit partition follows the topic. The key, the value and header values are strings or null. Bytes that are not
// valid UTF-8 go in key_base64, value_base64 and headers_base64 instead.
//
// An event counts as delivered once it is flushed to the writer. If a write fails in the middle of a line, the partial
// line remains and the event is retried on a new line.
package stdout

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/outboxd/outboxd/sink"
)

const timeLayout = "2006-01-02T15:04:05.000Z07:00"

var errClosed = errors.New("sink is closed")

// Output is a writer shared by successive sinks. It remembers whether the last write ended a line.
type Output struct {
	io.Writer
	partialLine bool // the last line is incomplete
}

// Write implements io.Writer.
func (o *Output) Write(b []byte) (int, error) {
	n, err := o.Writer.Write(b)
	if n > 0 {
		o.partialLine = b[n-1] != '\n'
	}
	return n, err
}

// Sink is a sink.Sink that writes to an Output.
type Sink struct {
	out    *bufio.Writer
	line   []byte
	quoted bytes.Buffer
	quote  *json.Encoder // writes to quoted
	err    error         // set once the sink has failed or been closed
}

// New returns a sink that writes to o and leaves it open.
func New(o *Output) *Sink {
	s := &Sink{out: bufio.NewWriterSize(o, 64<<10)}
	if o.partialLine {
		_ = s.out.WriteByte('\n') // flushed with the first batch
	}
	s.quote = json.NewEncoder(&s.quoted)
	s.quote.SetEscapeHTML(false)
	return s
}

// Guard does nothing, because the sink writes only during Publish.
func (s *Sink) Guard(func() bool) {}

// Publish writes the batch and calls done before returning. A write error is permanent, because it may have left a
// partial line.
func (s *Sink) Publish(_ context.Context, batch []sink.Message, done func(error)) {
	for i := range batch {
		if s.err != nil {
			break
		}
		s.line = s.appendLine(s.line[:0], &batch[i])
		_, err := s.out.Write(s.line)
		s.fail(err)
	}
	if s.err == nil {
		s.fail(s.out.Flush())
	}
	done(s.err)
}

// Close makes later calls to Publish fail. No batch is ever outstanding.
func (s *Sink) Close(context.Context) error {
	if s.err == nil {
		s.err = errClosed
	}
	return nil
}

// fail makes the sink unusable, unless err is nil.
func (s *Sink) fail(err error) {
	if err != nil {
		s.err = fmt.Errorf("write event: %w", err)
	}
}

func (s *Sink) appendLine(b []byte, m *sink.Message) []byte {
	at := m.Timestamp
	if at.IsZero() {
		at = time.Now()
	}
	b = s.appendString(append(b, `{"topic":`...), m.Topic)
	if m.Pinned {
		b = strconv.AppendInt(append(b, `,"partition":`...), int64(m.Partition), 10)
	}
	b = s.appendField(append(b, ','), "key", m.Key)
	b = s.appendHeaders(append(b, ','), m.Headers)
	b = append(b, `,"timestamp":"`...)
	b = at.UTC().AppendFormat(b, timeLayout)
	b = s.appendField(append(b, `",`...), "value", m.Value)
	return append(b, "}\n"...)
}

// appendHeaders appends "headers", and then "headers_base64" if any value is not valid UTF-8.
func (s *Sink) appendHeaders(b []byte, headers []sink.Header) []byte {
	b = append(b, `"headers":{`...)
	text := 0    // headers written as text
	encoded := 0 // headers left for headers_base64
	for _, h := range headers {
		if !utf8.Valid(h.Value) {
			encoded++
			continue
		}
		text++
		if text > 1 {
			b = append(b, ',')
		}
		b = append(s.appendString(b, h.Name), ':')
		if h.Value == nil {
			b = append(b, "null"...)
		} else {
			b = s.appendString(b, string(h.Value))
		}
	}
	if encoded == 0 {
		return append(b, '}')
	}
	b = append(b, `},"headers_base64":{`...)
	for _, h := range headers {
		if utf8.Valid(h.Value) {
			continue
		}
		b = appendBase64(append(s.appendString(b, h.Name), ':'), h.Value)
		encoded--
		if encoded > 0 {
			b = append(b, ',')
		}
	}
	return append(b, '}')
}

// appendField appends "name":null, "name":"text" or "name_base64":"…".
func (s *Sink) appendField(b []byte, name string, value []byte) []byte {
	b = append(append(b, '"'), name...)
	switch {
	case value == nil:
		return append(b, `":null`...)
	case utf8.Valid(value):
		return s.appendString(append(b, `":`...), string(value))
	}
	return appendBase64(append(b, `_base64":`...), value)
}

func (s *Sink) appendString(b []byte, value string) []byte {
	s.quoted.Reset()
	_ = s.quote.Encode(value) // encoding a string to a buffer cannot fail
	return append(b, bytes.TrimSuffix(s.quoted.Bytes(), []byte("\n"))...)
}

func appendBase64(b, value []byte) []byte {
	b = base64.StdEncoding.AppendEncode(append(b, '"'), value)
	return append(b, '"')
}
