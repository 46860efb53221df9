package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// marker implements database.Marker.
type marker struct {
	*maintained
	assignment maintain.Assignment
	mapped     []string // the columns that events are built from
	byID       string   // the table's name in SQL, with a hint that forces the index on the id column
	grants     []string // what to suggest if a privilege is missing
}

// Marker validates an assignment, which is a SET clause. mapped names the columns that events are built from.
func (t *maintained) Marker(ctx context.Context, assignment string, mapped []string) (database.Marker, error) {
	parsed, err := t.parseAssignment(assignment, mapped)
	if err != nil {
		return nil, err
	}
	if err := t.requireKey(); err != nil {
		return nil, err
	}
	index := t.indexOn(t.outbox.ID.Name)
	if index.Name == "" {
		return nil, maintain.NoIDIndexError(t.name.String(), t.outbox.IDSQL(),
			fmt.Sprintf("ALTER TABLE %s ADD INDEX (%s);", t.name, t.outbox.IDSQL()))
	}

	t.findHidden(ctx)
	m := &marker{
		maintained: t,
		assignment: parsed,
		mapped:     mapped,
		byID:       t.withIndex(index),
		grants:     []string{t.grant(t.selectPrivilege(parsed.Set)+", UPDATE ("+strings.Join(parsed.Columns, ", ")+")", t.name)},
	}
	// EXPLAIN checks the expressions and the privileges.
	if err := t.exec(ctx, "EXPLAIN "+m.updateSQL("FALSE")); err != nil {
		return nil, m.explain(err)
	}
	if readable := t.hidden.Readable(t.key.Columns); len(readable) < len(t.key.Columns) {
		return nil, maintain.GrantError(t.account, "mark the rows of", t.name.String(), m.grants, nil)
	}
	return m, nil
}

// parseAssignment parses a SET clause, which must not assign a protected column (see whyProtected). It extends the
// clause so that the server does not change such a column on its own either.
func (t *maintained) parseAssignment(text string, mapped []string) (maintain.Assignment, error) {
	columns := make([]maintain.Column, len(t.columns))
	for i, c := range t.columns {
		columns[i] = maintain.Column{
			Name:       c.Name,
			Quoted:     c.quoted(),
			StartsNull: !c.NotNull && !c.hasDefault,
			NotNull:    c.NotNull,
			Protected:  t.whyProtected(c, mapped),
		}
	}
	parsed, err := maintain.MySQL.ParseAssignment(text, t.name.String(), columns)
	if err != nil {
		return maintain.Assignment{}, err
	}

	for i, c := range t.columns {
		if c.setOnUpdate && columns[i].Protected != "" {
			// Assigning a column to itself suppresses its ON UPDATE CURRENT_TIMESTAMP.
			parsed.Set += ", " + c.quoted() + " = " + c.quoted()
			parsed.Columns = append(parsed.Columns, c.quoted())
		}
	}
	return parsed, nil
}

// whyProtected returns the reason why marking must not change a column, or "" if it may.
func (t *maintained) whyProtected(c column, mapped []string) string {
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

func (m *marker) updateSQL(where string) string {
	return fmt.Sprintf("UPDATE %s SET %s WHERE %s AND %s%s",
		m.byID, m.assignment.Set, where, m.assignment.Unmarked, noLimit)
}

type acceptFunc = func(id []byte, row *source.Row) bool

// Mark implements database.Marker.
func (m *marker) Mark(ctx context.Context, ids [][]byte, accept acceptFunc) (database.MarkResult, error) {
	if len(ids) == 0 {
		return database.MarkResult{}, nil
	}
	var selection maintain.Selection
	err := m.inTransaction(ctx, func() error {
		var updates []string
		for chunk := range slices.Chunk(ids, maxKeys) {
			where, err := m.lockChunk(ctx, chunk, accept, &selection)
			if err != nil {
				return err
			}
			if where != "" {
				updates = append(updates, m.updateSQL(where))
			}
		}
		if len(updates) > 0 && !m.usesUTC {
			updates = slices.Insert(updates, 0, inDefaultZone)
		}
		return m.exec(ctx, updates...)
	})
	if err != nil {
		return database.MarkResult{}, m.explain(err)
	}

	// A row that was not updated is locked, marked already or not visible. Reading it without a lock tells which.
	ids = selection.WithoutRefused(ids)
	return maintain.Outcome(ids, selection.IDs, func(rest [][]byte, found func(id []byte, unmarked bool)) error {
		rows, err := m.query(ctx, fmt.Sprintf("SELECT %s, %s FROM %s WHERE %s",
			m.outbox.IDSQL(), m.assignment.Unmarked, m.byID, m.outbox.IDIn(rest)))
		for _, row := range rows {
			found(row[0], string(row[1]) == "1")
		}
		return m.explain(err)
	})
}

// MarkListed implements database.Marker. An update leaves a row's Key as it is, so the rows must be read again.
func (m *marker) MarkListed(ctx context.Context, rows []database.Candidate, accept acceptFunc) (database.MarkResult, error) {
	return m.Mark(ctx, maintain.IDsOf(rows), accept)
}

// lockChunk locks the unmarked rows with these ids, and adds them to selection. It returns the condition for the
// accepted ones, or "". Where the server has SKIP LOCKED, it passes over the rows that another transaction has locked.
func (m *marker) lockChunk(ctx context.Context, ids [][]byte, accept acceptFunc, selection *maintain.Selection) (where string, _ error) {
	earlier := len(selection.IDs)
	from := fmt.Sprintf("%s WHERE %s AND %s%s", m.byID, m.outbox.IDIn(ids), m.assignment.Unmarked, m.forUpdate)
	err := m.readValues(ctx, m.mapped, from, func(found database.Candidate, row *source.Row) error {
		selection.Add(found.ID, found.Key, accept(found.ID, row))
		return nil
	})
	if err != nil || len(selection.IDs) == earlier {
		return "", err
	}
	where = m.outbox.IDIn(selection.IDs[earlier:])
	if !slices.Equal(m.key.Columns, []string{m.outbox.ID.Name}) { // a refused row may have the id of an accepted one
		where += " AND (" + m.keyMatches(selection.Keys[earlier:], equalsInAnyZone) + ")"
	}
	return where, nil
}

// explain blames the user's assignment if the server rejected the SQL or a value.
func (m *marker) explain(err error) error {
	code := client.ErrorCode(err)
	denied := client.IsSelectDenied(err) || code == mysql.ER_DBACCESS_DENIED_ERROR
	invalid := client.IsInvalidSQL(err) && !denied // a missing privilege has the SQLSTATE of a syntax error
	if invalid || code == mysql.WARN_DATA_TRUNCATED {
		return maintain.AssignmentError(m.name.String(), client.ServerCause(err))
	}
	return m.maintained.explain(err, "mark the rows of", m.grants)
}
