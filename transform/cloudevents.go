package transform

import (
	"bytes"
	"encoding/base64"
	"math"
	"net/url"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// ceSource returns the CloudEvents source attribute, /CONNECTOR/TABLE.
func (r *rules) ceSource(p *plan) string {
	return "/" + url.PathEscape(r.cfg.Name) + "/" + url.PathEscape(p.name)
}

// ceType returns the required CloudEvents type attribute: the event type, falling
// back to the aggregate type and then to the table name.
func (p *plan) ceType(row *source.Row) []byte {
	for _, c := range []int{p.eventType, p.aggregateType} {
		if c >= 0 && len(row.Values[c].Data) > 0 {
			return row.Values[c].Data
		}
	}
	return p.tableName
}

// ceSubject returns the CloudEvents subject attribute, which may be empty, and the column that determines its encoding.
func (p *plan) ceSubject(e *event) (column int, subject []byte) {
	switch {
	case p.memberKey:
		return p.key, e.key
	case p.aggregateID >= 0:
		return p.aggregateID, e.row.Values[p.aggregateID].Data
	}
	return noColumn, nil
}

// isAttributeLiteral reports whether a JSON value is valid as a CloudEvents attribute: a string,
// a boolean, null or a 32-bit integer. Any other value must be written as a string.
func isAttributeLiteral(value []byte) bool {
	value = bytes.TrimSpace(value)
	if n, ok := parseInt(value); ok {
		return n >= math.MinInt32 && n <= math.MaxInt32
	}
	return (len(value) > 0 && value[0] == '"') || string(value) == "true" || string(value) == "false" || string(value) == "null"
}

func (p *plan) contentType(payload []byte) []byte {
	switch {
	case p.isJSON(payload):
		return contentJSON
	case p.table.Columns[p.payload].Kind == source.Bytes:
		return contentBinary
	}
	return contentText
}

// The fixed values of CloudEvents headers.
var (
	ceVersion     = []byte("1.0")
	ceStructured  = []byte("application/cloudevents+json; charset=UTF-8")
	contentJSON   = []byte("application/json")
	contentText   = []byte("text/plain")
	contentBinary = []byte("application/octet-stream")
)

// addCloudEventHeaders appends the ce_ headers in binary mode, or only content-type in structured mode.
func (r *Router) addCloudEventHeaders(e *event) {
	p := r.plan
	add := func(name string, value []byte) { r.headers = append(r.headers, sink.Header{Name: name, Value: value}) }
	if p.format == FormatCloudEventsJSON {
		add("content-type", ceStructured)
		return
	}
	add("ce_specversion", ceVersion)
	add("ce_id", r.printable(p.id, e.row.Values[p.id].Data))
	add("ce_source", p.ceSource)
	add("ce_type", p.ceType(e.row))
	if c, subject := p.ceSubject(e); len(subject) > 0 { // CloudEvents forbids an empty subject
		add("ce_subject", r.printable(c, subject))
	}
	from := len(r.arena.b)
	r.arena.b = e.at.UTC().AppendFormat(r.arena.b, timeLayout)
	add("ce_time", r.arena.since(from))
	if len(e.key) > 0 {
		add("ce_partitionkey", r.printable(p.keyColumn(e), e.key))
	}
	if e.payload != nil {
		add("content-type", p.contentType(e.payload))
	}
}

// printable returns value as text, base64-encoded if the column is binary.
func (r *Router) printable(column int, value []byte) []byte {
	if r.plan.table.Columns[column].Kind != source.Bytes {
		return value
	}
	from := len(r.arena.b)
	r.arena.b = base64.StdEncoding.AppendEncode(r.arena.b, value)
	return r.arena.since(from)
}

// appendCloudEventData appends the subject, partitionkey, datacontenttype and data of a structured-mode event.
func (r *Router) appendCloudEventData(b []byte, e *event) []byte {
	p := r.plan
	text := func(prefix string, column int, value []byte) {
		b = append(b, prefix...)
		if p.table.Columns[column].Kind == source.Bytes {
			b = appendBase64(b, value)
		} else {
			b = appendString(b, value, false)
		}
	}
	if c, subject := p.ceSubject(e); len(subject) > 0 {
		text(`,"subject":`, c, subject)
	}
	if len(e.key) > 0 {
		text(`,"partitionkey":`, p.keyColumn(e), e.key)
	}
	b = append(append(append(b, `,"datacontenttype":"`...), p.contentType(e.payload)...), '"')
	switch {
	case p.isJSON(e.payload):
		return append(append(b, `,"data":`...), e.payload...)
	case p.table.Columns[p.payload].Kind == source.Bytes:
		return appendBase64(append(b, `,"data_base64":`...), e.payload)
	}
	return appendString(append(b, `,"data":`...), e.payload, false)
}
