package harness

import (
	"database/sql"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/load"
)

// Shape is a common outbox table layout.
type Shape int

// The supported table layouts.
const (
	Plain    Shape = iota // serial id, aggregate_type, …, published_at, retry_count
	Debezium              // uuid, aggregatetype, aggregateid, type, payload
	Binary                // like Debezium with BINARY(16) ids; MySQL and MariaDB only
	Laravel               // event_type, payload, status, attempts, …; no aggregate columns; MySQL and MariaDB only
)

func (s Shape) String() string { return [...]string{"plain", "debezium", "binary", "laravel"}[s] }

// Load returns the table description for package load.
func (s Shape) Load() load.Table {
	return [...]load.Table{load.Outbox, load.Debezium, load.Binary, load.Laravel}[s]
}

// Checker returns the table description for package checker.
func (s Shape) Checker() checker.Table {
	return [...]checker.Table{checker.Outbox, checker.Debezium, checker.Debezium, checker.Laravel}[s]
}

// Database is a new database for one test. It is dropped at the end of the test, together with the server objects that
// were created for it.
type Database interface {
	// Service returns the server's name for Ctl.
	Service() string
	// Addr returns the server's host:port.
	Addr() string
	// URL returns a source URL for outboxd. user is "cdc", which has every privilege that outboxd needs, or "norights".
	URL(user string) string
	// SQL returns an administrator's connection pool, which also serves as the application's.
	SQL() *sql.DB
	// Dialect returns the server's SQL dialect.
	Dialect() load.Dialect
	// CreateOutbox creates the table "outbox" with the given layout.
	CreateOutbox(t testing.TB, s Shape)
	// CommittedEvents returns the rows of an outbox table as events.
	CommittedEvents(t testing.TB, table checker.Table) []checker.Event
	// KillLogReaders terminates this database's replication connections and returns how many there were.
	KillLogReaders(t testing.TB) int
	// LosePosition drops the database's slots or purges the server's binlogs.
	LosePosition(t testing.TB)
}

// NewDatabase creates a database on one of the services listed in test/support/services/README.md.
func NewDatabase(t testing.TB, service string) Database {
	t.Helper()
	if strings.HasPrefix(service, "postgres") {
		return NewPostgres(t, service)
	}
	return NewMySQL(t, service)
}
