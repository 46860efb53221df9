package client

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/tenant"
)

// Catalog queries table metadata while a stream is open. Each call uses a connection of its own.
type Catalog struct{ client *Client }

// Catalog returns the catalog of c's server.
func (c *Client) Catalog() Catalog { return Catalog{c} }

// withSession runs query on a session of its own, within ConnectTimeout.
func withSession[T any](ctx context.Context, c *Client, query func(context.Context, *Session) (T, error)) (result T, err error) {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()
	q, err := c.Connect(ctx)
	if err != nil {
		return result, err
	}
	defer q.Disconnect()
	return query(ctx, q)
}

// TableExists reports whether t exists. It returns a privilege error if the server hides that from this user.
func (c Catalog) TableExists(ctx context.Context, t sqltext.TableName) (bool, error) {
	return withSession(ctx, c.client, func(ctx context.Context, q *Session) (bool, error) {
		// information_schema comes first because it does not wait for metadata locks.
		name, err := q.TableProperty(ctx, t, "TABLE_NAME")
		if err == nil && name == "" { // the table is missing or hidden, and only a SELECT tells which
			err = q.TouchTable(ctx, t)
		}
		if IsMissingTable(err) {
			return false, nil
		}
		return err == nil, err
	})
}

// IsLogged reports whether t passes the server's binlog filters.
func (c Catalog) IsLogged(ctx context.Context, t sqltext.TableName) (bool, error) {
	return withSession(ctx, c.client, func(ctx context.Context, q *Session) (bool, error) {
		status, err := q.showBinlogStatus(ctx)
		if err != nil {
			return false, fmt.Errorf("query the binlog status: %w", err)
		}
		return status.logs(t.Schema), nil
	})
}

// ListTenants is Session.ListTenants on a connection of its own.
func (c Catalog) ListTenants(ctx context.Context, s *tenant.Selector) ([]sqltext.TableName, error) {
	return withSession(ctx, c.client, func(ctx context.Context, q *Session) ([]sqltext.TableName, error) {
		return q.ListTenants(ctx, s)
	})
}

// CharsetTable has the server convert every code of a character set.
func (c Catalog) CharsetTable(ctx context.Context, name string) (binlog.CharsetTable, error) {
	return withSession(ctx, c.client, func(ctx context.Context, q *Session) (binlog.CharsetTable, error) {
		return binlog.LoadCharsetTable(name, func(codes []byte) (string, error) {
			return q.QueryValue(ctx, fmt.Sprintf("SELECT CONVERT(_%s x'%x' USING utf8mb4)", name, codes))
		})
	})
}

// BinlogColumns returns the columns that t's row events currently have. written is when the row that the caller wants
// to decode was logged.
//
// It fails if the table was created or rebuilt since then, because its columns may differ from those of the row. That
// check is skipped if written is zero, and on MariaDB, whose CREATE_TIME is a file's change time and moves with chmod.
func (c Catalog) BinlogColumns(ctx context.Context, t sqltext.TableName, written time.Time) ([]binlog.ColumnDefinition, error) {
	mariaDB := c.client.Server.MariaDB
	return withSession(ctx, c.client, func(ctx context.Context, q *Session) ([]binlog.ColumnDefinition, error) {
		r, err := q.Query(ctx, "SELECT UNIX_TIMESTAMP(CREATE_TIME)"+fromTables, t.Schema, t.Name)
		if err != nil {
			return nil, fmt.Errorf("inspect table %s: %w", t, err)
		}
		if r.RowNumber() == 0 { // missing, or hidden from a user who lost the privilege
			if err := q.explainAbsence(ctx, t); !IsMissingTable(err) {
				return nil, err
			}
			return nil, SchemaUnknownError(t, "it is gone")
		}

		if created := r.Int(0, 0); !mariaDB && !written.IsZero() && created > written.Unix() {
			why := fmt.Sprintf("it was created or rebuilt at %s by a statement that is not in the binlog",
				time.Unix(created, 0).UTC().Format(time.RFC3339))
			return nil, SchemaUnknownError(t, why, created)
		}

		columns, err := q.Columns(ctx, t)
		if IsMissingTable(err) {
			return nil, SchemaUnknownError(t, "it is gone")
		}
		if err != nil {
			return nil, err
		}
		if !mariaDB {
			return columns, nil
		}
		hidden, err := q.hashColumns(ctx, t) // MariaDB logs a hidden column for each long unique key
		return append(columns, hidden...), err
	})
}

// Describe returns the current definitions of the tables, which include every statement that was logged before the
// call. It omits a table that is missing, unreadable or locked.
func (c Catalog) Describe(ctx context.Context, tables []sqltext.TableName) (*schema.Set, error) {
	const tablesPerSession = 100 // a session has a time limit
	set := new(schema.Set)
	for some := range slices.Chunk(tables, tablesPerSession) {
		_, err := withSession(ctx, c.client, func(ctx context.Context, q *Session) (struct{}, error) {
			return struct{}{}, q.describeAll(ctx, some, set)
		})
		if err != nil {
			return nil, err
		}
	}
	return set, nil
}

// describeAll adds the definitions of the tables to set. It omits a table for which the server returns an error.
func (q *Session) describeAll(ctx context.Context, tables []sqltext.TableName, set *schema.Set) error {
	if _, err := q.run(ctx, "SET @lock_wait_timeout = @@lock_wait_timeout, SESSION lock_wait_timeout = 1"); err != nil {
		return fmt.Errorf("read the definitions of the tables: %w", err)
	}
	for _, t := range tables {
		if err := q.describe(ctx, t, set); err != nil && !fromServer(err) {
			q.reusable = false
			return fmt.Errorf("read the definition of %s: %w", t, err)
		}
	}
	if q.reusable { // one round trip saves the next caller a login
		_, _ = q.run(ctx, "SET SESSION lock_wait_timeout = @lock_wait_timeout") // a failure makes the session unfit for reuse
	}
	return nil
}

// DescribeLocked is Catalog.Describe for tables that q's open transaction has read, and so has locked. Another session
// would queue behind any DDL that waits for q (I10).
func (q *Session) DescribeLocked(ctx context.Context, tables []sqltext.TableName) (*schema.Set, error) {
	set := new(schema.Set)
	for _, t := range tables {
		if err := q.describe(ctx, t, set); err != nil {
			return nil, fmt.Errorf("read the definition of %s: %w", t, err)
		}
	}
	return set, nil
}

// describe adds the definition of t to set, unless the table has disappeared.
func (q *Session) describe(ctx context.Context, t sqltext.TableName, set *schema.Set) error {
	// A DDL statement is written to the binlog before its effect is visible, and locks the table until then.
	// TouchTable selects from the table, and so waits for that lock.
	if err := q.TouchTable(ctx, t); err != nil {
		return err
	}

	// A collation's name begins with that of its character set.
	const selectCharsets = `SELECT SUBSTRING_INDEX(TABLE_COLLATION, '_', 1),
		(SELECT DEFAULT_CHARACTER_SET_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = ? LIMIT 1)` + fromTables
	r, err := q.Query(ctx, selectCharsets, t.Schema, t.Schema, t.Name)
	if err != nil {
		return err
	}
	if r.RowNumber() == 0 {
		return nil
	}
	tableCharset := r.Text(0, 0)
	databaseCharset := r.Text(0, 1)

	columns, err := q.Columns(ctx, t)
	if err != nil {
		return err
	}
	t = q.Server().BinlogName(t)
	set.Put(schema.Table{Name: t, Charset: tableCharset, Columns: schema.ColumnsOf(columns)})
	set.PutDatabase(t.Schema, databaseCharset)
	return nil
}

// fromTables completes a query of one table's row. Its parameters are the database and the table.
const fromTables = " FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?"

// TableProperty returns one column of t's row in information_schema.TABLES, or "" if there is no row.
func (q *Session) TableProperty(ctx context.Context, t sqltext.TableName, column string) (string, error) {
	return q.QueryValue(ctx, "SELECT "+column+fromTables, t.Schema, t.Name)
}

// Engine returns the storage engine of t, which must not be a view.
func (q *Session) Engine(ctx context.Context, t sqltext.TableName) (string, error) {
	engine, err := q.TableProperty(ctx, t, "ENGINE")
	if err != nil {
		return "", fmt.Errorf("inspect table %s: %w", t, err)
	}
	if engine == "" {
		return "", q.explainAbsence(ctx, t)
	}
	return engine, nil
}

// TouchTable selects no rows from t, to find out whether it exists and is readable.
func (q *Session) TouchTable(ctx context.Context, t sqltext.TableName) error {
	_, err := q.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s LIMIT 0", t))
	return err
}

// requireVisible fails if information_schema does not list t. Call it before concluding anything from an empty result:
// the server leaves out a table that does not exist, and one on which the user has no privilege.
func (q *Session) requireVisible(ctx context.Context, t sqltext.TableName) error {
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
		return fault.Config(fault.CodeTableMissing, "Create the table, or correct OUTBOXD_TABLES.", ServerCause(err),
			"table %s does not exist", t)
	case IsSelectDenied(err):
		return q.Server().SelectDeniedError(t, err, "")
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
	all, err := q.listIndexes(ctx, t)
	if err != nil || len(all) > 0 {
		return all, err
	}
	if err := q.requireVisible(ctx, t); err != nil {
		return nil, err
	}
	return q.listIndexes(ctx, t) // a migration may have created the table between the two queries above
}

func (q *Session) listIndexes(ctx context.Context, t sqltext.TableName) ([]Index, error) {
	r, err := q.Query(ctx, `SELECT INDEX_NAME, NON_UNIQUE, COALESCE(COLUMN_NAME, ''), SUB_PART, NULLABLE
		FROM information_schema.STATISTICS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND INDEX_TYPE = 'BTREE'
		ORDER BY INDEX_NAME <> 'PRIMARY', NON_UNIQUE, INDEX_NAME, SEQ_IN_INDEX`, t.Schema, t.Name)
	if err != nil {
		return nil, fmt.Errorf("read the indexes of %s: %w", t, err)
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

const selectUserTables = `SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES
	WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')
	AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')`

// ListTenants returns the tenants, sorted, and spelled as in the binlog. The server hides those on which the user has
// no privilege.
func (q *Session) ListTenants(ctx context.Context, s *tenant.Selector) (tenants []sqltext.TableName, _ error) {
	if s == nil { // no pattern is configured
		return nil, nil
	}
	setting, err := q.QueryValue(ctx, "SELECT @@lower_case_table_names")
	if err != nil {
		return nil, fmt.Errorf("query lower_case_table_names: %w", err)
	}
	ignoresCase := setting != "0"
	s = s.IgnoringCase(ignoresCase)

	// LIKE only approximates a pattern, so each table that it finds is tested again with s.Has.
	const query = selectUserTables + " AND TABLE_SCHEMA LIKE ? ESCAPE '!' AND TABLE_NAME LIKE ? ESCAPE '!'"
	for _, like := range s.Like() {
		r, err := q.Query(ctx, query, like.Schema, like.Name)
		if err != nil {
			return nil, fmt.Errorf("list the tables that match OUTBOXD_TABLES: %w", err)
		}
		for i := range r.RowNumber() {
			t := sqltext.TableName{Schema: r.Text(i, 0), Name: r.Text(i, 1)}.Fold(ignoresCase)
			if s.Has(t) {
				tenants = append(tenants, t)
			}
		}
	}
	slices.SortFunc(tenants, func(a, b sqltext.TableName) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(tenants), nil
}

// Namesakes returns the other visible tables that have the name and the column names of one of tables.
func (q *Session) Namesakes(ctx context.Context, tables []sqltext.TableName) (namesakes []sqltext.TableName, _ error) {
	listed := map[sqltext.TableName]bool{}
	for _, t := range tables {
		listed[q.Server().BinlogName(t)] = true
	}
	for _, t := range tables {
		columns, err := q.Columns(ctx, t)
		if err != nil {
			return nil, err
		}
		r, err := q.Query(ctx, selectUserTables+" AND TABLE_NAME = ? ORDER BY 1", t.Name)
		if err != nil {
			return nil, fmt.Errorf("look for other outbox tables: %w", err)
		}
		for i := range r.RowNumber() {
			other := q.Server().BinlogName(sqltext.TableName{Schema: r.Text(i, 0), Name: r.Text(i, 1)})
			if listed[other] {
				continue
			}
			otherColumns, err := q.Columns(ctx, other)
			if IsMissingTable(err) || IsSelectDenied(err) {
				continue
			}
			if err != nil {
				return nil, err
			}
			if slices.Equal(sortedNames(columns), sortedNames(otherColumns)) {
				namesakes = append(namesakes, other)
				listed[other] = true
			}
		}
	}
	return namesakes, nil
}

func sortedNames(columns []binlog.ColumnDefinition) (names []string) {
	for _, c := range columns {
		names = append(names, c.Name)
	}
	slices.Sort(names)
	return names
}
