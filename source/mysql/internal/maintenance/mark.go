package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// marker implements source.Marker.
type marker struct {
	*maintained
	assignment maintain.Assignment
	byID       string // the table, with the id column's index
	grants     []string
}

func (t *maintained) Marker(ctx context.Context, assignment string, mapped []string) (source.Marker, error) {
	columns := make([]maintain.Column, len(t.columns))
	for i, c := range t.columns {
		columns[i] = maintain.Column{Name: c.Name, Quoted: c.quoted(), StartsNull: !c.NotNull && !c.hasDefault, Protected: t.protected(c, mapped)}
	}
	a, err := maintain.MySQL.ParseAssignment(assignment, t.name.String(), columns)
	if err != nil {
		return nil, err
	}
	for i, c := range t.columns {
		if c.setOnUpdate && columns[i].Protected != "" { // assigning it suppresses ON UPDATE CURRENT_TIMESTAMP
			a.Set, a.Columns = a.Set+", "+c.quoted()+" = "+c.quoted(), append(a.Columns, c.quoted())
		}
	}
	if err := t.requireKey(); err != nil {
		return nil, err
	}
	index := t.indexOn(t.outbox.ID.Name)
	if index.Name == "" {
		return nil, maintain.NoIDIndexError(t.name.String(), t.outbox.IDSQL(), fmt.Sprintf("ALTER TABLE %s ADD INDEX (%s);", t.name, t.outbox.IDSQL()))
	}
	m := &marker{maintained: t, assignment: a, byID: t.through(index), grants: []string{t.grant("SELECT, UPDATE ("+strings.Join(a.Columns, ", ")+")", t.name)}}
	// EXPLAIN checks the expressions and the privileges.
	if err := t.exec(ctx, "EXPLAIN "+m.update("FALSE")); err != nil {
		return nil, m.explain(err)
	}
	return m, nil
}

// protected returns maintain.Column.Protected.
func (t *maintained) protected(c column, mapped []string) string {
	switch {
	case c.Name == t.outbox.ID.Name, slices.Contains(mapped, c.Name):
		return maintain.ProtectedMapped
	case maintain.MySQL.Mentions(t.partitioning, c.Name):
		return maintain.ProtectedPartition
	case slices.Contains(t.key.Columns, c.Name):
		return maintain.ProtectedKey
	case c.Name == t.outbox.Created.Name:
		return maintain.ProtectedCreation
	}
	return ""
}

func (m *marker) update(where string) string {
	return fmt.Sprintf("UPDATE %s SET %s WHERE %s AND %s%s", m.byID, m.assignment.Set, where, m.assignment.Unmarked, noLimit)
}

func (m *marker) Mark(ctx context.Context, ids [][]byte) (source.MarkResult, error) {
	if len(ids) == 0 {
		return source.MarkResult{}, nil
	}
	var updated [][]byte
	err := m.inTransaction(ctx, func() error {
		for chunk := range slices.Chunk(ids, maxKeys) {
			locked, err := m.markChunk(ctx, chunk)
			if err != nil {
				return err
			}
			updated = append(updated, locked...)
		}
		return nil
	})
	if err != nil {
		return source.MarkResult{}, m.explain(err)
	}
	return maintain.Outcome(ids, updated, func(ids [][]byte, found func([]byte, bool)) error {
		rows, err := m.query(ctx, fmt.Sprintf("SELECT %s, %s FROM %s WHERE %s", m.outbox.IDSQL(), m.assignment.Unmarked, m.byID, m.outbox.IDIn(ids)))
		for _, row := range rows {
			found(row[0], string(row[1]) == "1")
		}
		return m.explain(err)
	})
}

// markChunk returns the ids of the rows that it updated.
func (m *marker) markChunk(ctx context.Context, ids [][]byte) (locked [][]byte, err error) {
	rows, err := m.query(ctx, fmt.Sprintf("SELECT %s FROM %s WHERE %s AND %s%s", m.outbox.IDSQL(), m.byID, m.outbox.IDIn(ids), m.assignment.Unmarked, m.forUpdate))
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	for _, row := range rows {
		locked = append(locked, row[0])
	}
	return locked, m.inDefaultZone(ctx, m.update(m.outbox.IDIn(locked)))
}

func (m *marker) explain(err error) error {
	code := client.ErrorCode(err)
	denied := client.IsSelectDenied(err) || code == mysql.ER_DBACCESS_DENIED_ERROR
	if (client.IsInvalidSQL(err) && !denied) || code == mysql.WARN_DATA_TRUNCATED {
		return maintain.AssignmentError(m.name.String(), client.ServerCause(err))
	}
	return m.maintained.explain(err, "mark the rows of", m.grants)
}
