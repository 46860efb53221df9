// Package maintenance implements source.Maintenance for PostgreSQL: it lists, marks and deletes delivered rows, and
// drops partitions.
//
// Rows are always addressed through the outbox table itself, so privileges on its partitions are not needed, and the
// rows of inheritance children are never touched. A leaf is a relation that holds rows: an unpartitioned outbox table,
// or a partition that has no partitions of its own.
package maintenance

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// Settings returns the startup parameters of a maintenance connection.
func Settings() map[string]string {
	return map[string]string{
		// This is below the default deadlock_timeout, so in a deadlock outboxd gives way and not the application.
		"lock_timeout": "500ms",
		// A frozen process must not keep its locks.
		"idle_in_transaction_session_timeout": "5s",
		// Every query can use an index or a range of pages. The planner might still choose a sequential scan, because
		// the statistics lag in a table that is filled and emptied quickly.
		"enable_seqscan": "off",
	}
}

// Config describes the tables of a session.
type Config struct {
	Tables []pgsql.Table // with schemas
	// Columns names a table's id and creation time columns. Aggregate names the columns that identify a row's
	// aggregate, and may be nil. Both are as in the source's Config.
	Columns   func(*source.Table) (id, created string, err error)
	Aggregate func(*source.Table) (columns []string, known bool)
	// ColumnZone returns the configured zone of a table's times, or nil.
	ColumnZone func(*source.Table) *time.Location
	// TimeZone is the zone of the application's sessions. The connection's own is UTC.
	TimeZone string
}

// session implements source.Maintenance on one connection.
type session struct {
	db     *catalog.Conn
	cfg    Config
	tables []*maintained

	// The rows that a table had before ATTACH PARTITION were never published, and must not be taken for delivered.
	// note lists the leaves that are known to have no such rows.
	note attachNote
}

// Open returns a session that owns db, which was opened with Settings. It does not close db if it fails.
func Open(ctx context.Context, db *catalog.Conn, cfg Config) (source.Maintenance, error) {
	s := &session{db: db, cfg: cfg}
	var standby bool
	if err := db.QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&standby); err != nil {
		return nil, client.Wrap(err, "read the server's role")
	}
	if standby {
		return nil, maintain.ReadOnlyError()
	}
	for _, name := range cfg.Tables {
		t, err := s.loadTable(ctx, name)
		// A tenant is one of the many tables that match a pattern in OUTBOXD_TABLES. One that needs an operator, for
		// example because it lacks a column, is skipped so that the others are still maintained.
		needsOperator := fault.As(err) != nil
		if needsOperator && db.Tenants.Has(name) {
			continue
		}
		if err != nil {
			return nil, err
		}
		s.tables = append(s.tables, t)
	}
	return s, nil
}

func (s *session) Tables() []source.MaintainedTable {
	tables := make([]source.MaintainedTable, len(s.tables))
	for i, t := range s.tables {
		tables[i] = t
	}
	return tables
}

func (s *session) Close() { s.db.Close() }

var _ capability.AttachNoteUser = (*session)(nil)

// UseAttachNote implements capability.AttachNoteUser.
func (s *session) UseAttachNote(load func(context.Context) (string, error), save func(context.Context, string) error) {
	s.note = attachNote{load: load, save: save}
}

// query runs statements, which are one transaction unless one is open, and returns the last one's rows as text.
func (s *session) query(ctx context.Context, statements ...string) ([][][]byte, error) {
	results, err := s.db.PgConn().Exec(ctx, strings.Join(statements, "; ")).ReadAll()
	if err != nil {
		return nil, err
	}
	return results[len(results)-1].Rows, nil
}

// inTransaction commits if work succeeds.
func (s *session) inTransaction(ctx context.Context, work func() error) error {
	if _, err := s.query(ctx, "BEGIN"); err != nil {
		return err
	}
	if err := work(); err != nil {
		if _, rollbackErr := s.query(ctx, "ROLLBACK"); rollbackErr != nil {
			s.Close() // ends the transaction and releases its locks
		}
		return err
	}
	_, err := s.query(ctx, "COMMIT")
	return err
}

// collect runs a query and scans each row into the fields of a T, by position.
func collect[T any](ctx context.Context, s *session, query string, args ...any) ([]T, error) {
	rows, _ := s.db.Query(ctx, query, args...) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[T])
}

// useDefaultZone returns the statement that gives a transaction the application's time zone.
func (s *session) useDefaultZone() string {
	return "SELECT set_config('timezone', " + pgsql.Literal(s.cfg.TimeZone) + ", true)"
}

// inClass reports whether err is a server error whose SQLSTATE starts with one of the prefixes.
func inClass(err error, prefixes ...string) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return false
	}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(pg.Code, prefix) })
}

// timedOut reports whether the server cancelled a statement, as statement_timeout does, while ctx was still live.
func timedOut(ctx context.Context, err error) bool {
	return client.HasCode(err, "57014") && ctx.Err() == nil // query_canceled
}
