package amend

import (
	"bytes"
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// layout locates the database.EventColumns in one version of a table.
type layout struct {
	table       *source.Table
	name        string
	id, payload int    // -1 if there is none
	published   []bool // by column

	changed []bool // by column; scratch space for Editor.applyTo
}

func (e *Editor) layoutOf(t *source.Table) *layout {
	if l := e.layouts[t]; l != nil {
		return l
	}
	if e.layouts == nil || len(e.layouts) > 2*tenant.Limit { // each version of a table is another key
		e.layouts = map[*source.Table]*layout{}
	}
	columns := e.Columns(t)
	l := &layout{table: t, name: t.String(), id: t.Column(columns.ID), payload: t.Column(columns.Payload)}
	for _, c := range t.Columns {
		l.published = append(l.published, slices.Contains(columns.Published, c.Name))
	}
	l.changed = make([]bool, len(t.Columns))
	e.layouts[t] = l
	return l
}

// IDColumn returns the index of a table's row id, or -1.
func (e *Editor) IDColumn(t *source.Table) int { return e.layoutOf(t).id }

// columnOf returns the index in l of another version's column, or -1. Postgres allows DDL inside a transaction.
func (l *layout) columnOf(other *layout, column int) int {
	if l == other {
		return column
	}
	return l.table.Column(other.table.Columns[column].Name)
}

// identifies reports whether a column of Update.Before takes part in finding the row.
//
// If the log has the whole row, it does not say which columns are the primary key. The id alone may not be unique, so
// the published columns are compared too. The others are left out, because a virtual one can change without an update.
func (l *layout) identifies(column int, before []source.Value) bool {
	isWhole := l.hasID(before) && l.payload >= 0 && before[l.payload].State != source.Absent
	if isWhole && column != l.id && !l.published[column] {
		return false
	}
	return before[column].State != source.Absent
}

func (l *layout) hasID(values []source.Value) bool {
	return l.id >= 0 && values[l.id].State == source.Present
}

func (l *layout) hasEmptyPayload(values []source.Value) bool {
	return l.payload >= 0 && database.IsEmptyPayload(values[l.payload])
}

// difference is what an update by itself shows about some columns. That of several is the greatest of theirs.
type difference uint8

const (
	same difference = iota
	unknown
	different
)

// compare returns what u shows about a column. A NULL in Before may stand for any value. It is taken at its word if the
// column is still NULL, because a mere key comes only with an update of that key, which counts as a change anyway.
func (u *Update) compare(column int) difference {
	before, after := u.Before[column], u.After[column]
	switch {
	case after.State == source.Absent:
		return same
	case before.State == source.Null && after.State == source.Null:
		return same
	case before.State != source.Present:
		return unknown
	case after.State == source.Present && bytes.Equal(before.Data, after.Data):
		return same
	}
	return different
}

func (l *layout) comparePublished(u Update) (d difference) {
	for i, published := range l.published {
		if published {
			d = max(d, u.compare(i))
		}
	}
	return d
}
