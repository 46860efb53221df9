package transform

import (
	"bytes"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// appendValue appends the record value in a format that builds JSON, from the parts that bindFormat has prepared.
// badColumn is the column that could not be encoded, or -1.
func (r *Router) appendValue(b []byte, e *event) (out []byte, badColumn int) {
	p := r.plan
	if p.format == FormatConnectJSON || p.format == FormatConnectJSONSchema {
		return r.appendConnectValue(b, e)
	}

	b = append(b, p.valuePrefix...)
	if p.format == FormatEnvelope { // a CloudEvent's brace is part of its prefix
		b = append(b, '{')
	}
	for i := range p.members {
		m := &p.members[i]
		b = append(b, m.prefix...)
		b = r.appendMember(b, e, m.column)
	}
	if p.format == FormatCloudEventsJSON {
		b = r.appendCloudEventData(b, e)
	}
	return append(b, '}'), -1
}

// appendConnectPrefix appends p.valuePrefix. If the payload is to be expanded, that is, written as JSON instead of as a
// string, it puts the payload's inferred schema into the prefix, and returns the JSON to write as expanded. Otherwise
// expanded is nil, and the payload is encoded like any other column.
func (r *Router) appendConnectPrefix(b, payload []byte) (out, expanded []byte) {
	p := r.plan
	if p.format == FormatConnectJSON { // it has no schema, and so no prefix
		if p.expands(payload) {
			return b, payload
		}
		return b, nil
	}
	inferred := &r.expansion
	if !p.mayExpand() || !inferred.expand(payload, p.columnName(p.payload)) {
		return append(b, p.valuePrefix...), nil
	}
	p.inferredBytes = min(len(inferred.schema), maxChunk)

	// Replace the schema of the payload's column, which is the first member, with the inferred one.
	before, after, _ := strings.Cut(p.valuePrefix, p.members[0].schema)
	b = append(b, before...)
	b = append(b, inferred.schema...)
	if p.braces { // the payload is one member of an object, rather than the whole value
		b = append(b, `,"field":"payload"`...)
	}
	b = append(b, '}')
	return append(b, after...), inferred.value
}

// appendConnectValue appends a JsonConverter value.
func (r *Router) appendConnectValue(b []byte, e *event) (out []byte, badColumn int) {
	p := r.plan
	b, expanded := r.appendConnectPrefix(b, e.payload)
	defer r.expansion.release()
	if p.namedSchema {
		b = p.appendSchemaNameEnd(b, e.row)
	}

	if p.braces {
		b = append(b, '{')
	}
	for i := range p.members {
		m := &p.members[i]
		b = append(b, m.prefix...)
		if i == 0 && expanded != nil { // the first member is the payload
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
		b = append(b, '}') // closes {"schema":…,"payload":…
	}
	return b, -1
}

// appendSchemaNameEnd completes a prefix that ends inside the schema's name. To …"name":"shop.public.outbox. it appends
//
//	order.Value","version":2},"payload":
func (p *plan) appendSchemaNameEnd(b []byte, row *source.Row) []byte {
	if column := p.schemaNameColumn(); column >= 0 {
		b = appendEscaped(b, row.Values[column].Data)
	}
	b = append(b, `.Value"`...)
	if version := p.versionOf(row); len(version) > 0 {
		b = append(b, `,"version":`...)
		b = append(b, version...)
	}
	return append(b, `},"payload":`...)
}

// schemaNameColumn returns the column whose value is part of the value schema's name.
func (p *plan) schemaNameColumn() int {
	if p.routeBy >= 0 {
		return p.routeBy
	}
	return p.aggregateType
}

// versionOf returns the version of the value schema, or nil.
func (p *plan) versionOf(row *source.Row) []byte {
	if p.version < 0 {
		return nil
	}
	return bytesOf(&row.Values[p.version])
}

// appendMember appends the value of one member of an envelope or a structured CloudEvent. column is the index of a
// column, or a constant such as memberTime for a member that is computed.
func (r *Router) appendMember(b []byte, e *event, column int) []byte {
	p := r.plan
	switch column {
	case memberTime:
		return e.at.UTC().AppendFormat(b, `"`+timeLayout+`"`)
	case memberKey:
		if e.key == nil {
			return append(b, "null"...)
		}
		return appendString(b, e.key, keepUTF8)
	case memberType:
		return appendString(b, p.ceType(e.row), keepUTF8)
	case memberPayload:
		switch {
		case p.isJSON(e.payload):
			return append(b, e.payload...)
		case p.table.Columns[p.payload].Kind == source.Bytes:
			return append(appendBase64(b, e.payload), `,"payloadEncoding":"base64"`...)
		}
		return appendString(b, e.payload, keepUTF8)
	}
	return p.appendColumn(b, column, &e.row.Values[column])
}

// appendColumn appends a column's value as the JSON type that suits the column.
func (p *plan) appendColumn(b []byte, column int, v *source.Value) []byte {
	kind := p.table.Columns[column].Kind
	switch {
	case v.State != source.Present:
		return append(b, "null"...)
	case kind == source.Bytes:
		return appendBase64(b, v.Data)
	case p.isIDOrType(column):
		return appendString(b, v.Data, keepUTF8)
	case kind == source.Boolean:
		return strconv.AppendBool(b, isTrue(v.Data))
	case p.format == FormatCloudEventsJSON && !isAttributeLiteral(v.Data):
		return appendString(b, v.Data, keepUTF8)
	case kind == source.JSON:
		return append(b, v.Data...)
	case kind == source.Number && validJSON(v.Data): // NaN, for example, is not
		return append(b, v.Data...)
	}
	return appendString(b, v.Data, keepUTF8)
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

// mayExpand reports whether a payload that is a JSON object or array is to be written as JSON instead of as a string.
// The setting ExpandJSON asks for that. A payload that was selected from a JSON column is expanded even without the
// setting, unless the format needs a schema for it.
func (p *plan) mayExpand() bool {
	return p.textPayload && (p.rules.cfg.ExpandJSON || (p.isMember(p.payload) && p.format != FormatConnectJSONSchema))
}

// expands reports whether the payload is to be written as JSON. As in Debezium, scalars are never expanded.
func (p *plan) expands(payload []byte) bool {
	if !p.mayExpand() {
		return false
	}
	trimmed := bytes.TrimLeft(payload, " \t\r\n")
	if len(trimmed) == 0 {
		return false
	}
	return (trimmed[0] == '{' || trimmed[0] == '[') && validJSON(payload)
}

// isIDOrType reports whether column holds an ID or a type, which are always encoded as strings.
func (p *plan) isIDOrType(column int) bool {
	switch column {
	case p.id, p.aggregateID, p.aggregateType, p.eventType:
		return true
	}
	return false
}
