package transform

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// A derivedColumn is computed from another column by the steps of a field, such as payload:$.order_id. The plan appends
// the column to its table, and the Router appends the value to each row. In a table of five columns, the first derived
// column has index 5.
type derivedColumn struct {
	field
	from   int  // the column that the first step reads; it may be derived too
	scalar bool // an object or array counts as NULL
}

// derivedAt returns the definition of a column, or nil if it is stored.
func (p *plan) derivedAt(column int) *derivedColumn {
	if i := column - len(p.stored.Columns); i >= 0 {
		return &p.derived[i]
	}
	return nil
}

// storedColumn returns the stored column that a column is read from.
func (p *plan) storedColumn(column int) int {
	for d := p.derivedAt(column); d != nil; d = p.derivedAt(column) {
		column = d.from
	}
	return column
}

// isMember reports whether a column is a JSON member of another.
func (p *plan) isMember(column int) bool {
	d := p.derivedAt(column)
	return d != nil && d.selectsMember()
}

// readsMember reports whether any step from a stored column to this one selects a JSON member.
func (p *plan) readsMember(column int) bool {
	d := p.derivedAt(column)
	return d != nil && (d.selectsMember() || p.readsMember(d.from))
}

// addDerived appends derived to the plan's table and returns its index. name is the field as it was configured.
// If the same field was added before, or none of its steps applies, it returns an existing column instead.
func (p *plan) addDerived(name string, derived derivedColumn, role columnRole, errs *problems) int {
	for i := range p.derived {
		index := len(p.stored.Columns) + i
		if p.columnName(index) == name && p.derived[i].scalar == derived.scalar {
			return index
		}
	}

	// Follow the column's type through the steps, and keep the steps that apply to it.
	column := p.table.Columns[derived.from]
	var steps []step
	for _, s := range derived.steps {
		if s.needsBinary() && column.Kind != source.Bytes {
			continue // so that a setting such as id|uuid suits both a binary(16) and a char(36) column
		}
		if column.Kind != source.Text && column.Kind != source.JSON && column.Kind != source.Bytes {
			found := fmt.Sprintf("cannot read the %s %s from column %q of table %s: its type is %s, not JSON, text or binary", role.label, name, column.Name, p.name, column.Type)
			errs.add(found, fault.Do("Set %s to another column, or to this one alone.", role.variable))
			return noColumn
		}
		column = s.resultType(column)
		steps = append(steps, s)
	}
	if len(steps) == 0 {
		return derived.from
	}
	derived.steps = steps
	column.Name = name
	if derived.selectsMember() { // a member can always be missing
		column.NotNull = false
	}

	table := *p.table // a copy, because the original belongs to the source
	table.Columns = append(slices.Clip(table.Columns), column)
	p.table = &table
	p.derived = append(p.derived, derived)
	return len(table.Columns) - 1
}

// A derivedRow is a row followed by the values of its plan's derived columns.
type derivedRow struct {
	source.Row
	keyReason string // why the key is NULL, if it is derived
}

// derive returns a copy of row with the derived values appended. The copy is valid until the next call.
//
// A value that cannot be derived is NULL. If isFailure says that this rejects the row, derive returns the error for the
// first such value. It returns the row even then, so that the rejection can name its topic and key.
func (r *Router) derive(row *source.Row) (*source.Row, error) {
	p := r.plan
	out := &r.derived
	values := out.Values[:0]
	values = append(values, row.Values...)
	for range p.derived {
		values = append(values, source.Value{State: source.Null})
	}
	out.Row = *row
	out.Values = values

	failedColumn := noColumn
	failedReason := ""
	for _, column := range p.used { // in ascending order, so a column's input is derived before it
		derived := p.derivedAt(column)
		if derived == nil {
			continue
		}
		data, reason := r.applySteps(derived, bytesOf(&values[derived.from]))
		switch {
		case data != nil:
			values[column] = source.Value{State: source.Present, Data: data}
		case values[p.storedColumn(column)].State == source.Absent:
			// Router.fill rejects the row, because the stored column is missing from the log.
		case failedColumn == noColumn && p.isFailure(column, reason):
			failedColumn = column
			failedReason = reason
		}
		if column == p.key {
			out.keyReason = reason
		}
	}

	if failedColumn != noColumn {
		return &out.Row, p.rejectField(&out.Row, failedColumn, failedReason)
	}
	return &out.Row, nil
}

// applySteps returns the value of column for the input data, or nil and the reason. The value aliases data or the
// arena.
func (r *Router) applySteps(column *derivedColumn, data []byte) (value []byte, reason string) {
	if data == nil {
		return nil, isSQLNull
	}
	for i, s := range column.steps {
		if s.needsJSON() && len(bytes.TrimSpace(data)) == 0 {
			return nil, isBlank
		}
		if s.path != nil {
			// An object or array is fine as long as a later step reads from it.
			data, reason = s.path.find(data, column.scalar && column.yieldsValue(i))
		} else {
			data, reason = r.arena.decode(s.decoder, data)
		}
		if data == nil {
			return nil, reason
		}
	}
	return data, ""
}

// isFailure reports whether a derived column without a value rejects the row, instead of counting as NULL. reason says
// why it has none, as applySteps returned it.
func (p *plan) isFailure(column int, reason string) bool {
	switch {
	case reason == isNotBase64, reason == isNotUUID:
		return true
	case column == p.id: // an event id that is read from a JSON member must be there
		return p.isMember(column)
	case column == p.key: // OUTBOXD_ON_NULL_KEY decides
		return false
	}
	return reason == isInvalid // the column is not valid JSON
}
