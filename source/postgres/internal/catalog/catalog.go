// Package catalog queries the server's state: settings, slots, publications, tables and the traces that DDL leaves. It
// changes nothing, and keeps the differences between server versions to itself.
//
// The catalog records no history, so many queries infer it from xmin, the transaction that last wrote a catalog row:
//
//   - Rows with the same xmin were written together, and cmin is the command within that transaction.
//   - age(xmin) is larger for an older transaction, and negative for one so old that its ID has wrapped around.
//   - The pg_attribute row of a system column (attnum -1) is as old as its table, so its xmin is the transaction that
//     created the table.
package catalog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// Conn is an SQL session of one connector. It is not safe for concurrent use.
type Conn struct {
	*pgx.Conn
	Objects
	// Zones caches the time zones of the application's sessions, which take a connection to find.
	Zones []*time.Location
	// Outboxes are the connector's tables, if they were resolved in this session. Only advice depends on them.
	Outboxes []pgsql.Table
	// Release, if not nil, is what Close does instead of closing the connection.
	Release func()

	runs        map[string]int                // how often each statement has run unprepared; nil leaves the choice to pgx
	columnLists map[pgsql.Table]*source.Table // the described tables that the publication has with a column list
}

// NewConn returns the Conn for a connection.
func NewConn(conn *pgx.Conn, objects Objects) *Conn {
	c := &Conn{Conn: conn, Objects: objects}
	if conn.Config().DefaultQueryExecMode == pgx.QueryExecModeCacheStatement { // the URL has not chosen another mode
		c.runs = map[string]int{}
	}
	return c
}

// Close ends the use of the session.
func (c *Conn) Close() {
	if c.Release != nil {
		c.Release()
		return
	}
	client.Close(c.Conn)
}

// Discard is Close for a session that nobody may borrow afterwards.
func (c *Conn) Discard() {
	client.Close(c.Conn)
	c.Close()
}

// Role returns the role that the session is connected as.
func (c *Conn) Role() string { return c.Config().User }

// Database returns the database that the session is connected to.
func (c *Conn) Database() string { return c.Config().Database }

// Provider returns the managed service that runs the server, if any.
func (c *Conn) Provider() fixes.Provider { return client.SessionOf(c.PgConn()).Provider }

// unzip returns the schemas and names of tables as parallel arrays for unnest.
func unzip(tables []pgsql.Table) (schemas, names []string) {
	for _, t := range tables {
		schemas = append(schemas, t.Schema)
		names = append(names, t.Name)
	}
	return schemas, names
}

// IsPostgres14 reports whether the server's major version is 14.
func (c *Conn) IsPostgres14() bool {
	var major int
	_, err := fmt.Sscanf(c.PgConn().ParameterStatus("server_version"), "%d", &major)
	return err == nil && major == 14
}

// dialect has the SQL for the parts of the catalog that PostgreSQL 15 added. A query that uses a fragment must give its
// tables the aliases that are named here.
type dialect struct {
	schemas     string // pg_publication_namespace, as a FROM item
	rowFilter   string // of pg_publication_tables p; NULL if there is none
	hasFilter   string // whether pg_publication_rel r has a row filter
	hasColumns  string // whether it has a column list
	listsColumn string // whether pg_publication_tables p publishes pg_attribute a
}

func (c *Conn) dialect() dialect {
	if c.IsPostgres14() { // its publications have no schemas, row filters or column lists
		return dialect{
			schemas:     "(SELECT 0::oid AS oid, 0::oid AS pnpubid, 0::oid AS pnnspid WHERE false)",
			rowFilter:   "NULL::text",
			hasFilter:   "false",
			hasColumns:  "false",
			listsColumn: "true",
		}
	}
	return dialect{
		schemas:     "pg_publication_namespace",
		rowFilter:   "p.rowfilter",
		hasFilter:   "r.prqual IS NOT NULL",
		hasColumns:  "r.prattrs IS NOT NULL",
		listsColumn: "a.attname = ANY(p.attnames)",
	}
}

// answer is the result of a probe.
type answer int

const (
	no answer = iota
	yes
	cannotTell // the role may not read the rows, or a foreign server has failed
	cancelled  // by the time limit or by an administrator
)

// probeLimits precede a probe's query in the same implicit transaction, and end with it. The lock timeout is below the
// default deadlock_timeout, so that in a deadlock with partition maintenance it is the probe that fails.
const probeLimits = "SET LOCAL statement_timeout = 2000; SET LOCAL lock_timeout = 500; "

// probe evaluates an SQL condition on the application's tables, within probeLimits. The session must not be in a
// transaction. It returns an error only if trying again may give an answer. With an error, the result is always no.
func (c *Conn) probe(ctx context.Context, condition string) (answer, error) {
	results, err := c.PgConn().Exec(ctx, probeLimits+"SELECT "+condition).ReadAll()
	if err == nil {
		if string(results[len(results)-1].Rows[0][0]) == "t" {
			return yes, nil
		}
		return no, nil
	}

	_, fromServer := errors.AsType[*pgconn.PgError](err)
	switch {
	case client.HasCode(err, "55P03", "42P01"): // lock_not_available; undefined_table, after DDL
		return no, err
	case ctx.Err() != nil:
		return no, err
	case client.HasCode(err, "57014"): // query_canceled
		return cancelled, nil
	case fromServer && !c.IsClosed(): // the server refused the query, and the session goes on
		return cannotTell, nil
	}
	return no, err
}
