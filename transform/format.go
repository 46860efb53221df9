package transform

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Format is the encoding of a record's value, key or headers.
type Format string

// The formats. Keys support raw and the two JsonConverter formats; headers also support connect.
const (
	FormatRaw               Format = "raw"                 // the column's bytes
	FormatEnvelope          Format = "envelope"            // a JSON object with id, types, time and payload
	FormatCloudEvents       Format = "cloudevents"         // CloudEvents 1.0, binary mode
	FormatCloudEventsJSON   Format = "cloudevents-json"    // CloudEvents 1.0, structured mode
	FormatConnect           Format = "connect"             // as SimpleHeaderConverter writes it; headers only
	FormatConnectJSON       Format = "connect-json"        // as JsonConverter writes it without schemas
	FormatConnectJSONSchema Format = "connect-json-schema" // as JsonConverter writes it with schemas
	FormatAvro              Format = "avro"                // Avro in Confluent's wire format; values only
	FormatJSONSchema        Format = "json-schema"         // validated JSON in Confluent's wire format; values only
)

func (f Format) hasEnvelope() bool {
	switch f {
	case FormatEnvelope, FormatCloudEventsJSON, FormatConnectJSON, FormatConnectJSONSchema:
		return true
	}
	return false
}

func (f Format) isRaw() bool { return f == "" || f == FormatRaw }

// hasRoles reports whether a value in this format may depend on more than the payload.
func (f Format) hasRoles() bool { return !f.isRaw() && !f.usesRegistry() }

const timeLayout = "2006-01-02T15:04:05.000000Z"

// A member is one field of a JSON object value.
type member struct {
	name   string
	prefix string // separator and quoted name that precede the value
	column int    // a column index or one of the constants below
	typ    connectType
	schema string // in a value with schemas
}

// Sources of a member other than a column.
const (
	memberTime    = -1 - iota // when the event occurred
	memberKey                 // the key as text
	memberType                // the CloudEvents type
	memberPayload             // the payload, encoded according to its kind
)

// setMembers sets p.members and their prefixes. A duplicate name is a problem.
func (p *plan) setMembers(list []member, bad *problems) {
	seen := map[string]bool{}
	for i := range list {
		m := &list[i]
		if seen[m.name] {
			bad.add(fmt.Sprintf("the value of table %s would have two members %q", p.name, m.name),
				fmt.Sprintf("Give the column a different alias in %s.", p.rules.variable("COLUMN_PLACEMENT")))
		}
		seen[m.name] = true
		m.prefix = quoted(m.name) + ":"
		if i > 0 {
			m.prefix = "," + m.prefix
		}
	}
	p.members = list
}

// bindFormat prepares the value encoding. envelope lists the columns placed in the value.
func (r *rules) bindFormat(p *plan, envelope []member, bad *problems) {
	p.format = r.cfg.PayloadFormat
	switch p.format {
	case FormatEnvelope:
		list := []member{{name: "id", column: p.id}}
		for _, m := range []member{{name: "aggregateType", column: p.aggregateType}, {name: "aggregateId", column: p.aggregateColumn()}, {name: "type", column: p.eventType}} {
			if m.column != noColumn {
				list = append(list, m)
			}
		}
		list = append(list, member{name: "occurredAt", column: memberTime}, member{name: "payload", column: memberPayload})
		p.setMembers(append(list, envelope...), bad)
	case FormatCloudEventsJSON:
		p.setMembers(append([]member{{name: "id", column: p.id}, {name: "type", column: memberType}, {name: "time", column: memberTime}}, envelope...), bad)
		for i := range p.members {
			p.members[i].prefix = "," + strings.TrimPrefix(p.members[i].prefix, ",")
		}
		p.valuePrefix = `{"specversion":"1.0","source":` + quoted(r.ceSource(p))
		for _, m := range envelope {
			switch m.name {
			case "specversion", "source", "subject", "datacontenttype", "partitionkey", "data", "dataschema":
				bad.add(fmt.Sprintf("%q is a reserved CloudEvents attribute", m.name),
					fmt.Sprintf("Give the column a different alias in %s.", r.variable("COLUMN_PLACEMENT")))
			}
		}
	case FormatConnectJSON, FormatConnectJSONSchema:
		r.bindConnect(p, envelope, bad)
	}
}

// bindConnect prepares the value that Debezium passes to JsonConverter: the payload
// alone, or a struct of the payload and the envelope columns.
func (r *rules) bindConnect(p *plan, envelope []member, bad *problems) {
	schemas := p.format == FormatConnectJSONSchema
	payload := member{name: "payload", column: p.payload, typ: r.connectType(p, p.payload, schemas, bad)}
	for i := range envelope {
		envelope[i].typ = r.connectType(p, envelope[i].column, schemas, bad)
	}
	if len(envelope) == 0 {
		if schemas {
			payload.schema = payload.typ.schema(!p.table.Columns[p.payload].NotNull, "")
			p.valuePrefix = `{"schema":` + payload.schema + `,"payload":`
		}
		p.members = []member{payload}
		return
	}
	p.setMembers(append([]member{payload}, envelope...), bad)
	p.braces = true
	if !schemas {
		return
	}
	fields := make([]string, len(p.members))
	for i, m := range p.members {
		fields[i] = m.typ.schema(!p.table.Columns[m.column].NotNull, m.name)
		p.members[i].schema = fields[i]
	}
	prefix := strings.Join([]string{r.topicPrefix(), p.table.Schema, p.table.Name, ""}, ".")
	p.valuePrefix = `{"schema":{"type":"struct","fields":[` + strings.Join(fields, ",") + `],"optional":false,"name":` + strings.TrimSuffix(quoted(prefix), `"`)
	p.namedSchema = true
}

// connectType returns the column's Connect type, and records a problem if the format cannot encode it.
func (r *rules) connectType(p *plan, column int, schemas bool, bad *problems) connectType {
	if column < 0 {
		return connectType{typ: "string", encoding: asText, escapePairs: true}
	}
	c := &p.table.Columns[column]
	if p.derivedAt(column) != nil && c.Kind == source.JSON && !schemas { // the json decoder
		return connectType{typ: "string", encoding: asJSON}
	}
	t, ok := connectTypeOf(c, r.cfg.mysql())
	if !ok && (schemas || t.typ == "") {
		bad.add(fmt.Sprintf("column %q of table %s is %s, which has no supported Kafka Connect schema", c.Name, p.name, c.Type),
			fmt.Sprintf("Set %s, %s or %s to a format without schemas, or use another column.", r.variable("PAYLOAD_FORMAT"), r.variable("KEY_FORMAT"), r.variable("HEADER_FORMAT")))
	}
	return t
}

// An event holds the parts of a row that the encoders need.
type event struct {
	row     *source.Row
	payload []byte
	key     []byte // as text; nil: none
	byID    bool   // the event ID replaces a NULL key
	at      time.Time
}

// appendValue appends the record value. bad is the column that could not be encoded, or -1.
func (r *Router) appendValue(b []byte, e *event) (out []byte, bad int) {
	p := r.plan
	if p.format == FormatConnectJSON || p.format == FormatConnectJSONSchema {
		return r.appendConnectValue(b, e)
	}
	b = append(b, p.valuePrefix...)
	if p.format == FormatEnvelope {
		b = append(b, '{')
	}
	for i := range p.members {
		m := &p.members[i]
		b = r.appendMember(append(b, m.prefix...), e, m.column)
	}
	if p.format == FormatCloudEventsJSON {
		b = r.appendCloudEventData(b, e)
	}
	return append(b, '}'), -1
}

// appendConnectPrefix appends p.valuePrefix, with the inferred schema if the payload is expanded.
// expanded is the payload as JSON, or nil if it is encoded as its column's type.
func (p *plan) appendConnectPrefix(b, payload []byte) (out, expanded []byte) {
	if !p.expands(payload) {
		return append(b, p.valuePrefix...), nil
	}
	if p.format == FormatConnectJSON {
		return b, payload
	}
	x := expand(payload, p.columnName(p.payload))
	if x == nil {
		return append(b, p.valuePrefix...), nil
	}
	before, after, _ := strings.Cut(p.valuePrefix, p.members[0].schema)
	b = append(append(b, before...), x.schema...)
	if p.braces {
		b = append(b, `,"field":"payload"`...)
	}
	return append(append(b, '}'), after...), x.value
}

// appendConnectValue appends a JsonConverter value.
func (r *Router) appendConnectValue(b []byte, e *event) (out []byte, bad int) {
	p := r.plan
	b, expanded := p.appendConnectPrefix(b, e.payload)
	if p.namedSchema {
		if c := p.schemaNameColumn(); c >= 0 {
			from := len(b)
			b = appendString(b, e.row.Values[c].Data, true)
			b = append(b[:from], b[from+1:len(b)-1]...) // drop the quotes: this is the middle of the name
		}
		b = append(b, `.Value"`...)
		if v := p.versionOf(e.row); len(v) > 0 {
			b = append(append(b, `,"version":`...), v...)
		}
		b = append(b, `},"payload":`...)
	}
	if p.braces {
		b = append(b, '{')
	}
	for i := range p.members {
		m := &p.members[i]
		b = append(b, m.prefix...)
		if i == 0 && expanded != nil {
			b = append(b, expanded...)
			continue
		}
		var ok bool
		b, ok = m.typ.appendJSON(b, &e.row.Values[m.column])
		if !ok {
			return b, m.column
		}
	}
	if p.braces {
		b = append(b, '}')
	}
	if p.format == FormatConnectJSONSchema {
		b = append(b, '}')
	}
	return b, -1
}

// appendMember appends one member of an envelope or a structured CloudEvent.
func (r *Router) appendMember(b []byte, e *event, column int) []byte {
	p := r.plan
	switch column {
	case memberTime:
		return e.at.UTC().AppendFormat(b, `"`+timeLayout+`"`)
	case memberKey:
		if e.key == nil {
			return append(b, "null"...)
		}
		return appendString(b, e.key, false)
	case memberType:
		return appendString(b, p.ceType(e.row), false)
	case memberPayload:
		switch {
		case p.isJSON(e.payload):
			return append(b, e.payload...)
		case p.table.Columns[p.payload].Kind == source.Bytes:
			return append(appendBase64(b, e.payload), `,"payloadEncoding":"base64"`...)
		}
		return appendString(b, e.payload, false)
	}
	v := &e.row.Values[column]
	kind := p.table.Columns[column].Kind
	switch {
	case v.State != source.Present:
		return append(b, "null"...)
	case kind == source.Bytes:
		return appendBase64(b, v.Data)
	case p.isRole(column):
	case p.format == FormatCloudEventsJSON && kind != source.Boolean && !isAttributeLiteral(v.Data):
	case kind == source.JSON, kind == source.Number && validJSON(v.Data):
		return append(b, v.Data...)
	case kind == source.Boolean:
		b, _ = connectType{encoding: asBool}.appendPlain(b, v.Data)
		return b
	}
	return appendString(b, v.Data, false)
}

// isJSON reports whether the payload is a JSON column or text that ExpandJSON applies to.
func (p *plan) isJSON(payload []byte) bool {
	switch p.table.Columns[p.payload].Kind {
	case source.JSON:
		return true
	case source.Text:
		return p.expands(payload)
	}
	return false
}

// expands reports whether the payload is a JSON object or array, and either ExpandJSON
// is set or the payload is a JSON member. Like Debezium, it does not expand scalars.
func (p *plan) expands(payload []byte) bool {
	if !p.textPayload {
		return false
	}
	enabled := p.rules.cfg.ExpandJSON || (p.isMember(p.payload) && p.format != FormatConnectJSONSchema)
	if !enabled {
		return false
	}
	trimmed := bytes.TrimLeft(payload, " \t\r\n")
	return len(trimmed) > 0 && (trimmed[0] == '{' || trimmed[0] == '[') && validJSON(payload)
}

// isRole reports whether column holds an ID or a type, which are always encoded as strings.
func (p *plan) isRole(column int) bool {
	return column == p.id || column == p.aggregateID || column == p.aggregateType || column == p.eventType
}
