package leftout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// idReader implements follow.RowReader: it reads the ids and creation times of one table's rows.
type idReader struct {
	session *client.Session
	name    sqltext.TableName
	scope   string // an SQL condition that restricts Scan, or ""

	// Set by prepare.
	outbox    table.Outbox
	indexHint string // for Scan
}

// prepare finds the table's id and creation time columns. If uncommitted is set, it makes the session see the rows of
// open transactions too.
func (r *idReader) prepare(ctx context.Context, columns table.Chooser, uncommitted bool) (err error) {
	ctx, cancel := context.WithTimeout(ctx, client.ConnectTimeout)
	defer cancel()
	r.outbox, err = table.Describe(ctx, r.session, r.name, columns)
	if err != nil {
		return err
	}
	if !uncommitted {
		return nil
	}

	// Without a consistent snapshot, a scan of a secondary index misses a row that an update moves within it. So allow
	// only the primary key, or no index at all.
	indexes, err := r.session.Indexes(ctx, r.name)
	if err != nil {
		return err
	}
	r.indexHint = " USE INDEX ()"
	if len(indexes) > 0 && indexes[0].Name == "PRIMARY" {
		r.indexHint = " USE INDEX (PRIMARY)"
	}
	_, err = r.session.Query(ctx, "SET SESSION TRANSACTION ISOLATION LEVEL READ UNCOMMITTED")
	return err
}

func (r idReader) HasIDs() bool { return r.outbox.HasID() }

func (r idReader) Scan(
	ctx context.Context,
	condition string,
	limit time.Duration,
	visit func(id []byte, created time.Time),
) error {
	if r.scope != "" {
		condition = r.scope + " AND " + clause.Enclose(cmp.Or(condition, "TRUE"))
	}
	id := "NULL"
	if r.HasIDs() {
		id = table.SelectList(r.outbox.ID)
	}
	where := clause.Where(condition)
	query := fmt.Sprintf("%s, %s FROM %s%s%s", id, r.outbox.CreatedMicros(), r.name, r.indexHint, where)
	if r.outbox.ID.IsInteger() {
		query += " ORDER BY " + r.outbox.IDSQL()
	}

	return r.query(ctx, query, limit, func(row [][]byte) error {
		created, err := r.outbox.ParseMicros(row[1])
		visit(row[0], created)
		return err
	})
}

func (r idReader) MaxID(ctx context.Context, limit time.Duration) (id *int64, err error) {
	if !r.outbox.ID.IsInteger() {
		return nil, nil
	}
	err = r.query(ctx, fmt.Sprintf("MAX(%s) FROM %s", r.outbox.IDSQL(), r.name), limit, func(row [][]byte) error {
		if n, err := strconv.ParseInt(string(row[0]), 10, 64); err == nil { // otherwise it is NULL or too large
			id = &n
		}
		return nil
	})
	return id, err
}

func (r idReader) MaxCreated(ctx context.Context, limit time.Duration) (created time.Time, err error) {
	if !r.outbox.HasCreated() {
		return created, nil
	}
	query := table.Micros("MAX("+r.outbox.CreatedSQL()+")") + " FROM " + r.name.String()
	err = r.query(ctx, query, limit, func(row [][]byte) (err error) {
		created, err = r.outbox.ParseMicros(row[0])
		return err
	})
	return created, err
}

// query runs a query, given without its SELECT, that the server ends after limit.
func (r idReader) query(ctx context.Context, query string, limit time.Duration, handle func(row [][]byte) error) error {
	prefix := r.session.Server().SelectWithin(limit)
	ctx, cancel := context.WithTimeout(ctx, limit+client.ReadTimeout)
	defer cancel()
	err := r.session.QueryRows(ctx, prefix+query, func(_ []client.ResultColumn, row [][]byte) error {
		return handle(row)
	})
	if errors.Is(err, context.DeadlineExceeded) {
		// The connection may still deliver rows of this query, which the next query would take for its own.
		_ = r.session.Close()
	}
	return err
}
