package transform

import (
	"github.com/outboxd/outboxd/source"
)

// AggregateColumns returns the stored columns that identify a row's aggregate. It returns none if every event is its
// own aggregate. known is false if the aggregate ID is a JSON member, or the table is unusable.
func (r *Router) AggregateColumns(table *source.Table) (columns []string, known bool) {
	p, err := r.rulesOf(table).compile(table)
	switch {
	case err != nil:
		return nil, false
	case p.aggregateID < 0, p.aggregateID == p.id && p.readsMember(p.id):
		return nil, true
	case p.readsMember(p.aggregateID):
		return nil, false
	case p.aggregateType >= 0 && !p.readsMember(p.aggregateType):
		columns = append(columns, p.columnName(p.storedColumn(p.aggregateType)))
	}
	return append(columns, p.columnName(p.storedColumn(p.aggregateID))), true
}

// Identify returns a row's ID and event type for display. The ID is the row ID, decoded as in the record. Either is
// nil if the row has none. They share memory with row.
func (r *Router) Identify(row *source.Row) (id, eventType []byte) {
	if (row.Table != r.table && r.selectPlan(row.Table) != nil) || len(row.Values) != len(r.plan.stored.Columns) {
		return nil, nil
	}
	p := r.plan
	r.arena = arena{}
	column := p.rowID
	if !p.readsMember(p.id) && p.storedColumn(p.id) == p.rowID {
		column = p.id
	}
	return r.valueOf(row, column), r.valueOf(row, p.eventType)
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

// readsMember reports whether any step from a stored column to this one selects a JSON member.
func (p *plan) readsMember(column int) bool {
	d := p.derivedAt(column)
	return d != nil && (d.selectsMember() || p.readsMember(d.from))
}
