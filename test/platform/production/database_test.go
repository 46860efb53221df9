package production

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func isPostgres(db harness.Database) bool { return strings.HasPrefix(db.Service(), "postgres") }

func nameOf(db harness.Database) string { return filepath.Base(db.URL("cdc")) }

func execute(t *testing.T, db harness.Database, statement string) {
	t.Helper()
	if _, err := db.SQL().ExecContext(t.Context(), statement); err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
}

// number runs a query that returns one integer.
func number(t *testing.T, db harness.Database, query string) (n int64) {
	t.Helper()
	if err := db.SQL().QueryRowContext(t.Context(), query).Scan(&n); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return n
}

// setAges sets the creation time of each row to some seconds ago, which are an SQL expression.
func setAges(t *testing.T, db harness.Database, seconds string) {
	t.Helper()
	if isPostgres(db) {
		execute(t, db, "UPDATE outbox SET created_at = now() - ("+seconds+") * interval '1 second'")
		execute(t, db, "VACUUM ANALYZE outbox")
	} else {
		execute(t, db, "UPDATE outbox SET created_at = now(6) - INTERVAL 1000000 * ("+seconds+") MICROSECOND")
		execute(t, db, "ANALYZE TABLE outbox")
	}
}
