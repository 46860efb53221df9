package sourcesuite

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/harness"
)

// InBackground runs statements on one session, and returns a function that waits for them.
func InBackground(t *testing.T, db *sql.DB, statements ...string) (wait func()) {
	t.Helper()
	conn, err := db.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() {
		defer func() { _ = conn.Close() }()
		defer close(done)
		for _, statement := range statements {
			if _, err := conn.ExecContext(t.Context(), statement); err != nil {
				done <- fmt.Errorf("%.100s: %w", statement, err)
				return
			}
		}
	}()
	return func() {
		t.Helper()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
}

// UntilWaiting reads until the stream reports a wait. It fails if a row arrives first.
func (r *Reader) UntilWaiting() *Reader {
	r.t.Helper()
	harness.Eventually(r.t, "the stream reports a wait", func() bool {
		ctx, cancel := context.WithTimeout(r.t.Context(), 350*time.Millisecond) // the engine interrupts Next too
		defer cancel()
		b, err := r.next(ctx)
		require.Equal(r.t, "rows instead of a wait", len(b.Rows), 0)
		if err != nil && !errors.Is(err, context.DeadlineExceeded) {
			r.t.Fatalf("instead of waiting: %v", err)
		}
		return r.Stream.Waiting() != nil
	})
	return r
}

func insertID(id int) string { return fmt.Sprintf("INSERT INTO outbox (id) VALUES (%d)", id) }

// ReadBack queries each batch's rows as soon as it arrives, while several sessions commit.
func ReadBack(t *testing.T, db *sql.DB, s database.Database) {
	const writers, total = 4, 600
	r := Read(t, s, Begin(t, s, source.StartAuto))
	var writing sync.WaitGroup
	defer writing.Wait()
	for w := range writers {
		writing.Go(func() {
			for id := w; id < total; id += writers {
				if _, err := db.Exec(insertID(id)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for len(r.Rows) < total {
		ids := IDs(r.Next().Rows)
		var found int
		query := "SELECT count(*) FROM outbox WHERE id IN (" + strings.Join(ids, ", ") + ")"
		if err := db.QueryRow(query).Scan(&found); err != nil {
			t.Fatalf("read back the rows %v: %v", ids, err)
		}
		require.Equal(t, fmt.Sprintf("visible rows among %v", ids), found, len(ids))
	}
}

// VisibilityQueries checks what waiting for visibility costs. queries counts the source's probes.
// The source must report idle positions promptly.
func VisibilityQueries(t *testing.T, db *sql.DB, s database.Database, queries *atomic.Int64) {
	exec(t, db, "CREATE TABLE other (id bigint)")
	at := Begin(t, s, source.StartAuto)
	const backlog, singles = 8000, 20
	Fill(t, db, "INSERT INTO outbox (id) VALUES ", backlog, func(i int) string { return fmt.Sprintf("(%d)", i) })
	r := Read(t, s, at)
	r.Next()
	queries.Store(0)
	r.Until(backlog)
	if queries.Load() != 0 {
		t.Errorf("%d queries for a backlog after its first batch, want none", queries.Swap(0))
	}

	for i := range singles {
		exec(t, db, insertID(backlog+1+i))
		r.Next()
	}
	if n := queries.Swap(0); n != singles {
		t.Errorf("%d queries for %d batches", n, singles)
	}

	before := r.Position
	exec(t, db, "INSERT INTO other VALUES (1)")
	r.readUntil(func() bool { return r.Position != before })
	harness.Never(t, "a query while the outbox is idle", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		_, _ = r.next(ctx) // it times out
		return queries.Load() > 0
	})
}
