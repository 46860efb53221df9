package client

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// fromTables completes a query of one table's row. Its parameters are the database and the table.
const fromTables = " FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?"

// TableProperty returns one column of t's row in information_schema.TABLES, or "" if there is no row.
func (q *Session) TableProperty(ctx context.Context, t sqltext.TableName, column string) (string, error) {
	return q.QueryValue(ctx, "SELECT "+column+fromTables, t.Schema, t.Name)
}

// TouchTable selects no rows from t, to find out whether it exists and is readable.
func (q *Session) TouchTable(ctx context.Context, t sqltext.TableName) error {
	_, err := q.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s LIMIT 0", t))
	return err
}

// RequireVisible fails if information_schema does not list t. Call it before concluding anything from an empty result:
// the server leaves out a table that does not exist, and one on which the user has no privilege.
func (q *Session) RequireVisible(ctx context.Context, t sqltext.TableName) error {
	name, err := q.TableProperty(ctx, t, "TABLE_NAME")
	if err != nil {
		return fmt.Errorf("inspect table %s: %w", t, err)
	}
	if name == "" {
		return q.explainAbsence(ctx, t)
	}
	return nil
}

// explainAbsence returns the error for a table that information_schema has left out. It is a fault if the table is
// missing or forbidden.
func (q *Session) explainAbsence(ctx context.Context, t sqltext.TableName) error {
	err := q.TouchTable(ctx, t)
	switch {
	case IsMissingTable(err):
		return fault.Config(fault.CodeTableMissing, "create the table, or correct OUTBOXD_TABLES", ServerCause(err),
			"table %s does not exist", t)
	case IsSelectDenied(err):
		fix := fmt.Sprintf("GRANT SELECT ON %s TO %s", t, q.Server().QuotedAccount())
		return fault.Config(fault.CodeGrantMissing, fix, ServerCause(err), "the user has no SELECT privilege on %s", t)
	case err != nil:
		return fmt.Errorf("inspect table %s: %w", t, err)
	}
	// A session keeps some privileges of a user that was dropped. The next one logs in again.
	return fmt.Errorf("the server did not describe table %s: it was just replaced, or the user was just changed", t)
}

// Columns returns t's current columns in table order. There is at least one.
func (q *Session) Columns(ctx context.Context, t sqltext.TableName) ([]binlog.ColumnDefinition, error) {
	r, err := q.Query(ctx, `SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, COALESCE(CHARACTER_SET_NAME, 'binary'),
		CHARACTER_OCTET_LENGTH, NUMERIC_PRECISION, NUMERIC_SCALE, DATETIME_PRECISION, IS_NULLABLE
		FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?
		ORDER BY ORDINAL_POSITION`, t.Schema, t.Name)
	if err != nil {
		return nil, fmt.Errorf("read the columns of %s: %w", t, err)
	}
	if r.RowNumber() == 0 {
		return nil, q.explainAbsence(ctx, t)
	}
	columns := make([]binlog.ColumnDefinition, r.RowNumber())
	for i := range columns {
		columns[i] = binlog.ColumnDefinition{
			Name:       r.Text(i, 0),
			DataType:   r.Text(i, 1),
			ColumnType: r.Text(i, 2),
			Charset:    r.Text(i, 3),
			Octets:     int(r.Int(i, 4)),
			Precision:  int(r.Int(i, 5)),
			Scale:      int(r.Int(i, 6)),
			Fraction:   int(r.Int(i, 7)),
			NotNull:    r.Text(i, 8) == "NO",
		}
	}
	return columns, nil
}

// hashColumns returns the hidden columns that MariaDB appends to a table, one for each unique key that is too long
// for an index. They appear only in the binlog.
func (q *Session) hashColumns(ctx context.Context, t sqltext.TableName) ([]binlog.ColumnDefinition, error) {
	r, err := q.Query(ctx, `SELECT DISTINCT INDEX_NAME FROM information_schema.STATISTICS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND NON_UNIQUE = 0 AND INDEX_TYPE = 'HASH'`, t.Schema, t.Name)
	if err != nil {
		return nil, fmt.Errorf("read the indexes of %s: %w", t, err)
	}
	columns := make([]binlog.ColumnDefinition, r.RowNumber())
	for i := range columns {
		columns[i] = binlog.HashColumn(i + 1)
	}
	return columns, nil
}

// Index is a B-tree index.
type Index struct {
	Name         string
	Columns      []string
	Unique       bool // unique, and no column is nullable
	WholeColumns bool // no column prefixes or expressions
}

// Indexes returns t's B-tree indexes: the primary key first, then the unique ones.
func (q *Session) Indexes(ctx context.Context, t sqltext.TableName) ([]Index, error) {
	r, err := q.Query(ctx, `SELECT INDEX_NAME, NON_UNIQUE, COALESCE(COLUMN_NAME, ''), SUB_PART, NULLABLE
		FROM information_schema.STATISTICS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND INDEX_TYPE = 'BTREE'
		ORDER BY INDEX_NAME <> 'PRIMARY', NON_UNIQUE, INDEX_NAME, SEQ_IN_INDEX`, t.Schema, t.Name)
	if err != nil {
		return nil, fmt.Errorf("read the indexes of %s: %w", t, err)
	}
	if r.RowNumber() == 0 {
		return nil, q.RequireVisible(ctx, t)
	}

	var all []Index
	for i := range r.RowNumber() { // one row for each column of each index
		name := r.Text(i, 0)
		unique := r.Text(i, 1) == "0"
		column := r.Text(i, 2) // "" for an expression
		noPrefix, _ := r.IsNull(i, 3)
		nullable := r.Text(i, 4) == "YES"

		if len(all) == 0 || all[len(all)-1].Name != name {
			all = append(all, Index{Name: name, Unique: unique, WholeColumns: true})
		}
		index := &all[len(all)-1]
		index.Columns = append(index.Columns, column)
		if !noPrefix || column == "" {
			index.WholeColumns = false
		}
		if nullable {
			index.Unique = false
		}
	}
	return all, nil
}
