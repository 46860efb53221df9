// Package sourcesuite has the scenarios and helpers that test/contract/pgsource and test/contract/mysqlsource share.
// Unlike the contract in source/sourcetest, they need SQL or the fault proxy.
package sourcesuite

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Backend creates a database whose table "outbox" has the given column definitions.
type Backend func(t *testing.T, columns string) Subject

// Subject is a database and a way to create sources for it.
type Subject struct {
	SQL  *sql.DB
	Addr string // of the server
	// New creates a source for the table "outbox".
	New func(t *testing.T, o Options) database.Database
	// BeginWaitsForWriters is true if Begin waits for open transactions that have written.
	BeginWaitsForWriters bool
}

// Options are the settings that scenarios vary. A zero field keeps the default.
type Options struct {
	Name     string // of the connector
	Addr     string // to connect to instead of the server's
	Validate func(*source.Table) error
	// Where and OrderBy configure snapshots.
	Where, OrderBy string
	// Columns is the Config field that a database.Positions needs.
	Columns func(*source.Table) (id, created string, err error)
	// TimeZone and Aggregate are the fields of Config and its Snapshot.
	Aggregate func(*source.Table) ([]string, bool)
	TimeZone  func(*source.Table) *time.Location
}

// newProcess returns a source that holds a lease and shares no state with earlier ones.
// It has another name because their lease may still be held.
func (s Subject) newProcess(t *testing.T) database.Database {
	t.Helper()
	next := s.New(t, Options{Name: harness.Unique("another")})
	Acquire(t, next)
	return next
}

type executor interface {
	Exec(query string, args ...any) (sql.Result, error)
}

func exec(t testing.TB, db executor, statement string) {
	t.Helper()
	if _, err := db.Exec(statement); err != nil {
		t.Fatalf("%.200s: %v", statement, err)
	}
}

// Fill appends row(1) to row(n) to an INSERT statement and runs it, a thousand rows at a time.
func Fill(t testing.TB, db *sql.DB, insert string, n int, row func(i int) string) {
	t.Helper()
	for first := 1; first <= n; first += 1000 {
		var values []string
		for i := first; i <= min(n, first+999); i++ {
			values = append(values, row(i))
		}
		exec(t, db, insert+strings.Join(values, ", "))
	}
}
