package session

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// QueryText runs statements without parameters and returns the last one's rows as text.
func QueryText(ctx context.Context, db *catalog.Conn, statements string) ([][][]byte, error) {
	results, err := db.PgConn().Exec(ctx, statements).ReadAll()
	if err != nil {
		return nil, err
	}
	return results[len(results)-1].Rows, nil
}

// ForEachRow streams a query's rows as text. Each row is valid only during the call to visit. If visit fails, the
// remaining rows are discarded, which keeps the session usable.
func ForEachRow(ctx context.Context, db *catalog.Conn, query string, visit func(row [][]byte) error) error {
	results := db.PgConn().Exec(ctx, query)
	for results.NextResult() {
		rows := results.ResultReader()
		for rows.NextRow() {
			if err := visit(rows.Values()); err != nil {
				_ = results.Close()
				return err
			}
		}
	}
	return results.Close()
}

// TryQuery is ForEachRow with a time limit, for a query that reads table t. It uses a savepoint, so that a failure does
// not abort the session's transaction.
func TryQuery(ctx context.Context, db *catalog.Conn, t pgsql.Table, query string, limit time.Duration, visit func(row [][]byte) error) error {
	begin := fmt.Sprintf("SAVEPOINT attempt; SET LOCAL statement_timeout = %d", limit.Milliseconds())
	if _, err := QueryText(ctx, db, begin); err != nil {
		return err
	}
	err := ForEachRow(ctx, db, query, visit)
	if err == nil {
		// A table that was rewritten after the transaction's snapshot appears empty, so the result would be wrong.
		err = db.RequireNotRewritten(ctx, []pgsql.Table{t})
	}
	// Roll back even after a success, because that restores statement_timeout.
	_, rollbackErr := QueryText(ctx, db, "ROLLBACK TO attempt; RELEASE attempt")
	return errors.Join(err, rollbackErr)
}

// ReturnsRow reports whether a query without parameters returns a row. It uses the extended protocol, which allows only
// one statement.
func ReturnsRow(ctx context.Context, db *catalog.Conn, query string) (bool, error) {
	result := db.PgConn().ExecParams(ctx, query, nil, nil, nil, nil).Read()
	return len(result.Rows) > 0, result.Err
}

// IsEmpty reports whether t has no rows. It returns false with an error.
func IsEmpty(ctx context.Context, db *catalog.Conn, t pgsql.Table) (bool, error) {
	nonEmptyName, err := db.FirstNonEmpty(ctx, []pgsql.Table{t})
	if err != nil {
		return false, err
	}
	return nonEmptyName == "", nil
}

// BeginView is the statement that begins a view of the current data.
const BeginView = "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ"

// ImportSnapshot begins a view. exported names the MVCC snapshot that a new slot has exported. If it is "", the view
// sees the current data.
func ImportSnapshot(ctx context.Context, db *catalog.Conn, exported string) error {
	statements := BeginView
	if exported != "" {
		statements += "; SET TRANSACTION SNAPSHOT " + pgsql.Literal(exported)
	}
	_, err := QueryText(ctx, db, statements)
	return client.Wrap(err, "import the slot's snapshot")
}

// Values of the last argument of catalog.Conn.PublishedRows, which says whether system columns such as xmin stay
// accessible.
const (
	WithSystemColumns    = true
	WithoutSystemColumns = false
)

// InBackground calls run in a goroutine. stop cancels its context and waits for it to return.
func InBackground(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}
