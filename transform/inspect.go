package transform

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/source"
)

// Mapping describes how a table's rows are converted to records: the topic template, the headers, and the field that
// supplies each part of an event ("" if there is none).
type Mapping struct {
	Table         string
	ID            string
	AggregateID   string // "": the event id is the key
	AggregateType string
	EventType     string
	Payload       string
	Timestamp     string `json:",omitempty"` // "": the commit time
	Topic         string
	Headers       []string // header keys as sent
	Filter        string   `json:",omitempty"` // describes the rows that are published; "": all
	Warning       string   // sentences for the operator; may be empty
	// RowID is the column whose value is sink.Message.ID. If it is "", the table has none, and that value is the
	// event ID.
	RowID string `json:"-"`
	// TimestampColumn is Timestamp if that is a stored column, and "" if it is derived.
	TimestampColumn string `json:"-"`
	// AssumesUTC means that Timestamp is read as UTC, although neither its type nor Config.TimestampZone says so.
	AssumesUTC bool `json:"-"`
	// DefaultTopic means that no setting decides whether the topic has the aggregate type or the table's name, but only
	// whether the table has such a column. DefaultKey is the same for the aggregate ID and the event ID.
	DefaultTopic bool `json:"-"`
	DefaultKey   bool `json:"-"`
	// Original has what each role's field was called before any rename of its column.
	Original map[Role]string `json:"-"`
}

// Describe returns the mapping for table. The error is a *fault.Error that lists the table's columns and the variables
// to set.
func (r *Router) Describe(table *source.Table) (Mapping, error) {
	p, err := r.rulesOf(table).compile(table)
	if err != nil {
		return Mapping{}, err
	}
	p.warnOfForgetting()
	return p.mapping(), nil
}

func (p *plan) mapping() Mapping {
	m := Mapping{
		Table:         p.name,
		ID:            p.columnName(p.id),
		AggregateID:   p.columnName(p.aggregateID),
		AggregateType: p.columnName(p.aggregateType),
		EventType:     p.columnName(p.eventType),
		Payload:       p.columnName(p.payload),
		Timestamp:     p.columnName(p.timestamp),
		Topic:         p.template,
		Warning:       p.warning,
		AssumesUTC:    p.assumesUTC,
		DefaultTopic:  p.rules.hasDefaultTopic() && p.rules.cfg.Columns.AggregateType == "",
		DefaultKey:    p.rules.cfg.Columns.AggregateID == "",
		Original:      map[Role]string{},
	}
	for _, role := range p.roles() {
		m.Original[role.name] = cmp.Or(p.pickOf(role).Field, p.columnName(role.column))
	}
	if p.derivedAt(p.rowID) == nil {
		m.RowID = p.columnName(p.rowID)
	}
	if p.derivedAt(p.timestamp) == nil {
		m.TimestampColumn = m.Timestamp
	}
	if p.filterBy >= 0 {
		m.Filter = fmt.Sprintf("%s matches %s", p.columnName(p.filterBy), p.rules.cfg.Filter.Regex)
	}
	for _, h := range p.headers {
		m.Headers = append(m.Headers, h.name)
	}
	if p.headersColumn >= 0 {
		m.Headers = append(m.Headers, "members of "+p.columnName(p.headersColumn))
	}
	return m
}

// UsedColumns returns the names of the columns that have a role or that table's messages depend on, in table order.
// The error is as for Describe.
func (r *Router) UsedColumns(table *source.Table) ([]string, error) {
	p, err := r.rulesOf(table).compile(table)
	if err != nil {
		return nil, err
	}
	var names []string
	for i, c := range table.Columns {
		// p.used has the aggregate type and the event type only if the topic, a header or the value needs them.
		holdsType := i == p.storedColumn(p.aggregateType) || i == p.storedColumn(p.eventType)
		if holdsType || slices.Contains(p.used, i) {
			names = append(names, c.Name)
		}
	}
	return names, nil
}

// PayloadColumn returns the stored column that holds a row's payload. It returns "" if there is none, or the table is
// unusable.
func (r *Router) PayloadColumn(table *source.Table) string {
	p, err := r.rulesOf(table).compile(table)
	if err != nil {
		return ""
	}
	return p.columnName(p.storedColumn(p.payload))
}

// AggregateColumns returns the stored columns that identify a row's aggregate. It returns none if every event is its
// own aggregate. known is false if the aggregate ID is a JSON member, or the table is unusable.
func (r *Router) AggregateColumns(table *source.Table) (columns []string, known bool) {
	p, err := r.rulesOf(table).compile(table)
	if err != nil {
		return nil, false
	}
	if p.aggregateID < 0 {
		return nil, true
	}
	if p.readsMember(p.aggregateID) {
		// No column holds the aggregate ID. But if it is the event ID, every event is its own aggregate.
		return nil, p.aggregateID == p.id
	}

	if p.aggregateType >= 0 && !p.readsMember(p.aggregateType) {
		columns = append(columns, p.columnName(p.storedColumn(p.aggregateType)))
	}
	return append(columns, p.columnName(p.storedColumn(p.aggregateID))), true
}

// Identify returns a row's ID and event type for display. The ID is the row ID, decoded as in the record. Either is
// nil if the row has none. They share memory with row.
func (r *Router) Identify(row *source.Row) (id, eventType []byte) {
	r.dropStalePlans()
	if row.Table != r.table {
		if err := r.selectPlan(row.Table); err != nil {
			return nil, nil
		}
	}
	p := r.plan
	if !p.fits(row) {
		return nil, nil
	}

	// If the event ID is the row ID with decoders, as in id|uuid, it is the more readable of the two.
	idColumn := p.rowID
	if !p.readsMember(p.id) && p.storedColumn(p.id) == p.rowID {
		idColumn = p.id
	}
	r.arena = arena{} // derived values go into new memory, apart from that of earlier results
	return r.valueOf(row, idColumn), r.valueOf(row, p.eventType)
}

// valueOf returns the value of one stored or derived column, or nil.
func (r *Router) valueOf(row *source.Row, column int) []byte {
	if column < 0 {
		return nil
	}
	if d := r.plan.derivedAt(column); d != nil {
		value, _ := r.applySteps(d, r.valueOf(row, d.from))
		return value
	}
	return bytesOf(&row.Values[column])
}
