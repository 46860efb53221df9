package transform

import (
	"bytes"
	"encoding/base64"
	"math"
	"net/url"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// sourceAttribute returns the CloudEvents source attribute, /CONNECTOR/TABLE.
func (p *plan) sourceAttribute() string {
	return "/" + url.PathEscape(p.rules.cfg.Name) + "/" + url.PathEscape(p.name)
}

// ceType returns the required CloudEvents type attribute: the event type, falling back to the aggregate type and then
// to the table name.
func (p *plan) ceType(row *source.Row) []byte {
	for _, c := range []int{p.eventType, p.aggregateType} {
		if c >= 0 && len(row.Values[c].Data) > 0 {
			return row.Values[c].Data
		}
	}
	return p.tableName
}

// ceSubject returns the CloudEvents subject attribute, which is the aggregate ID and may be empty. It also returns
// the column that it came from, whose type determines its encoding.
func (p *plan) ceSubject(e *event) (column int, subject []byte) {
	switch {
	case p.memberKey: // the aggregate ID is inside a JSON column, and has been extracted as the key
		return p.key, e.key
	case p.aggregateID >= 0:
		return p.aggregateID, e.row.Values[p.aggregateID].Data
	}
	return noColumn, nil
}

// isAttributeLiteral reports whether a JSON value is valid as a CloudEvents attribute: a string, a boolean, null or a
// 32-bit integer. Any other value must be written as a string.
func isAttributeLiteral(value []byte) bool {
	value = bytes.TrimSpace(value)
	if n, ok := parseInt(value); ok {
		return n >= math.MinInt32 && n <= math.MaxInt32
	}
	switch string(value) {
	case "true", "false", "null":
		return true
	}
	return len(value) > 0 && value[0] == '"'
}

// contentType returns the media type of a payload. isJSON is the result of p.isJSON for it.
func (p *plan) contentType(isJSON bool) []byte {
	switch {
	case isJSON:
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

// addCloudEventHeaders appends the headers of CloudEvents 1.0. In binary mode, the attributes are ce_ headers and the
// value is the payload. In structured mode, the value has both, and the only header is content-type. A tombstone has no
// value to hold the attributes, so the Kafka binding allows it only in binary mode.
func (r *Router) addCloudEventHeaders(e *event) {
	p := r.plan
	add := func(name string, value []byte) { r.headers = append(r.headers, sink.Header{Name: name, Value: value}) }
	if p.format == FormatCloudEventsJSON && e.payload != nil {
		add("content-type", ceStructured)
		return
	}

	add("ce_specversion", ceVersion)
	add("ce_id", r.printable(p.id, e.row.Values[p.id].Data))
	add("ce_source", p.ceSource)
	add("ce_type", p.ceType(e.row))
	if column, subject := p.ceSubject(e); len(subject) > 0 { // CloudEvents forbids an empty subject
		add("ce_subject", r.printable(column, subject))
	}

	from := len(r.arena.buf)
	r.arena.buf = e.at.UTC().AppendFormat(r.arena.buf, timeLayout)
	add("ce_time", r.arena.since(from))

	if len(e.key) > 0 {
		add("ce_partitionkey", r.printable(p.keyColumn(e), e.key))
	}
	if e.payload != nil {
		add("content-type", p.contentType(p.isJSON(e.payload)))
	}
}

// printable returns value as text, base64-encoded if the column is binary.
func (r *Router) printable(column int, value []byte) []byte {
	if r.plan.table.Columns[column].Kind != source.Bytes {
		return value
	}
	from := len(r.arena.buf)
	r.arena.buf = base64.StdEncoding.AppendEncode(r.arena.buf, value)
	return r.arena.since(from)
}

// appendCloudEventData appends the last members of a structured-mode event, such as
//
//	,"subject":"42","partitionkey":"42","datacontenttype":"application/json","data":{"total":5}
func (r *Router) appendCloudEventData(b []byte, e *event) []byte {
	p := r.plan
	if column, subject := p.ceSubject(e); len(subject) > 0 {
		b = append(b, `,"subject":`...)
		b = p.appendAttribute(b, column, subject)
	}
	if len(e.key) > 0 {
		b = append(b, `,"partitionkey":`...)
		b = p.appendAttribute(b, p.keyColumn(e), e.key)
	}

	isJSON := p.isJSON(e.payload)
	b = append(b, `,"datacontenttype":"`...)
	b = append(b, p.contentType(isJSON)...)
	b = append(b, '"')

	switch {
	case isJSON:
		b = append(b, `,"data":`...)
		return append(b, e.payload...)
	case p.table.Columns[p.payload].Kind == source.Bytes:
		b = append(b, `,"data_base64":`...)
		return appendBase64(b, e.payload)
	default:
		b = append(b, `,"data":`...)
		return appendString(b, e.payload, keepUTF8)
	}
}

// appendAttribute appends value as a JSON string, base64-encoded if the column is binary.
func (p *plan) appendAttribute(b []byte, column int, value []byte) []byte {
	if p.table.Columns[column].Kind == source.Bytes {
		return appendBase64(b, value)
	}
	return appendString(b, value, keepUTF8)
}
