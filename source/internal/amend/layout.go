package amend

import (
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
	keyNames    []string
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
	logged := func(i int) bool { return i >= 0 && before[i].State != source.Absent }
	if logged(l.id) && logged(l.payload) && column != l.id && !l.published[column] {
		return false
	}
	return logged(column)
}

func (l *layout) isPatched(u Update) bool {
	return slices.ContainsFunc(u.Patched, func(i int) bool { return l.published[i] })
}

// showsChange reports whether u by itself shows that a published column has changed, other than by an erasure.
func (l *layout) showsChange(u Update) bool {
	if l.payload >= 0 && database.IsEmptyPayload(u.After[l.payload]) {
		return false
	}
	for i, before := range u.Before {
		after := u.After[i]
		if l.published[i] && before.State != source.Absent && after.State != source.Absent && hash(before) != hash(after) {
			return true
		}
	}
	return l.isPatched(u)
}
