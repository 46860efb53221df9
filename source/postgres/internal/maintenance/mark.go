package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// marker implements database.Marker. It marks delivered rows with the user's assignment, such as published_at = now().
type marker struct {
	*maintained
	assignment maintain.Assignment
	mapped     []string // the columns that events are made from
	grants     []string // the SQL to suggest if a privilege is missing
}

// Marker implements database.MaintainedTable. assignment is what follows SET, and mapped names the columns that events
// are made from.
func (t *maintained) Marker(ctx context.Context, assignment string, mapped []string) (database.Marker, error) {
	if err := t.requireID(); err != nil {
		return nil, err
	}
	columns := make([]maintain.Column, len(t.columns))
	for i, c := range t.columns {
		columns[i] = maintain.Column{
			Name:       c.Name,
			Quoted:     pgsql.Quote(c.Name),
			StartsNull: c.StartsNull,
			NotNull:    c.NotNull,
			Sorted:     c.Indexed,
			Protected:  t.protectionReason(c, mapped),
		}
	}
	parsed, err := maintain.Postgres.ParseAssignment(assignment, t.name.String(), columns)
	if err != nil {
		return nil, err
	}
	if !t.column(t.outbox.ID.Name).Indexed {
		return nil, maintain.NoIDIndexError(t.name.String(), t.outbox.IDSQL(), pgsql.CreateIndex(t.name, t.partitioned, t.outbox.ID.Name))
	}

	privileges := t.selectPrivilege(parsed.Set) + ", UPDATE (" + strings.Join(parsed.Columns, ", ") + ")"
	m := &marker{maintained: t, assignment: parsed, mapped: mapped, grants: t.grants(privileges)}
	// EXPLAIN checks the expressions, the privileges and the replica identity, and fires no trigger.
	if _, err := t.query(ctx, "EXPLAIN "+m.update(m.versionSQL()+" IS NOT NULL")); err != nil {
		return nil, m.explainMark(err)
	}
	return m, nil
}

// protectionReason says why marking must not assign to a column, or returns "".
func (t *maintained) protectionReason(c column, mapped []string) string {
	switch {
	case c.Name == t.outbox.ID.Name, slices.Contains(mapped, c.Name):
		return maintain.ProtectedMapped
	case c.InPartitionKey: // a row that moves to another partition is logged as an insert
		return maintain.ProtectedPartition
	case slices.Contains(t.keyColumns, c.Name):
		return maintain.ProtectedKey
	case c.Name == t.outbox.Created.Name:
		return maintain.ProtectedCreation
	case maintain.Postgres.Mentions(t.rowFilter, c.Name):
		return "used in the publication's row filter"
	}
	return ""
}

type acceptFunc = func(id []byte, row *source.Row) bool

// Mark implements database.Marker.
func (m *marker) Mark(ctx context.Context, ids [][]byte, accept acceptFunc) (database.MarkResult, error) {
	if len(ids) == 0 {
		return database.MarkResult{}, nil
	}
	if err := m.examineLeaves(ctx); err != nil {
		return database.MarkResult{}, err
	}

	// The transaction keeps TRUNCATE out, after which another row could have the same location.
	var selection maintain.Selection
	var updated [][]byte
	err := m.inTransaction(ctx, func() (err error) {
		where := m.idCondition(ids) + " AND " + m.assignment.Unmarked
		examine := func(leading [][]byte, row *source.Row) error {
			id, err := pgoutput.DecodeText(m.outbox.ID, leading[0])
			selection.Add(id, string(leading[1]), accept(id, row))
			return err
		}
		if err := m.readValues(ctx, []string{m.outbox.IDSQL(), m.versionSQL()}, m.mapped, where, examine); err != nil {
			return m.explain(err, "mark the rows of", m.grants)
		}
		if len(selection.IDs) > 0 {
			updated, err = m.markVersions(ctx, selection.IDs, selection.Keys)
		}
		return err
	})
	if err != nil {
		return database.MarkResult{}, err
	}
	return m.outcome(ctx, selection.WithoutRefused(ids), updated)
}

// MarkListed implements database.Marker. A row with the same id, location and xmin has not been written since.
func (m *marker) MarkListed(ctx context.Context, rows []database.Candidate, accept acceptFunc) (database.MarkResult, error) {
	ids := maintain.IDsOf(rows)
	if len(rows) == 0 || m.versionSQL() != keySQL {
		return m.Mark(ctx, ids, accept)
	}
	if err := m.examineLeaves(ctx); err != nil {
		return database.MarkResult{}, err
	}
	versions := make([]string, len(rows))
	for i := range rows {
		versions[i] = rows[i].Key
	}
	updated, err := m.markVersions(ctx, ids, versions)
	if err != nil {
		return database.MarkResult{}, err
	}
	return m.outcome(ctx, ids, updated)
}

// examineLeaves must precede an UPDATE, which overwrites the xmin that reveals an earlier row; see attachNote. The rows
// were delivered before the call, so the catalog already shows their leaves.
func (m *marker) examineLeaves(ctx context.Context) error {
	return m.explain(m.examiner.noteAttachments(ctx), "read", m.grants)
}

// markVersions marks the accepted versions of some rows, and so passes over a row that has changed since. It returns the
// ids of those that it has marked.
func (m *marker) markVersions(ctx context.Context, ids [][]byte, versions []string) (updated [][]byte, _ error) {
	where := m.idCondition(ids) + " AND " + m.versionSQL() + " = ANY (" + table.ArrayLiteral(versions) + ")"
	updated = make([][]byte, 0, len(ids))
	err := m.eachID(ctx, m.update(where), func(id []byte, _ [][]byte) { updated = append(updated, id) })
	return updated, err
}

// outcome looks up the rows that were not updated, to learn whether each exists and is still unmarked.
func (m *marker) outcome(ctx context.Context, ids, updated [][]byte) (database.MarkResult, error) {
	return maintain.Outcome(ids, updated, func(ids [][]byte, found func(id []byte, unmarked bool)) error {
		query := fmt.Sprintf("SELECT %s, %s FROM %s WHERE %s",
			m.outbox.IDSQL(), m.assignment.Unmarked, m.from, m.idCondition(ids))
		return m.eachID(ctx, query, func(id []byte, row [][]byte) { found(id, string(row[1]) == "t") })
	})
}

// versionSQL returns the expression that identifies one version of a row. A role with column privileges need not be
// allowed to read a row's location.
func (m *marker) versionSQL() string {
	if len(m.hidden) > 0 {
		return "concat_ws(' ', xmin, " + m.outbox.IDSQL() + ")"
	}
	return keySQL
}

// update returns the statement that marks the unmarked rows that satisfy where, and returns their ids. It skips rows
// that another transaction has locked, so that it does not wait for the application.
func (m *marker) update(where string) string {
	const statement = `UPDATE %s SET %s
		WHERE %s = ANY (ARRAY(SELECT %[3]s FROM %[1]s WHERE %[4]s AND %[5]s FOR NO KEY UPDATE SKIP LOCKED))
		  AND %[4]s AND %[5]s
		RETURNING %[3]s`
	return fmt.Sprintf(statement, m.from, m.assignment.Set, m.outbox.IDSQL(), where, m.assignment.Unmarked)
}

// eachID runs a statement whose first result column is the id, in the application's time zone.
func (m *marker) eachID(ctx context.Context, statement string, visit func(id []byte, row [][]byte)) error {
	rows, err := m.query(ctx, m.useDefaultZone(), statement)
	if err != nil {
		return m.explainMark(err)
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

// idCondition returns the condition for the rows with these ids. A nil id is NULL, which matches no row.
func (m *marker) idCondition(ids [][]byte) string {
	texts := make([]string, 0, len(ids))
	for _, id := range ids {
		if id != nil {
			texts = append(texts, table.IDText(m.outbox.ID, id))
		}
	}
	return m.outbox.IDSQL() + " = ANY (" + table.ArrayLiteral(texts) + ")"
}

// explainMark translates the error of a marking statement. It blames the assignment for an invalid value or statement.
func (m *marker) explainMark(err error) error {
	invalid := client.HasCode(err, "22", "42", "0A") // data exception, syntax or access error, feature not supported
	// These are in class 42 too: an insufficient replica identity, a dropped table and a missing privilege.
	hasOtherCause := client.HasCode(err, "42P10", "42P01") || client.PermissionDenied(err)
	if invalid && !hasOtherCause {
		return maintain.AssignmentError(m.name.String(), err)
	}
	return m.explainWrite(err, "mark the rows of", m.grants)
}
