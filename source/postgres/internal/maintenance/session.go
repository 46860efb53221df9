// Package maintenance implements database.Maintenance for PostgreSQL: it lists, marks and deletes delivered rows, and
// drops partitions. The caller proves which rows were delivered. This package makes sure that a statement changes
// exactly those, and gives way to the application.
//
// A candidate is identified by its leaf, its ctid (its block, and its item number in that block) and its xmin (the
// transaction that last wrote it). A DELETE or UPDATE names those row versions, so it passes over a row that has
// changed since it was examined, and it skips locked rows. A partition is dropped only if, under a lock, it has exactly
// the rows that were proven delivered.
//
// A row can be in an outbox table and yet have bypassed the log: its leaf is unlogged, it was there before its leaf was
// attached (an earlier row), or it did not pass the publication's row filter when it was inserted. Such a row gets a
// doubt (database.Candidate.Doubt), which keeps it from counting as delivered. A doubtRule decides that, from the
// evidence that a history gathers.
//
// Rows are always addressed through the outbox table itself, so privileges on its partitions are not needed, and the
// rows of inheritance children are never touched.
package maintenance

import (
	"context"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	pgsession "github.com/outboxd/outboxd/source/postgres/internal/session"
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
	// Tables returns their current names, with schemas.
	Tables func(context.Context, *catalog.Conn) ([]pgsql.Table, error)
	// Columns names a table's id and creation time columns. Aggregate names the columns that identify a row's
	// aggregate, and may be nil. Both are as in the source's Config.
	Columns   func(*source.Table) (id, created string, err error)
	Aggregate func(*source.Table) (columns []string, known bool)
	// ColumnZone returns the configured zone of a table's times, or nil.
	ColumnZone func(*source.Table) *time.Location
	// TimeZone is the zone of the application's sessions. The connection's own is UTC.
	TimeZone string
}

// session implements database.Maintenance on one connection.
type session struct {
	db     *catalog.Conn
	cfg    Config
	tables []*maintained
	note   attachNote
}

// Open returns a session that owns db, which was opened with Settings. It does not close db if it fails.
func Open(ctx context.Context, db *catalog.Conn, cfg Config) (database.Maintenance, error) {
	return (&session{db: db, cfg: cfg}).Reopen(ctx)
}

// Reopen implements database.Maintenance.
func (s *session) Reopen(ctx context.Context) (database.Maintenance, error) {
	db := s.db
	opened := &session{db: db, cfg: s.cfg, note: attachNote{load: s.note.load, save: s.note.save}}
	var standby bool
	if err := db.QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&standby); err != nil {
		return nil, client.Wrap(err, "read the server's role")
	}
	if standby {
		return nil, maintain.ReadOnlyError()
	}
	names, err := s.cfg.Tables(ctx, db)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		t, err := opened.loadTable(ctx, name)
		// A tenant that needs an operator, for example because it lacks a column, must not hold up the others.
		if fault.As(err) != nil && db.Tenants.Has(name) {
			continue
		}
		if err != nil {
			return nil, err
		}
		opened.tables = append(opened.tables, t)
	}
	return opened, nil
}

// Survives implements database.Maintenance. pgconn closes a connection that it cannot use any more.
func (s *session) Survives(error) bool { return !s.db.PgConn().IsClosed() }

func (s *session) Tables() []database.MaintainedTable {
	tables := make([]database.MaintainedTable, len(s.tables))
	for i, t := range s.tables {
		tables[i] = t
	}
	return tables
}

func (s *session) Close() { s.db.Close() }

var _ database.AttachNoteUser = (*session)(nil)

// UseAttachNote implements database.AttachNoteUser.
func (s *session) UseAttachNote(load func(context.Context) (string, error), save func(context.Context, string) error) {
	s.note = attachNote{load: load, save: save}
}

// query runs statements, which are one transaction unless one is open, and returns the last one's rows as text.
func (s *session) query(ctx context.Context, statements ...string) ([][][]byte, error) {
	return pgsession.QueryText(ctx, s.db, strings.Join(statements, "; "))
}

// forEachRow is query for statements of which only the last has rows. Each is valid until visit returns.
func (s *session) forEachRow(ctx context.Context, statements []string, visit func(row [][]byte) error) error {
	return pgsession.ForEachRow(ctx, s.db, strings.Join(statements, "; "), visit)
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

// useDefaultZone returns the statement that gives a transaction the application's time zone.
func (s *session) useDefaultZone() string {
	return "SELECT set_config('timezone', " + pgsql.Literal(s.cfg.TimeZone) + ", true)"
}

// timedOut reports whether the server cancelled a statement, as statement_timeout does, while ctx was still live.
func timedOut(ctx context.Context, err error) bool {
	return client.HasCode(err, "57014") && ctx.Err() == nil // query_canceled
}
