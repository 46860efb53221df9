package transform

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// None as Columns.AggregateID keys every event by its ID, without a warning.
const None = "none"

// Columns maps each role to a column name, which is case-sensitive. An empty name
// selects the conventional column, matched case-insensitively.
type Columns struct {
	ID string // id or event_id; required
	// AggregateID defaults to aggregate_id or aggregateid; without such a column the
	// event ID is the key. It may also be "payload:" followed by a JSONPath of member
	// names, such as $.order.id.
	AggregateID   string
	AggregateType string // aggregate_type or aggregatetype; optional
	EventType     string // event_type or type; optional
	Payload       string // payload; required
	Timestamp     string // record timestamp; "": the commit time
	Headers       string // a JSON object whose members become headers; "": none
	Trace         string // traceparent or tracingspancontext; used only for the traceparent header
	SchemaVersion string // integer version of the value schema; "": none
}

// Mapping describes how a table's rows are converted: the column for each role
// ("" if there is none), the topic template and the headers.
type Mapping struct {
	Table         string
	ID            string
	AggregateID   string // "": the event id is the key; or payload:PATH
	AggregateType string
	EventType     string
	Payload       string
	Timestamp     string `json:",omitempty"` // "": the commit time
	Topic         string
	Headers       []string // header keys as sent
	Warning       string   // for the operator; may be empty
}

// A role is a purpose that a column serves, such as the event ID.
type role struct {
	label        string // in messages
	variable     string
	configured   string   // configured column name, or ""
	conventional []string // conventional column names
	required     bool
}

func (r *rules) id() role {
	return role{"event id", r.variable("COLUMN_ID"), r.cfg.Columns.ID, []string{"id", "event_id"}, true}
}

func (r *rules) aggregateID() role {
	return role{"aggregate id", r.variable("COLUMN_AGGREGATE_ID"), r.cfg.Columns.AggregateID, []string{"aggregate_id", "aggregateid"}, false}
}

func (r *rules) aggregateType() role {
	return role{"aggregate type", r.variable("COLUMN_AGGREGATE_TYPE"), r.cfg.Columns.AggregateType, []string{"aggregate_type", "aggregatetype"}, false}
}

func (r *rules) eventType() role {
	return role{"event type", r.variable("COLUMN_EVENT_TYPE"), r.cfg.Columns.EventType, []string{"event_type", "type"}, false}
}

func (r *rules) payload() role {
	return role{"payload", r.variable("COLUMN_PAYLOAD"), r.cfg.Columns.Payload, []string{"payload"}, true}
}

func (r *rules) trace() role {
	return role{"trace", r.variable("COLUMN_TRACE"), r.cfg.Columns.Trace, []string{"traceparent", "tracingspancontext"}, true}
}

// optionalRole returns a role that has no conventional column and is unused unless configured.
func (r *rules) optionalRole(what, variable, setting string) role {
	return role{label: what, variable: r.variable(variable), configured: setting}
}

// noColumn is the column index of a role that has no column.
const noColumn = -100

// A plan is a Config bound to one version of a table. Columns are indexes, or none.
type plan struct {
	rules         *rules
	table         *source.Table
	name          string // schema.table
	label         string // name, or the table's alias
	tableName     []byte
	id            int
	key           int       // the ID column if there is no aggregate ID
	keyPath       *jsonPath // selects the key within the key column; nil: the whole value
	aggregateID   int
	aggregateType int
	eventType     int
	payload       int
	timestamp     int
	zone          *time.Location // for timestamp values without a zone
	version       int            // schema version column
	textPayload   bool           // the payload is text, so it can be blank
	used          []int          // columns that must not be absent from a row

	topic         []boundPart
	constantTopic string // the topic, if it depends on no column
	template      string
	routeBy       int // the column that is rewritten into the topic; none: use the template

	headers       []boundHeader
	headerCap     int // headers to preallocate per row; grows to the most seen
	headersColumn int // the column whose JSON members become headers
	trace         int
	partition     int
	ceSource      []byte

	format      Format
	valuePrefix string // constant prefix of every value
	members     []member
	braces      bool // wrap the members in an object
	namedSchema bool // the schema name includes the aggregate type

	needsArena  bool           // messages need arena space, not just the row's bytes
	keyTypes    [2]connectType // of the key, and of the event ID when it replaces a NULL key
	keyPrefixes [2]string
	warning     string
}

// compile binds the rules to table.
func (r *rules) compile(table *source.Table) (*plan, *fault.Error) {
	var bad problems
	c := &r.cfg.Columns
	p := &plan{rules: r, table: table, name: table.String(), label: r.cfg.Alias, tableName: []byte(table.Name), aggregateID: noColumn, routeBy: noColumn, trace: noColumn, partition: noColumn}
	if p.label == "" {
		p.label = p.name
	}
	p.id = findColumn(table, r.id(), &bad)
	p.aggregateType = findColumn(table, r.aggregateType(), &bad)
	p.eventType = findColumn(table, r.eventType(), &bad)
	p.payload = findColumn(table, r.payload(), &bad)
	p.timestamp = findColumn(table, r.optionalRole("timestamp", "COLUMN_TIMESTAMP", c.Timestamp), &bad)
	p.headersColumn = findColumn(table, r.optionalRole("headers", "COLUMN_HEADERS", c.Headers), &bad)
	p.version = findColumn(table, r.optionalRole("schema version", "COLUMN_SCHEMA_VERSION", c.SchemaVersion), &bad)
	switch {
	case r.keyPath != nil:
		p.keyPath = r.keyPath
		r.checkKeyPathColumn(p, &bad)
	case c.AggregateID != None:
		p.aggregateID = findColumn(table, r.aggregateID(), &bad)
	}
	r.checkColumnTypes(p, &bad)
	if len(bad) == 0 { // otherwise a missing column would be reported twice
		p.textPayload = table.Columns[p.payload].Kind != source.Bytes
		p.ceSource = []byte(r.ceSource(p))
		p.bindKey(&bad)
		r.bindZone(p)
		r.bindTopic(p, &bad)
		r.bindHeaders(p, &bad)
		r.bindFormat(p, r.bindPlacement(p, &bad), &bad)
	}
	if err := bad.fault(fault.CodeTableUnusable); err != nil {
		return nil, err
	}
	p.collectUsedColumns()
	p.headerCap = len(p.headers)
	if p.format == FormatCloudEvents {
		p.headerCap += 8
	} else if p.format == FormatCloudEventsJSON {
		p.headerCap++
	}
	p.needsArena = len(p.members) > 0 || p.format == FormatCloudEvents || !r.cfg.KeyFormat.isRaw() || !r.cfg.HeaderFormat.isRaw() ||
		slices.ContainsFunc(p.headers, func(h boundHeader) bool { return h.column == headerPosition })
	return p, nil
}

// checkColumnTypes validates the types of the timestamp, headers, schema version and payload columns.
func (r *rules) checkColumnTypes(p *plan, bad *problems) {
	check := func(column int, what, variable, want string, kinds ...source.Kind) {
		if column < 0 {
			return
		}
		if c := &p.table.Columns[column]; !slices.Contains(kinds, c.Kind) {
			bad.add(fmt.Sprintf("%s column %q of table %s has unsupported type %s", what, c.Name, p.name, c.Type), fmt.Sprintf("Set %s to a column of %s.", r.variable(variable), want))
		}
	}
	check(p.timestamp, "timestamp", "COLUMN_TIMESTAMP", "dates, times or numbers", source.Time, source.Number, source.Text)
	check(p.headersColumn, "headers", "COLUMN_HEADERS", "JSON or text", source.JSON, source.Text)
	check(p.version, "schema version", "COLUMN_SCHEMA_VERSION", "integers", source.Number)
	if p.payload >= 0 && p.table.Columns[p.payload].Type == "oid" {
		quote := func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
		name := p.table.Columns[p.payload].Name
		bad.add(fmt.Sprintf("payload column %q of table %s has type oid: it refers to a large object, whose content logical replication does not send", name, p.name),
			fmt.Sprintf("Have the application store the payload in the row (Hibernate: remove @Lob and map it as byte[]), and convert the column, which locks the table: ALTER TABLE %s.%s ALTER %s TYPE bytea USING lo_get(%[3]s);",
				quote(p.table.Schema), quote(p.table.Name), quote(name)))
	}
}

// bindKey selects the key's column and encoding.
func (p *plan) bindKey(bad *problems) {
	switch {
	case p.keyPath != nil:
		p.key = p.payload
	case p.aggregateID >= 0:
		p.key = p.aggregateID
	default:
		p.key = p.id
		if p.rules.cfg.Columns.AggregateID == "" {
			p.warning = noAggregateIDWarning(p)
		}
	}
	f := p.rules.cfg.KeyFormat
	if f.isRaw() {
		return
	}
	for i, column := range []int{p.key, p.id} {
		optional := false
		if i == 0 && p.keyPath != nil {
			p.keyTypes[i] = connectType{typ: "string", encoding: asText, escapePairs: true}
		} else {
			p.keyTypes[i] = p.rules.connectType(p, column, f == FormatConnectJSONSchema, bad)
			optional = !p.table.Columns[column].NotNull
		}
		if f == FormatConnectJSONSchema {
			p.keyPrefixes[i] = `{"schema":` + p.keyTypes[i].schema(optional, "") + `,"payload":`
		}
	}
}

func noAggregateIDWarning(p *plan) string {
	of := p.rules.aggregateID()
	choices := fmt.Sprintf("one of its columns (%s)", columnList(p.table))
	if holdsJSON(p) {
		choices += ", to a member of the payload (payload:$.order_id)"
	}
	return fmt.Sprintf("table %s has no %s column (%s): the event id is the key, so events of one aggregate may be consumed out of order; "+
		"set %s to %s, or to none if this is intended", p.name, of.label, strings.Join(of.conventional, ", "), of.variable, choices)
}

func (r *rules) checkKeyPathColumn(p *plan, bad *problems) {
	if p.payload < 0 || holdsJSON(p) {
		return
	}
	c := &p.table.Columns[p.payload]
	bad.add(fmt.Sprintf("cannot read the key %s from column %q of table %s: its type is %s, not JSON or text", p.keyPath.text, c.Name, p.name, c.Type),
		fmt.Sprintf("Set %s to a column, or to none.", r.variable("COLUMN_AGGREGATE_ID")))
}

func holdsJSON(p *plan) bool {
	kind := p.table.Columns[p.payload].Kind
	return kind == source.JSON || kind == source.Text
}

// collectUsedColumns fills p.used with the columns that the plan reads.
func (p *plan) collectUsedColumns() {
	p.used = []int{p.id, p.key, p.payload}
	for _, t := range p.topic {
		p.used = append(p.used, t.column)
	}
	for _, h := range p.headers {
		p.used = append(p.used, h.column)
	}
	for _, m := range p.members {
		p.used = append(p.used, m.column)
	}
	p.used = append(p.used, p.routeBy, p.timestamp, p.headersColumn, p.trace, p.partition, p.version)
	if p.format != FormatRaw && p.format != "" {
		p.used = append(p.used, p.aggregateID, p.aggregateType, p.eventType)
	}
	p.used = slices.DeleteFunc(p.used, func(c int) bool { return c < 0 })
	slices.Sort(p.used)
	p.used = slices.Compact(p.used)
}

// aggregateColumn returns the source of the envelope's aggregateId field.
func (p *plan) aggregateColumn() int {
	if p.keyPath != nil {
		return memberKey
	}
	return p.aggregateID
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

func (p *plan) mapping() Mapping {
	m := Mapping{
		Table: p.name, ID: p.columnName(p.id), AggregateID: p.columnName(p.aggregateID), AggregateType: p.columnName(p.aggregateType),
		EventType: p.columnName(p.eventType), Payload: p.columnName(p.payload), Timestamp: p.columnName(p.timestamp), Topic: p.template, Warning: p.warning,
	}
	if p.keyPath != nil {
		m.AggregateID = keyPathPrefix + p.keyPath.text
	}
	for _, h := range p.headers {
		m.Headers = append(m.Headers, h.name)
	}
	if p.headersColumn >= 0 {
		m.Headers = append(m.Headers, "members of "+p.columnName(p.headersColumn))
	}
	return m
}

// columnName returns the name of column i, or "" for none.
func (p *plan) columnName(i int) string {
	if i < 0 {
		return ""
	}
	return p.table.Columns[i].Name
}

// findColumn returns the index of the role's column, or none. It records a problem if a
// configured or required column is missing, or if two columns match.
func findColumn(table *source.Table, of role, bad *problems) int {
	if of.configured != "" {
		i := table.Column(of.configured)
		if i < 0 {
			bad.add(fmt.Sprintf("table %s has no column %q for the %s; its columns are %s", table, of.configured, of.label, columnList(table)),
				fmt.Sprintf("Set %s to one of them.", of.variable))
			return noColumn
		}
		return i
	}
	found := noColumn
	for i := range table.Columns {
		if !slices.ContainsFunc(of.conventional, func(name string) bool { return strings.EqualFold(name, table.Columns[i].Name) }) {
			continue
		}
		if found >= 0 {
			bad.add(fmt.Sprintf("table %s has two columns for the %s: %s and %s", table, of.label, table.Columns[found].Name, table.Columns[i].Name),
				fmt.Sprintf("Set %s to the one to use.", of.variable))
			return noColumn
		}
		found = i
	}
	if found < 0 && of.required {
		bad.add(fmt.Sprintf("table %s has no column for the %s (%s); its columns are %s", table, of.label, strings.Join(of.conventional, ", "), columnList(table)),
			fmt.Sprintf("Set %s to one of them.", of.variable))
	}
	return found
}

func columnList(table *source.Table) string {
	names := make([]string, len(table.Columns))
	for i := range table.Columns {
		names[i] = table.Columns[i].Name
	}
	return strings.Join(names, ", ")
}
