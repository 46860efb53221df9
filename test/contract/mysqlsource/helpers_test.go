package mysqlsource

import (
	"context"
	"database/sql"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// rows reads n rows and returns them with the position after them.
func rows(t *testing.T, s database.Stream, n int) ([]source.Row, source.Position) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var got []source.Row
	for {
		b, err := s.Next(ctx)
		if err != nil {
			t.Fatalf("next after %d of %d rows: %v", len(got), n, err)
		}
		got = append(got, b.Rows...)
		if len(got) >= n && b.Position != "" {
			return got, b.Position
		}
	}
}

// readUntilError reads until the stream fails, and returns its error.
func readUntilError(t *testing.T, s database.Stream) (read []source.Row, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for {
		b, err := s.Next(ctx)
		if ctx.Err() != nil {
			t.Fatalf("the stream did not fail after %d rows", len(read))
		}
		if err != nil {
			return read, err
		}
		read = append(read, b.Rows...)
	}
}

// session is a dedicated connection, for session variables.
type session struct{ *sql.Conn }

func (d testDB) session(t testing.TB, settings ...string) session {
	t.Helper()
	c, err := d.db.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	s := session{c}
	t.Cleanup(func() { _ = c.Close() })
	s.exec(t, "SET NAMES utf8mb4")
	for _, statement := range settings {
		s.exec(t, statement)
	}
	return s
}

func (s session) exec(t testing.TB, statement string, args ...any) {
	t.Helper()
	if _, err := s.ExecContext(t.Context(), statement, args...); err != nil {
		t.Fatalf("%.300s: %v", statement, err)
	}
}

// value returns the single value of a query as text.
func (s session) value(t *testing.T, query string, args ...any) string {
	t.Helper()
	var v sql.NullString
	if err := s.QueryRowContext(t.Context(), query, args...).Scan(&v); err != nil {
		t.Fatalf("%.300s: %v", query, err)
	}
	return v.String
}

// table reads all rows of a query as text; NULL is nil.
func (s session) table(t *testing.T, query string, args ...any) [][]*string {
	t.Helper()
	r, err := s.QueryContext(t.Context(), query, args...)
	if err != nil {
		t.Fatalf("%.300s: %v", query, err)
	}
	defer r.Close()
	names, err := r.Columns()
	if err != nil {
		t.Fatal(err)
	}
	var all [][]*string
	for r.Next() {
		row, into := make([]*string, len(names)), make([]any, len(names))
		for i := range row {
			into[i] = &row[i]
		}
		if err := r.Scan(into...); err != nil {
			t.Fatal(err)
		}
		all = append(all, row)
	}
	if err := r.Err(); err != nil {
		t.Fatal(err)
	}
	return all
}
