// Package transform converts outbox rows to messages. It does no I/O or logging and does not read the clock.
//
// The work has three stages, so that the last one needs no lookup by name:
//
//  1. [New] validates a [Config], and compiles its templates and patterns into rules.
//  2. The rules are bound to each version of a table. The result is a plan, which has the index of every column that
//     a message needs, and the text that is the same for every row. A table that has no plan is unusable.
//  3. [Router.Route] executes the plan for each row.
//
// A role is what a column is used for, such as the event ID or the payload. Its setting is a field: a column, and
// optionally steps that select a JSON member or decode the value, as in body:$.data|base64. The result of the steps is
// a derived column. A plan appends the derived columns to the stored ones, and treats both alike. A placed column is
// one that [Config.Placement] adds to the record.
//
// A connector remembers the column of each role in a [Memory], so that a migration cannot change its records. A column
// that is added is ignored until a setting names it, one that is renamed is followed, and a [MigrationGuard] stops at
// one that is removed or no longer filled.
//
// Allocation is per batch rather than per row. Raw keys, values and header values alias the row's bytes, and topic
// names are interned. The messages of a batch share one slice of headers, and one buffer, the arena, for the bytes that
// are not in their rows.
package transform

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
)

const (
	maxPlans  = 2 * tenant.Limit // cached table versions; each reconnect creates new ones
	maxTopics = 4096             // entries in each cache of names
	// maxTopicBytes is Kafka's limit. Longer names are not cached, which bounds the caches' size.
	maxTopicBytes = 249
)

// Router converts each row to one message. It is not safe for concurrent use.
type Router struct {
	defaults *rules // for the tables that perTable does not match
	perTable []tableRules

	memory        *Memory
	memoryVersion uint64 // for which the plans were compiled

	table *source.Table // of the last row
	plan  *plan         // for table

	// Caches, each of which is emptied when it is full.
	plans  map[*source.Table]*plan
	topics map[string]string   // interned results of topic templates
	routes map[routeKey]string // results of Config.Route
	names  map[string]string   // interned header names and subjects

	nameBuf  []byte        // scratch for a topic name or a subject
	headers  []sink.Header // of the current row
	topicFix *fault.Advice // of the current row
	derived  derivedRow    // the current row, if its plan has derived columns
	arena    arena         // of the current batch

	expansion expansion // of the current payload
}

// tableRules are the rules for the tables that match a name, which may be a pattern.
type tableRules struct {
	name source.TableName
	*rules
}

// routeKey is the cache key for a rewritten topic.
type routeKey struct {
	by    *rewriter
	value string
}

// New returns a Router that uses cfg for every table not listed in tables. It validates the settings that do not depend
// on a table's columns. The error is a *fault.Error that names each invalid variable.
func New(cfg Config, tables ...Table) (*Router, error) {
	r := &Router{
		memory: cfg.Memory,
		plans:  map[*source.Table]*plan{},
		topics: map[string]string{},
		routes: map[routeKey]string{},
		names:  map[string]string{},
	}
	var errs problems
	r.defaults = newRules(cfg, &errs)
	for _, t := range tables {
		r.perTable = append(r.perTable, tableRules{source.TableName{Schema: t.Schema, Name: t.Name}, newRules(t.Config, &errs)})
	}
	if err := errs.fault(fault.CodeConfig); err != nil {
		return nil, err
	}
	return r, nil
}

// Route appends exactly one message per row to dst. If a row is rejected, Route returns the preceding messages and an
// error that wraps a *sink.Refusal, which names the table, event ID and columns but never includes the payload. The
// caller may send the preceding messages, but none for later rows, or the rejected row would be skipped silently.
//
// The messages share memory with rows. A caller can also supply memory for the headers of the whole batch: it puts an
// empty slice with spare capacity in the Headers of the first element after len(dst).
func (r *Router) Route(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
	dst = slices.Grow(dst, len(rows))
	r.dropStalePlans()

	// The slab holds the headers of the whole batch. Each message's Headers are a part of it.
	var slab []sink.Header
	if unused := dst[len(dst):cap(dst)]; len(unused) > 0 && len(unused[0].Headers) == 0 {
		slab = unused[0].Headers
		unused[0].Headers = nil
	}
	r.arena = arena{} // messages outlive the batch, so each batch has its own

	for i := range rows {
		row := &rows[i]
		if row.Table != r.table {
			if err := r.selectPlan(row.Table); err != nil {
				return dst, r.rejectUnmapped(row, err)
			}
		}

		rowsLeft := len(rows) - i
		if r.plan.needsArena {
			r.arena.reserve(r.plan.arenaEstimate(row), rowsLeft)
		}
		if cap(slab)-len(slab) < r.plan.headerCap {
			slab = make([]sink.Header, 0, r.plan.headerCap*rowsLeft)
		}
		r.headers = slab[len(slab):] // empty, so that routeRow appends into the slab's spare capacity

		dst = dst[:len(dst)+1]
		m := &dst[len(dst)-1]
		if err := r.routeRow(m, row); err != nil {
			return dst[:len(dst)-1], err
		}

		n := len(r.headers)
		m.Headers = r.headers[:n:n]
		// A row can have more headers than expected, from a JSON column. Reserve that many for later rows.
		r.plan.headerCap = max(r.plan.headerCap, min(n, maxPreallocatedHeaders))
		if n <= cap(slab)-len(slab) { // otherwise append moved them off the slab
			slab = slab[:len(slab)+n]
		}
	}
	return dst, nil
}

// maxPreallocatedHeaders caps the per-row preallocation, so that one event with many headers does not inflate every
// later batch.
const maxPreallocatedHeaders = 32

// An event holds the parts of a row that the encoders need.
type event struct {
	row     *source.Row
	payload []byte
	key     []byte // as text; nil: none
	byID    bool   // the event ID replaces a NULL key
	at      time.Time
}

// routeRow builds the message for row, except for the headers, which it leaves in r.headers.
func (r *Router) routeRow(m *sink.Message, row *source.Row) error {
	p := r.plan
	if !p.fits(row) {
		return rejection(row, nil, "", ReasonShapeMismatch,
			fmt.Sprintf("the row has %d values, but its table has %d columns", len(row.Values), len(p.stored.Columns)),
			fault.Do("This is a bug in outboxd. Please report it with the table's definition."))
	}

	if len(p.fallbacks) > 0 {
		row = p.withFallbacks(row)
	}
	if len(p.derived) > 0 {
		derived, err := r.derive(row)
		if err != nil {
			r.annotateRejection(derived, err) // derive returns the row even after an error
			return err
		}
		row = derived
	}

	if err := r.fill(m, row); err != nil {
		r.annotateRejection(row, err)
		return err
	}
	return nil
}

// fill is routeRow for a row that has its derived values.
func (r *Router) fill(m *sink.Message, row *source.Row) error {
	p := r.plan
	cfg := &p.rules.cfg
	for _, column := range p.used {
		if row.Values[column].State == source.Absent {
			return p.rejectAbsent(row, column)
		}
	}

	payload := bytesOf(&row.Values[p.payload])
	if cfg.TombstoneOnEmpty {
		if p.textPayload && len(bytes.TrimSpace(payload)) == 0 {
			payload = nil // a nil value is a tombstone
		}
	} else if payload == nil {
		return p.rejectNullPayload(row)
	}

	key, byID := p.keyOf(row)
	if key == nil && cfg.NullKey != NullKeyNull {
		return p.rejectNullKey(row, r.derived.keyReason)
	}

	topic, emptyColumn := r.topicOf(row)
	if emptyColumn >= 0 {
		return p.rejectUnroutable(row, emptyColumn)
	}

	e := event{row: row, payload: payload, key: key, byID: byID, at: row.Tx.CommitAt}
	timeFromColumn := p.timestamp >= 0 && row.Values[p.timestamp].State == source.Present
	if timeFromColumn {
		at, ok := parseTimeIn(row.Values[p.timestamp].Data, p.zone)
		if !ok {
			return p.rejectTimestamp(row)
		}
		e.at = at
	}

	if err := r.fillHeaders(&e); err != nil {
		return err
	}

	// The message starts with the raw key and payload, which the steps below replace if the formats require it.
	*m = sink.Message{
		Topic:            topic,
		TopicFix:         r.topicFix,
		Key:              key,
		Value:            payload,
		Timestamp:        e.at,
		DefaultTimestamp: !timeFromColumn,
		Table:            p.label,
		ID:               bytesOf(&row.Values[p.rowID]),
	}
	if err := r.encodeKeyAndValue(m, &e); err != nil {
		return err
	}
	if p.partition >= 0 {
		if err := p.pinPartition(m, row); err != nil {
			return err
		}
	}
	if p.subject != nil {
		return r.encodeWithSchema(m, row)
	}
	return nil
}

// encodeKeyAndValue replaces m's value and key with their encodings in the configured formats. Nil stays nil.
func (r *Router) encodeKeyAndValue(m *sink.Message, e *event) error {
	p := r.plan
	// A format without members encodes nothing.
	if m.Value != nil && len(p.members) > 0 {
		from := len(r.arena.buf)
		b, badColumn := r.appendValue(r.arena.buf, e)
		if badColumn >= 0 {
			return p.rejectValue(e.row, badColumn, "PAYLOAD_FORMAT")
		}
		r.arena.buf = b
		m.Value = r.arena.since(from)
	}

	if p.rules.cfg.KeyFormat.isRaw() || m.Key == nil {
		return nil
	}
	enc := &p.keyEncoding
	if e.byID {
		enc = &p.idKeyEncoding
	}
	var ok bool
	from := len(r.arena.buf)
	r.arena.buf = append(r.arena.buf, enc.prefix...)
	r.arena.buf, ok = enc.typ.appendJSON(r.arena.buf, &source.Value{State: source.Present, Data: m.Key})
	if !ok {
		return p.rejectValue(e.row, p.keyColumn(e), "KEY_FORMAT")
	}
	if enc.prefix != "" { // it has opened the object {"schema":…,"payload":
		r.arena.buf = append(r.arena.buf, '}')
	}
	m.Key = r.arena.since(from)
	return nil
}

// dropStalePlans drops the plans if the remembered columns have changed.
func (r *Router) dropStalePlans() {
	if version := r.memory.Version(); version != r.memoryVersion {
		r.memoryVersion = version
		r.table = nil
		clear(r.plans)
	}
}

// selectPlan makes table's plan the current one, compiling it if necessary.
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
		p = compiled
		r.plans[table] = p
	}
	r.table = table
	r.plan = p
	return nil
}

// rulesOf returns the rules of the first entry of perTable that matches table, or the defaults.
func (r *Router) rulesOf(table *source.Table) *rules {
	for _, entry := range r.perTable {
		if tenant.Matches(entry.name, table.TableName) {
			return entry.rules
		}
	}
	return r.defaults
}

// intern returns name as a string, allocating only the first time it is seen.
func (r *Router) intern(name []byte) string {
	if s, ok := r.names[string(name)]; ok { // this conversion does not allocate
		return s
	}
	if len(r.names) == maxTopics {
		clear(r.names)
	}
	s := string(name)
	if len(s) <= maxTopicBytes {
		r.names[s] = s
	}
	return s
}

// bytesOf returns nil for a value that is Null or Absent, and a non-nil slice for any other, even an empty one.
func bytesOf(v *source.Value) []byte {
	switch {
	case v.State != source.Present:
		return nil
	case v.Data == nil:
		return []byte{}
	}
	return v.Data
}
