package transform

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// Header is one entry of the header list.
type Header struct {
	// Name selects the header: id, eventType, aggregateType, position (the row's log position), source (the connector
	// and table), traceparent (the trace context stored in the row) or debezium-context (the three headers that
	// Debezium adds to every record).
	Name  string
	Alias string // the header's key in the record; if it is empty, Name is used
}

func (h Header) outputName() string { return cmp.Or(h.Alias, h.Name) }

const sourceHeader = "source"

func defaultHeaders() []Header {
	return []Header{{Name: "id"}, {Name: "eventType"}, {Name: "aggregateType"}}
}

// isDefaultHeaders reports whether list is empty or equal to the default list.
func isDefaultHeaders(list []Header) bool {
	return len(list) == 0 || slices.EqualFunc(list, defaultHeaders(), func(a, b Header) bool {
		return a.Name == b.Name && a.outputName() == b.outputName()
	})
}

func checkHeaders(list []Header) error {
	if len(list) == 1 && list[0].Name == None {
		return nil
	}
	seen := map[string]bool{}
	for _, h := range list {
		switch h.Name {
		case "id", "eventType", "aggregateType", "position", sourceHeader:
		case "debezium-context", "traceparent":
			if h.outputName() != h.Name {
				return fmt.Errorf("header %q expands to several headers and cannot be renamed", h.Name)
			}
		default:
			return fmt.Errorf("unknown header %q", h.Name)
		}
		if seen[h.outputName()] {
			return fmt.Errorf("duplicate header %q", h.outputName())
		}
		seen[h.outputName()] = true
	}
	return nil
}

// boundHeader is a header bound to a table.
type boundHeader struct {
	name     string
	column   int         // a column index or one of the constants below
	constant []byte      // the encoded value, for headerConstant
	typ      connectType // the value's Kafka Connect type; not set if the header format is raw
	prefix   string      // the schema that precedes the value in connect-json-schema
}

// Sources of a header other than a column.
const (
	headerConstant = -1 - iota
	headerPosition // the row's log position
	headerTrace    // the entries of the trace context
)

// bindHeaders binds the header list to the plan's table. A header whose column is missing is omitted from the default
// list, and is a problem in any other.
func (p *plan) bindHeaders(errs *problems) {
	list := p.rules.headers
	if list == nil {
		list = defaultHeaders()
	}
	for _, h := range list {
		switch h.Name {
		case "id":
			p.addRoleHeader(h, p.id, p.rules.idRole(), errs)
		case "eventType":
			p.addRoleHeader(h, p.eventType, p.rules.eventTypeRole(), errs)
		case "aggregateType":
			p.addRoleHeader(h, p.aggregateType, p.rules.aggregateTypeRole(), errs)
		case "traceparent":
			if column := p.find(p.rules.traceRole(), errs); column >= 0 { // otherwise find has recorded the problem
				p.trace = column
				p.headers = append(p.headers, boundHeader{name: h.Name, column: headerTrace})
			}
		case "position":
			p.addHeader(boundHeader{name: h.outputName(), column: headerPosition}, "HEADERS", errs)
		case sourceHeader:
			p.addConstantHeader(h.outputName(), p.sourceAttribute(), errs)
		case "debezium-context":
			p.addDebeziumContext(errs)
		}
	}
}

// bindConstantHeaders adds those of Config.ConstantHeaders.
func (p *plan) bindConstantHeaders(errs *problems) {
	for _, h := range p.rules.cfg.ConstantHeaders {
		p.addHeader(boundHeader{name: h.Name, column: headerConstant, constant: h.Value}, "COLUMN_PLACEMENT", errs)
	}
}

// bindAddedSource adds the header of Config.AddSource. All other headers must be bound.
func (p *plan) bindAddedSource(errs *problems) {
	if p.rules.cfg.AddSource && !slices.ContainsFunc(p.headers, func(h boundHeader) bool { return h.name == sourceHeader }) {
		p.addConstantHeader(sourceHeader, p.sourceAttribute(), errs)
		p.lastYields = true
	}
}

// addRoleHeader adds a header whose value is the column of a role. column is noColumn if the table has none.
func (p *plan) addRoleHeader(h Header, column int, role columnRole, errs *problems) {
	if column >= 0 {
		p.addHeader(boundHeader{name: h.outputName(), column: column}, "HEADERS", errs)
		return
	}
	if p.rules.headers == nil { // the default list
		return
	}
	found := fmt.Sprintf("table %s has no column for the header %s (%s)",
		p.name, h.Name, strings.Join(role.conventional, ", "))
	fix := fault.Do("Set %s to one of the table's columns, or remove %s from %s.", role.variable, h.Name, p.variable("HEADERS"))
	errs.add(found, p.columnsDetail(), fix)
}

// addDebeziumContext adds the three headers that Debezium adds to every record.
func (p *plan) addDebeziumContext(errs *problems) {
	connector := p.rules.cfg.Connector
	if connector == "postgres" {
		connector = "postgresql"
	}
	const prefix = "__debezium.context."
	p.addConstantHeader(prefix+"connectorLogicalName", p.rules.topicPrefix(), errs)
	p.addConstantHeader(prefix+"taskId", "0", errs)
	p.addConstantHeader(prefix+"connectorName", connector, errs)
}

func (p *plan) addConstantHeader(name, value string, errs *problems) {
	p.addHeader(boundHeader{name: name, column: headerConstant, constant: []byte(value)}, "HEADERS", errs)
}

// addHeader adds one header and prepares its encoding. A second header with the same name and column is ignored. Any
// other name collision is a problem, whose fix tells the operator to change the setting that variable names.
func (p *plan) addHeader(h boundHeader, variable string, errs *problems) {
	for _, other := range p.headers {
		if other.name != h.name {
			continue
		}
		if h.column < 0 || other.column != h.column {
			errs.add(fmt.Sprintf("table %s would have two headers %q", p.name, h.name),
				fault.Do("Give one of them a different name or alias in %s.", p.variable(variable)))
		}
		return
	}

	if format := p.rules.cfg.HeaderFormat; !format.isRaw() {
		withSchema := format == FormatConnectJSONSchema
		h.typ = p.connectType(h.column, withSchema, errs)
		if withSchema {
			optional := h.column >= 0 && !p.table.Columns[h.column].NotNull
			h.prefix = `{"schema":` + h.typ.schema(optional, "") + `,"payload":`
		}
		if h.column == headerConstant && format != FormatConnect { // encode it as JSON once, not for each row
			h.constant = appendString([]byte(h.prefix), h.constant, escapeSurrogates)
			if withSchema {
				h.constant = append(h.constant, '}')
			}
		}
	}
	p.headers = append(p.headers, h)
}

// fillHeaders collects a row's headers in r.headers.
func (r *Router) fillHeaders(e *event) error {
	p := r.plan
	listed := p.headers
	if p.lastYields {
		listed = listed[:len(listed)-1]
	}
	for i := range listed {
		h := &listed[i]
		switch h.column {
		case headerConstant:
			r.headers = append(r.headers, sink.Header{Name: h.name, Value: h.constant})
		case headerTrace:
			r.addTraceHeaders(e.row)
		default:
			value, ok := r.headerValue(h, e.row)
			if !ok {
				return p.rejectValue(e.row, h.column, "HEADER_FORMAT")
			}
			r.headers = append(r.headers, sink.Header{Name: h.name, Value: value})
		}
	}
	if p.format == FormatCloudEvents || p.format == FormatCloudEventsJSON {
		r.addCloudEventHeaders(e)
	}
	if p.headersColumn >= 0 {
		if err := r.addJSONHeaders(e.row); err != nil {
			return err
		}
	}
	// The application's own header of that name wins, because its consumers rely on it.
	if p.lastYields && !slices.ContainsFunc(r.headers, func(h sink.Header) bool { return h.Name == sourceHeader }) {
		r.headers = append(r.headers, sink.Header{Name: sourceHeader, Value: p.headers[len(listed)].constant})
	}
	return nil
}

// headerValue encodes one header. It returns false if the format cannot represent the value. The text 7 becomes
//
//	raw, connect          7
//	connect-json          "7"
//	connect-json-schema   {"schema":{"type":"string","optional":false},"payload":"7"}
func (r *Router) headerValue(h *boundHeader, row *source.Row) ([]byte, bool) {
	var value source.Value
	if h.column == headerPosition {
		value = source.Value{State: source.Present, Data: r.positionOf(row)}
	} else {
		value = row.Values[h.column]
	}

	format := r.plan.rules.cfg.HeaderFormat
	if format.isRaw() {
		return bytesOf(&value), true
	}

	var ok bool
	from := len(r.arena.buf)
	if format == FormatConnect {
		if value.State != source.Present || h.typ.isPlainAsStored() {
			return bytesOf(&value), true
		}
		r.arena.buf, ok = h.typ.appendPlain(r.arena.buf, value.Data)
		return r.arena.since(from), ok
	}

	r.arena.buf = append(r.arena.buf, h.prefix...)
	r.arena.buf, ok = h.typ.appendJSON(r.arena.buf, &value)
	if h.prefix != "" { // close the object that the prefix has opened
		r.arena.buf = append(r.arena.buf, '}')
	}
	return r.arena.since(from), ok
}

// positionOf returns the value of the position header: the transaction's ID, # and the row's index in it.
func (r *Router) positionOf(row *source.Row) []byte {
	from := len(r.arena.buf)
	r.arena.buf = append(r.arena.buf, row.Tx.ID...)
	r.arena.buf = append(r.arena.buf, '#')
	r.arena.buf = strconv.AppendUint(r.arena.buf, uint64(row.Index), 10)
	return r.arena.since(from)
}

// addJSONHeaders appends the members of the headers column: {"tenant":"acme","try":2} gives tenant=acme and try=2.
// Strings are unquoted, null becomes a null header, and other values are copied verbatim. A member cannot override a
// configured header, and the last of several duplicate members wins.
//
// The column may also hold a list, such as [{"key":"tenant","value":"acme"}]. As in Kafka, a key may then be repeated.
func (r *Router) addJSONHeaders(row *source.Row) error {
	p := r.plan
	v := &row.Values[p.headersColumn]
	text := bytes.TrimSpace(v.Data)
	if v.State != source.Present || len(text) == 0 || string(text) == "null" {
		return nil
	}
	isList := text[0] == '['

	configured := len(r.headers) // the headers before this index are not from the column
	add := func(name, value []byte) {
		// Comparing with string(name) does not allocate.
		at := slices.IndexFunc(r.headers, func(h sink.Header) bool { return h.Name == string(name) })
		if at >= 0 && at < configured { // a configured header has this name
			return
		}
		switch value[0] {
		case '"':
			value = unquote(value)
		case 'n': // null
			value = nil
		}
		if at >= 0 && !isList { // an earlier member has this name
			r.headers[at].Value = value
			return
		}
		r.headers = append(r.headers, sink.Header{Name: r.intern(name), Value: value})
	}
	var reason string
	if isList {
		reason = eachPair(text, add)
	} else {
		reason = eachMember(v.Data, add)
	}
	if reason != "" {
		detail := fmt.Sprintf("headers column %q holds %s", p.columnName(p.headersColumn), reason)
		return p.reject(row, ReasonBadHeaders, detail, fault.Do("To publish events without these headers, set %s=none.", p.variable("COLUMN_HEADERS")))
	}
	return nil
}

// eachMember calls visit with the unescaped name and raw value of every member of a JSON object. It returns "" on
// success. Otherwise reason says what text holds instead, such as "invalid JSON".
func eachMember(text []byte, visit func(name, value []byte)) (reason string) {
	s := jsonScanner{text: text}
	reason = visitMembers(&s, visit)
	if !s.done() {
		return "invalid JSON"
	}
	return reason
}

// visitMembers is eachMember for the next value of s. It leaves syntax errors to the caller.
func visitMembers(s *jsonScanner, visit func(name, value []byte)) (reason string) {
	if s.next() != '{' {
		s.value()
		return "JSON that is not an object"
	}
	s.children(func(name []byte) {
		if value := s.value(); !s.invalid {
			visit(unquote(name), value)
		}
	})
	return ""
}

// eachPair is eachMember for a list of objects that have a key and a value. An element with another member is refused,
// because that member may say how the value is encoded. list begins with its bracket.
func eachPair(list []byte, visit func(name, value []byte)) (reason string) {
	s := jsonScanner{text: list}
	s.children(func([]byte) {
		var key, value []byte
		members := 0
		visitMembers(&s, func(name, member []byte) {
			members++
			switch string(name) {
			case "key":
				key = member
			case "value":
				value = member
			}
		})
		if members != 2 || value == nil || !bytes.HasPrefix(key, []byte(`"`)) {
			reason = `a list with an element that is not {"key": "NAME", "value": VALUE}`
			return
		}
		visit(unquote(key), value)
	})
	if !s.done() {
		return "invalid JSON"
	}
	return reason
}

// addTraceHeaders appends the trace context headers. The column holds either a traceparent value or, like Debezium's
// tracingspancontext, java.util.Properties entries, each of which becomes a header:
//
//	traceparent=00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01
//	tracestate=vendor\=1
func (r *Router) addTraceHeaders(row *source.Row) {
	v := &row.Values[r.plan.trace]
	if v.State != source.Present || len(v.Data) == 0 {
		return
	}
	if !slices.Contains(v.Data, '=') {
		r.headers = append(r.headers, sink.Header{Name: "traceparent", Value: v.Data})
		return
	}
	eachProperty(v.Data, func(name, value []byte) {
		r.headers = append(r.headers, sink.Header{Name: r.intern(name), Value: value})
	})
}

// eachProperty calls visit for every entry of a java.util.Properties text.
func eachProperty(text []byte, visit func(name, value []byte)) {
	for len(text) > 0 {
		var line []byte
		line, text = cutLine(text)
		if len(line) == 0 || line[0] == '#' || line[0] == '!' { // blank, or a comment
			continue
		}
		name, value := splitProperty(line)
		visit(unescapeProperty(name), unescapeProperty(value))
	}
}

func cutLine(text []byte) (line, rest []byte) {
	for i, c := range text {
		if c == '\n' || c == '\r' {
			return text[:i], text[i+1:]
		}
	}
	return text, nil
}

// splitProperty splits a line at the first = or : that is not escaped. Without one, value is nil.
func splitProperty(line []byte) (name, value []byte) {
	for i := 0; i < len(line); i++ {
		switch line[i] {
		case '\\':
			i++ // skip the escaped character
		case '=', ':':
			return line[:i], line[i+1:]
		}
	}
	return line, nil
}

// unescapeProperty removes the backslash before each escaped character. It allocates only if there is one.
func unescapeProperty(text []byte) []byte {
	if bytes.IndexByte(text, '\\') < 0 {
		return text
	}
	plain := make([]byte, 0, len(text))
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' && i+1 < len(text) {
			i++
		}
		plain = append(plain, text[i])
	}
	return plain
}
