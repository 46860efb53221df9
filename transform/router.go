// Package transform converts outbox rows to messages. It does no I/O or logging
// and does not read the clock.
//
// A Config is compiled once for each version of a table into a plan, which binds
// the roles (columns.go), the topic template (topic.go), the headers (header.go)
// and the value format (format.go) to column indexes. Routing a row only executes
// the plan. Raw keys, values and header values alias the row's bytes, topic names
// are interned, and a batch shares one slab of headers and one arena for encoded
// values, so allocation is per batch rather than per row.
package transform

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// NullKey says what happens to a row whose aggregate id is NULL.
type NullKey string

// The values of OUTBOXD_ON_NULL_KEY. The zero value is NullKeyReject.
const (
	NullKeyReject NullKey = "reject" // reject the row
	NullKeyID     NullKey = "id"     // use the event ID as the key
	NullKeyNull   NullKey = "null"   // send no key; the record may go to any partition
)

// Config controls how rows are converted. The zero value selects every default.
type Config struct {
	Columns Columns
	// TimestampZone is the zone of Columns.Timestamp values that have none. If nil, UTC is assumed.
	TimestampZone *time.Location
	// Headers lists the record headers. An empty list, or exactly id, eventType and
	// aggregateType, sends whichever of those three the table has columns for. Any
	// other list requires every column. A single entry named None sends no headers.
	Headers      []Header
	HeaderFormat Format // raw, connect, connect-json, connect-json-schema
	Placement    []Placement
	// IgnoreMissing skips Placement entries whose column does not exist.
	IgnoreMissing bool
	// Topic is a template with the placeholders {aggregate_type}, {event_type},
	// {schema}, {table} and {column:NAME}. "" and outbox.event.{aggregate_type}
	// mean outbox.event.{table} for a table without an aggregate type column.
	Topic string
	// Route replaces Topic unless it is zero.
	Route         Route
	PayloadFormat Format
	KeyFormat     Format // raw, connect-json, connect-json-schema
	// ExpandJSON treats text that holds a JSON object or array as JSON, in formats
	// that distinguish JSON from a string.
	ExpandJSON bool
	// TombstoneOnEmpty turns a NULL or blank text payload into a tombstone.
	// Otherwise NULL is rejected and the empty string is a zero-length value.
	TombstoneOnEmpty bool
	NullKey          NullKey

	Name        string // connector name, used in the source header and CloudEvents attribute
	Connector   string // postgres, mysql or mariadb; determines how type names are interpreted
	TopicPrefix string // Debezium's topic.prefix, used in schema names and headers; "": Name
	Alias       string // the value of Message.Table; "": schema.table
	Variables   string // prefix of the variable names in errors; "": OUTBOXD_
}

// Table is a Config for one table.
type Table struct {
	Schema string // "": any
	Name   string
	Config
}

func (c *Config) mysql() bool { return c.Connector == "mysql" || c.Connector == "mariadb" }

// Reasons for rejecting a row, reported in sink.Refusal.Reason. The values are stable.
const (
	ReasonNullKey       = "null_key"       // no aggregate id (NULL, or no such member of the payload), or no event id where that is the key
	ReasonNullPayload   = "null_payload"   // payload is NULL
	ReasonUnroutable    = "unroutable"     // a column of the topic template is NULL or empty
	ReasonAbsentValue   = "absent_value"   // a required column is missing from the log
	ReasonMissingColumn = "missing_column" // the table no longer matches the mapping
	ReasonShapeMismatch = "shape_mismatch" // the row and its table have different column counts
	ReasonBadTimestamp  = "bad_timestamp"  // the timestamp column is not a valid time
	ReasonBadPartition  = "bad_partition"  // the partition column is not a valid partition number
	ReasonBadHeaders    = "bad_headers"    // the headers column is not a JSON object
	ReasonBadValue      = "bad_value"      // the format cannot represent a value
)

const (
	maxPlans  = 64   // cached table versions; each reconnect creates new ones
	maxTopics = 4096 // entries in each cache of names
	// maxTopicBytes is Kafka's limit. Longer names are not cached, which bounds the caches' size.
	maxTopicBytes = 249
)

// rules is a validated Config.
type rules struct {
	cfg     Config
	topic   template  // nil: the table's default
	rewrite *rewriter // nil: use the template
	headers []Header  // nil: the default list
	keyPath *jsonPath // selects the key within the payload; nil: the key is a column
}

// variable returns the full name of a variable, for errors.
func (r *rules) variable(name string) string { return cmp.Or(r.cfg.Variables, "OUTBOXD_") + name }

func (r *rules) topicPrefix() string { return cmp.Or(r.cfg.TopicPrefix, r.cfg.Name) }

// Router converts each row to one message. It is not safe for concurrent use.
type Router struct {
	defaults *rules
	perTable []tableRules

	table       *source.Table // the current table; plan is its plan
	plan        *plan
	plans       map[*source.Table]*plan
	topics      map[string]string
	routes      map[routeKey]string
	headerNames map[string]string // interned header names
	topicBuf    []byte            // scratch for a topic name
	headers     []sink.Header     // of the current row
	arena       arena
}

type tableRules struct {
	schema, name string
	*rules
}

// routeKey is the cache key for a rewritten topic.
type routeKey struct {
	by    *rewriter
	value string
}

// New returns a Router that uses cfg for every table not listed in tables. It
// validates the settings that do not depend on a table's columns. The error is a
// *fault.Error that names each invalid variable.
func New(cfg Config, tables ...Table) (*Router, error) {
	r := &Router{plans: map[*source.Table]*plan{}, topics: map[string]string{}, routes: map[routeKey]string{}, headerNames: map[string]string{}}
	var bad problems
	r.defaults = newRules(cfg, &bad)
	for _, t := range tables {
		r.perTable = append(r.perTable, tableRules{t.Schema, t.Name, newRules(t.Config, &bad)})
	}
	if err := bad.fault(fault.CodeConfig); err != nil {
		return nil, err
	}
	return r, nil
}

func newRules(cfg Config, bad *problems) *rules {
	r := &rules{cfg: cfg}
	invalid := func(variable, value string, err error, fix string) {
		if value != "" {
			value = fmt.Sprintf(" %q", value)
		}
		bad.add(fmt.Sprintf("%s%s: %v", r.variable(variable), value, err), fmt.Sprintf(fix, r.variable(variable)))
	}
	if cfg.Topic != "" && cfg.Topic != defaultTopic {
		t, err := parseTemplate(cfg.Topic)
		if err != nil {
			invalid("TOPIC", cfg.Topic, err, "Use letters, digits, '.', '_', '-' and {aggregate_type}, {event_type}, {schema}, {table}, {column:NAME} in %s.")
		}
		r.topic = t
	}
	if cfg.Route != (Route{}) {
		w, err := compileRoute(cfg.Route)
		if err != nil {
			invalid("TOPIC_ROUTE_REGEX", "", err, "Correct %s or its replacement, or use a template in "+r.variable("TOPIC")+".")
		}
		r.rewrite = w
	}
	if !isDefault(cfg.Headers) {
		if err := checkHeaders(cfg.Headers); err != nil {
			invalid("HEADERS", "", err, "List id, eventType, aggregateType, position, source, traceparent, debezium-context in %s, each as NAME or NAME:ALIAS.")
		}
		if r.headers = cfg.Headers; cfg.Headers[0].Name == None {
			r.headers = []Header{}
		}
	}
	if err := checkPlacement(cfg.Placement, cfg.PayloadFormat); err != nil {
		invalid("COLUMN_PLACEMENT", "", err, "Write COLUMN:header, COLUMN:envelope or COLUMN:partition, each with an optional :ALIAS, in %s. For an envelope, set "+r.variable("PAYLOAD_FORMAT")+" to a format whose value is a JSON object.")
	}
	switch cfg.NullKey {
	case "", NullKeyReject, NullKeyID, NullKeyNull:
	default:
		bad.add(fmt.Sprintf("%s has the unknown value %q", r.variable("ON_NULL_KEY"), cfg.NullKey), fmt.Sprintf("Set %s to reject, id or null.", r.variable("ON_NULL_KEY")))
	}
	if cfg.ExpandJSON && cfg.PayloadFormat == FormatConnectJSONSchema {
		invalid("EXPAND_JSON", "", errors.New("cannot be used with schemas, because outboxd does not infer a schema from the payload"), "Unset %s, or set "+r.variable("PAYLOAD_FORMAT")+" to connect-json or raw.")
	}
	if text, ok := strings.CutPrefix(cfg.Columns.AggregateID, keyPathPrefix); ok {
		m, err := parsePath(text)
		if err != nil {
			invalid("COLUMN_AGGREGATE_ID", cfg.Columns.AggregateID, fmt.Errorf("the path %w", err),
				"Set %s to a column, or to a path such as payload:$.name, payload:$.outer.inner or payload:$['a name'].")
		}
		r.keyPath = m
	}
	return r
}

func (r *Router) rulesOf(t *source.Table) *rules {
	for i := range r.perTable {
		if o := &r.perTable[i]; o.name == t.Name && (o.schema == "" || o.schema == t.Schema) {
			return o.rules
		}
	}
	return r.defaults
}

// Route appends exactly one message per row to dst. If a row is rejected, Route
// returns the preceding messages and an error that wraps a *sink.Refusal, which
// names the table, event ID and columns but never includes the payload. The caller
// may send the preceding messages, but none for later rows (I5).
//
// The messages share memory with rows.
func (r *Router) Route(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
	dst = slices.Grow(dst, len(rows))
	var slab []sink.Header
	r.arena = arena{} // messages outlive the batch, so each batch has its own
	for i := range rows {
		row := &rows[i]
		if row.Table != r.table {
			if err := r.selectPlan(row.Table); err != nil {
				return dst, rejection(row, nil, "", ReasonMissingColumn, err.Found, err.Fix)
			}
		}
		if r.plan.needsArena {
			r.arena.reserve(r.plan.arenaEstimate(row), len(rows)-i)
		}
		if cap(slab)-len(slab) < r.plan.headerCap {
			slab = make([]sink.Header, 0, r.plan.headerCap*(len(rows)-i))
		}
		r.headers = slab[len(slab):]
		dst = dst[:len(dst)+1]
		m := &dst[len(dst)-1]
		if err := r.fill(m, row); err != nil {
			return dst[:len(dst)-1], r.annotateRejection(row, err)
		}
		n := len(r.headers)
		m.Headers = r.headers[:n:n]
		r.plan.headerCap = max(r.plan.headerCap, min(n, maxPreallocatedHeaders))
		if n <= cap(slab)-len(slab) { // otherwise append moved them off the slab
			slab = slab[:len(slab)+n]
		}
	}
	return dst, nil
}

// maxPreallocatedHeaders caps the per-row preallocation, so that one event with many headers
// does not inflate every later batch.
const maxPreallocatedHeaders = 32

// Describe returns the mapping for table. The error is a *fault.Error that lists the
// table's columns and the variables to set.
func (r *Router) Describe(table *source.Table) (Mapping, error) {
	p, err := r.rulesOf(table).compile(table)
	if err != nil {
		return Mapping{}, err
	}
	return p.mapping(), nil
}

// selectPlan selects the plan for table, compiling it if necessary.
func (r *Router) selectPlan(table *source.Table) *fault.Error {
	p := r.plans[table]
	if p == nil {
		compiled, err := r.rulesOf(table).compile(table)
		if err != nil {
			return err
		}
		if len(r.plans) == maxPlans {
			clear(r.plans)
		}
		p, r.plans[table] = compiled, compiled
	}
	r.table, r.plan = table, p
	return nil
}

// fill builds the message for row, except for the headers, which it leaves in r.headers.
func (r *Router) fill(m *sink.Message, row *source.Row) error {
	p := r.plan
	if len(row.Values) != len(p.table.Columns) {
		return rejection(row, nil, "", ReasonShapeMismatch,
			fmt.Sprintf("the row has %d values, but its table has %d columns", len(row.Values), len(p.table.Columns)),
			"This is a bug in outboxd. Please report it with the table's definition.")
	}
	for _, c := range p.used {
		if row.Values[c].State == source.Absent {
			return p.rejectAbsent(row, c)
		}
	}
	cfg := &p.rules.cfg
	id := bytesOf(&row.Values[p.id])
	payload := bytesOf(&row.Values[p.payload])
	if cfg.TombstoneOnEmpty {
		if p.textPayload && len(bytes.TrimSpace(payload)) == 0 {
			payload = nil
		}
	} else if payload == nil {
		return p.rejectNullPayload(row)
	}
	key, reason := p.keyOf(row)
	byID := key == nil && cfg.NullKey == NullKeyID
	if byID {
		key = id
	}
	if key == nil && cfg.NullKey != NullKeyNull {
		return p.rejectNullKey(row, reason)
	}
	topic, bad := r.topicOf(row)
	if bad >= 0 {
		return p.rejectUnroutable(row, bad)
	}
	e := event{row: row, payload: payload, key: key, byID: byID, at: row.Tx.CommitAt}
	if p.timestamp >= 0 && row.Values[p.timestamp].State == source.Present {
		at, ok := parseTimeIn(row.Values[p.timestamp].Data, p.zone)
		if !ok {
			return p.rejectTimestamp(row)
		}
		e.at = at
	}
	if err := r.fillHeaders(&e); err != nil {
		return err
	}
	*m = sink.Message{Topic: topic, Key: key, Value: payload, Timestamp: e.at, Table: p.label, ID: id}
	if err := r.encodeKeyAndValue(m, &e); err != nil {
		return err
	}
	if p.partition >= 0 {
		return p.pinPartition(m, row)
	}
	return nil
}

// annotateRejection attaches the row's topic and key, as far as they can be determined, to a
// rejection. The caller needs them to hold back later events of the same aggregate.
func (r *Router) annotateRejection(row *source.Row, err error) error {
	p := r.plan
	var rejected *sink.Refusal
	if !errors.As(err, &rejected) || len(row.Values) != len(p.table.Columns) {
		return err
	}
	m := &sink.Message{ID: rejected.ID, Table: p.label}
	if topic, bad := r.topicOf(row); bad < 0 {
		m.Topic = topic
	}
	key, _ := p.keyOf(row)
	byID := key == nil && p.rules.cfg.NullKey == NullKeyID
	if byID {
		key = rejected.ID
	}
	if m.Key = key; r.encodeKeyAndValue(m, &event{row: row, key: key, byID: byID}) != nil {
		m.Key = nil
	}
	rejected.Message = m
	return err
}

// encodeKeyAndValue encodes the value and key in the configured formats.
func (r *Router) encodeKeyAndValue(m *sink.Message, e *event) error {
	p := r.plan
	if m.Value != nil && len(p.members) > 0 {
		from := len(r.arena.b)
		b, bad := r.appendValue(r.arena.b, e)
		if bad >= 0 {
			return p.rejectValue(e.row, bad, "PAYLOAD_FORMAT")
		}
		r.arena.b = b
		m.Value = r.arena.since(from)
	}
	if p.rules.cfg.KeyFormat.isRaw() || m.Key == nil {
		return nil
	}
	which := 0
	if e.byID {
		which = 1
	}
	var ok bool
	from := len(r.arena.b)
	r.arena.b = append(r.arena.b, p.keyPrefixes[which]...)
	r.arena.b, ok = p.keyTypes[which].appendJSON(r.arena.b, &source.Value{State: source.Present, Data: m.Key})
	if !ok {
		return p.rejectValue(e.row, p.keyColumn(e), "KEY_FORMAT")
	}
	if p.keyPrefixes[which] != "" {
		r.arena.b = append(r.arena.b, '}')
	}
	m.Key = r.arena.since(from)
	return nil
}

// arenaEstimate estimates the arena space that row needs. An underestimate only costs a copy.
func (p *plan) arenaEstimate(row *source.Row) int {
	cfg, rowBytes, n := &p.rules.cfg, 0, 0
	for _, c := range p.used {
		if c < len(row.Values) {
			rowBytes += len(row.Values[c].Data)
		}
	}
	if len(p.members) > 0 {
		n += len(p.valuePrefix) + 160 + rowBytes + rowBytes/4
		for i := range p.members {
			n += len(p.members[i].prefix)
		}
	}
	if !cfg.KeyFormat.isRaw() {
		n += len(p.keyPrefixes[0]) + 64
	}
	if p.format == FormatCloudEvents {
		n += len(timeLayout) + 8 // AppendFormat briefly needs extra space
	}
	for i := range p.headers {
		h := &p.headers[i]
		if h.column == headerPosition {
			n += len(row.Tx.ID) + 11
		}
		if h.column != headerConstant && !cfg.HeaderFormat.isRaw() {
			n += len(h.prefix) + 48
		}
	}
	return n
}

// keyOf returns the key, or nil and a description of what was found instead.
func (p *plan) keyOf(row *source.Row) (key []byte, reason string) {
	key = bytesOf(&row.Values[p.key])
	if p.keyPath == nil || key == nil {
		return key, "NULL"
	}
	return p.keyPath.find(key)
}

// keyColumn returns the column that the key came from.
func (p *plan) keyColumn(e *event) int {
	if e.byID {
		return p.id
	}
	return p.key
}

// topicOf returns the row's topic and -1, or the index of a column that the topic
// requires and that is NULL or empty.
func (r *Router) topicOf(row *source.Row) (string, int) {
	p := r.plan
	if p.constantTopic != "" {
		return p.constantTopic, -1
	}
	if p.routeBy >= 0 {
		return r.rewriteTopic(row)
	}
	b := r.topicBuf[:0]
	for i := range p.topic {
		if c := p.topic[i].column; c >= 0 {
			v := row.Values[c].Data
			if row.Values[c].State != source.Present || len(v) == 0 {
				return "", c
			}
			b = append(b, v...)
		} else {
			b = append(b, p.topic[i].text...)
		}
	}
	if len(b) > maxTopicBytes {
		return string(b), -1
	}
	r.topicBuf = b
	if s, ok := r.topics[string(b)]; ok { // this conversion does not allocate
		return s, -1
	}
	if len(r.topics) == maxTopics {
		clear(r.topics)
	}
	s := string(b)
	r.topics[s] = s
	return s, -1
}

// rewriteTopic is topicOf for a Route. It caches the result for each value.
func (r *Router) rewriteTopic(row *source.Row) (string, int) {
	p := r.plan
	v := row.Values[p.routeBy].Data
	if row.Values[p.routeBy].State != source.Present || len(v) == 0 {
		return "", p.routeBy
	}
	if s, ok := r.routes[routeKey{p.rules.rewrite, string(v)}]; ok { // this conversion does not allocate
		return s, -1
	}
	s := p.rules.rewrite.topic(string(v))
	if s == "" {
		return "", p.routeBy
	}
	if len(v) <= maxTopicBytes {
		if len(r.routes) == maxTopics {
			clear(r.routes)
		}
		r.routes[routeKey{p.rules.rewrite, string(v)}] = s
	}
	return s, -1
}

// intern returns name as a string, allocating only the first time it is seen.
func (r *Router) intern(name []byte) string {
	if s, ok := r.headerNames[string(name)]; ok { // this conversion does not allocate
		return s
	}
	if len(r.headerNames) == maxTopics {
		clear(r.headerNames)
	}
	s := string(name)
	if len(s) <= maxTopicBytes {
		r.headerNames[s] = s
	}
	return s
}

// bytesOf returns nil for Null and Absent, and a non-nil slice for any value, even an empty one.
func bytesOf(v *source.Value) []byte {
	switch {
	case v.State != source.Present:
		return nil
	case v.Data == nil:
		return []byte{}
	}
	return v.Data
}
