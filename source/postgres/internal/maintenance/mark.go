package maintenance

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// marker implements source.Marker.
type marker struct {
	*maintained
	assignment maintain.Assignment
	grants     []string
}

func (t *maintained) Marker(ctx context.Context, assignment string, mapped []string) (source.Marker, error) {
	if err := t.requireID(); err != nil {
		return nil, err
	}
	columns := make([]maintain.Column, len(t.columns))
	for i, c := range t.columns {
		columns[i] = maintain.Column{Name: c.Name, Quoted: pgsql.Quote(c.Name), StartsNull: c.StartsNull, Protected: t.protected(c, mapped)}
	}
	a, err := maintain.Postgres.ParseAssignment(assignment, t.name.String(), columns)
	if err != nil {
		return nil, err
	}
	if id := t.outbox.IDSQL(); !t.column(t.outbox.ID.Name).Indexed {
		return nil, maintain.NoIDIndexError(t.name.String(), id, t.createIndex(t.outbox.ID.Name))
	}
	m := &marker{maintained: t, assignment: a, grants: t.grants("SELECT, UPDATE (" + strings.Join(a.Columns, ", ") + ")")}
	// EXPLAIN checks the expressions, the privileges and the replica identity, and fires no trigger.
	if _, err := t.query(ctx, "EXPLAIN "+m.update("xmin IS NOT NULL")); err != nil {
		return nil, m.explain(err)
	}
	return m, nil
}

// protected returns maintain.Column.Protected.
func (t *maintained) protected(c column, mapped []string) string {
	switch {
	case c.Name == t.outbox.ID.Name, slices.Contains(mapped, c.Name):
		return maintain.ProtectedMapped
	case c.Partitions: // a row that moves to another partition is logged as an insert
		return maintain.ProtectedPartition
	case slices.Contains(t.key, c.Name):
		return maintain.ProtectedKey
	case c.Name == t.outbox.Created.Name:
		return maintain.ProtectedCreation
	case maintain.Postgres.Mentions(t.rowFilter, c.Name):
		return "used in the publication's row filter"
	}
	return ""
}

func (m *marker) update(where string) string {
	return fmt.Sprintf(`UPDATE %s SET %s WHERE %s = ANY (ARRAY(SELECT %[3]s FROM %[1]s WHERE %[4]s AND %[5]s FOR NO KEY UPDATE SKIP LOCKED)) AND %[5]s RETURNING %[3]s`,
		m.from(), m.assignment.Set, m.outbox.IDSQL(), where, m.assignment.Unmarked)
}

func (m *marker) Mark(ctx context.Context, ids [][]byte) (source.MarkResult, error) {
	if len(ids) == 0 {
		return source.MarkResult{}, nil
	}
	// The rows were delivered before this call, so the catalog shows their partitions.
	if err := m.history.noteAttachments(ctx); err != nil {
		return source.MarkResult{}, m.maintained.explain(err, "read", m.grants)
	}
	var updated [][]byte
	if err := m.eachID(ctx, m.update(m.hasID(ids)), func(id []byte, _ [][]byte) { updated = append(updated, id) }); err != nil {
		return source.MarkResult{}, err
	}
	return maintain.Outcome(ids, updated, func(ids [][]byte, found func([]byte, bool)) error {
		query := fmt.Sprintf("SELECT %s, %s FROM %s WHERE %s", m.outbox.IDSQL(), m.assignment.Unmarked, m.from(), m.hasID(ids))
		return m.eachID(ctx, query, func(id []byte, row [][]byte) { found(id, string(row[1]) == "t") })
	})
}

// eachID runs a statement whose first result column is the id, in the application's time zone.
func (m *marker) eachID(ctx context.Context, statement string, visit func(id []byte, row [][]byte)) error {
	rows, err := m.query(ctx, m.useDefaultZone(), statement)
	if err != nil {
		return m.explain(err)
	}
	for _, row := range rows {
		id, err := pgoutput.DecodeText(m.outbox.ID, row[0])
		if err != nil {
			return err
		}
		visit(id, row)
	}
	return nil
}

func (m *marker) hasID(ids [][]byte) string {
	texts := make([]string, 0, len(ids))
	for _, id := range ids {
		switch {
		case id == nil:
		case m.outbox.ID.Kind == source.Bytes:
			texts = append(texts, `\x`+hex.EncodeToString(id))
		default:
			texts = append(texts, string(id))
		}
	}
	return m.outbox.IDSQL() + " = ANY (" + table.ArrayLiteral(texts) + ")"
}

func (m *marker) explain(err error) error {
	// These are invalid values and statements. 42P10 is about the replica identity, and 42P01 a dropped table.
	if inClass(err, "22", "42", "0A") && !inClass(err, "42P10", "42P01") && !client.PermissionDenied(err) {
		return maintain.AssignmentError(m.name.String(), err)
	}
	return m.explainWrite(err, "mark the rows of", m.grants)
}
