package client

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Catalog queries table metadata while a stream is open. Each call uses a connection of its own.
type Catalog struct{ client *Client }

// Catalog returns the catalog of c's server.
func (c *Client) Catalog() Catalog { return Catalog{c} }

// withSession runs query on a new session, within ConnectTimeout.
func withSession[T any](
	ctx context.Context,
	c *Client,
	query func(context.Context, *Session) (T, error),
) (result T, err error) {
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
		status, err := q.BinlogStatus(ctx)
		return status.logs(t.Schema), err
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
func (c Catalog) BinlogColumns(
	ctx context.Context,
	t sqltext.TableName,
	written time.Time,
) ([]binlog.ColumnDefinition, error) {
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

		created := r.Int(0, 0)
		checksCreation := !mariaDB && !written.IsZero()
		if checksCreation && created > written.Unix() {
			why := "it was created or rebuilt at " + time.Unix(created, 0).UTC().Format(time.RFC3339) +
				" by a statement that is not in the binlog"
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
	if _, err := q.Query(ctx, "SET SESSION lock_wait_timeout = 1"); err != nil {
		return fmt.Errorf("read the definitions of the tables: %w", err)
	}
	for _, t := range tables {
		err := q.describe(ctx, t, set)
		refusedByServer := ErrorCode(err) != 0
		if err != nil && !refusedByServer {
			return fmt.Errorf("read the definition of %s: %w", t, err)
		}
	}
	return nil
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
