package catalog

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

const (
	// prepareThreshold is how often a session runs a statement before it prepares it. Preparing costs a round trip, and
	// pays off only for a statement that is repeated, like those of the monitor.
	prepareThreshold = 4
	// maxCounted limits Conn.runs, because some statements contain names or values.
	maxCounted = 512
)

// Query is pgx's, except that it prepares a statement only once it has been repeated.
func (c *Conn) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return c.Conn.Query(ctx, sql, c.withMode(sql, args)...)
}

// QueryRow is like Query.
func (c *Conn) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return c.Conn.QueryRow(ctx, sql, c.withMode(sql, args)...)
}

// Exec is like Query.
func (c *Conn) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	return c.Conn.Exec(ctx, sql, c.withMode(sql, args)...)
}

// withMode counts a run of a statement, and returns the arguments for pgx.
func (c *Conn) withMode(sql string, args []any) []any {
	if !c.runsUnprepared(sql, args) {
		return args
	}
	c.countRun(sql)
	return append([]any{pgx.QueryExecModeExec}, args...)
}

func (c *Conn) runsUnprepared(sql string, args []any) bool {
	if c.runs == nil {
		return false
	}
	// After five runs of a prepared statement the server may keep a plan that assumes ten elements, and takes quadratic
	// time for hundreds of tenants. It plans an unprepared statement for the actual arguments.
	return c.runs[sql] < prepareThreshold || slices.ContainsFunc(args, isLongArray)
}

func (c *Conn) countRun(sql string) {
	if len(c.runs) >= maxCounted {
		clear(c.runs)
	}
	c.runs[sql]++
}

// isLongArray reports whether arg has more elements than the planner assumes of an array that it cannot see.
func isLongArray(arg any) bool {
	const assumedLength = 10
	switch array := arg.(type) {
	case []string:
		return len(array) > assumedLength
	case []uint32:
		return len(array) > assumedLength
	}
	return false
}

// Collect runs a query and scans each row into the exported fields of a T, by position.
func Collect[T any](ctx context.Context, c *Conn, query string, args ...any) ([]T, error) {
	rows, _ := c.Query(ctx, query, args...) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[T])
}

// first is Collect for a query that has at most one row. If it has none, the result is the zero value.
func first[T any](ctx context.Context, c *Conn, query string, args ...any) (row T, _ error) {
	rows, err := Collect[T](ctx, c, query, args...)
	if len(rows) > 0 {
		row = rows[0]
	}
	return row, err
}

// request is a query that changes nothing, and what to do with its result.
type request struct {
	what string // the operation, for an error; "" if the caller names it
	sql  string
	args []any
	read func(pgx.Rows) error // reads and closes the rows, and returns their error
}

// intoRow returns a request's read function for one row. That returns pgx.ErrNoRows if there is none.
func intoRow(dest ...any) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		_, err := pgx.CollectOneRow(rows, func(row pgx.CollectableRow) (struct{}, error) {
			return struct{}{}, row.Scan(dest...)
		})
		return err
	}
}

// intoSlice returns a request's read function that scans like Collect.
func intoSlice[T any](dest *[]T) func(pgx.Rows) error {
	return func(rows pgx.Rows) (err error) {
		*dest, err = pgx.CollectRows(rows, pgx.RowToStructByPos[T])
		return err
	}
}

func (r request) explain(err error) error {
	if r.what == "" || errors.Is(err, ErrStandby) { // that needs no context
		return err
	}
	return client.Wrap(err, "%s", r.what)
}

// run runs requests in order, and returns the first error. They share a round trip, unless the session has repeated
// them often enough to prepare them. Either way each has a transaction of its own, so that it sees what has committed
// since the previous one.
func (c *Conn) run(ctx context.Context, requests ...request) error {
	if !slices.ContainsFunc(requests, func(r request) bool { return !c.runsUnprepared(r.sql, r.args) }) {
		return c.pipeline(ctx, requests)
	}
	for _, r := range requests {
		rows, _ := c.Query(ctx, r.sql, r.args...) // read returns the error
		if err := r.read(rows); err != nil {
			return r.explain(err)
		}
	}
	return nil
}

// pipeline sends all requests before it reads a result. A pgx.Batch would run them in one transaction.
func (c *Conn) pipeline(ctx context.Context, requests []request) (err error) {
	params := make([]pgx.ExtendedQueryBuilder, len(requests))
	for i, r := range requests {
		if err := params[i].Build(c.TypeMap(), nil, r.args); err != nil {
			return r.explain(err)
		}
	}

	p := c.PgConn().StartPipeline(ctx)
	defer func() { err = cmp.Or(err, p.Close()) }() // Close discards the results after an error
	for i, r := range requests {
		c.countRun(r.sql)
		p.SendQueryParams(r.sql, params[i].ParamValues, nil, params[i].ParamFormats, nil)
		p.SendPipelineSync()
	}
	if err := p.Flush(); err != nil {
		return requests[0].explain(err)
	}

	for _, r := range requests {
		result, err := p.GetResults()
		if err == nil {
			err = r.read(pgx.RowsFromResultReader(c.TypeMap(), result.(*pgconn.ResultReader)))
		}
		if err == nil {
			_, err = p.GetResults() // that of the Sync
		}
		if err != nil {
			return r.explain(err)
		}
	}
	return nil
}
