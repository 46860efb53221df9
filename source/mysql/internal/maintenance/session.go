// Package maintenance implements database.Maintenance for MySQL and MariaDB: the SQL that lists candidates, deletes or
// marks them, and drops partitions. The caller proves that rows were delivered. This package makes sure that it changes
// no other row, and that it does not hold up the application.
//
// A row can change between its listing and its deletion, so each change locks first and then checks again:
//
//   - Delete locks the candidates by key, and deletes those that still have their fingerprint.
//   - Mark locks the unmarked rows with the given ids, and updates those that the caller accepts.
//   - DropPartition locks the table, and drops a partition only if the digest of its rows is that of the proven ones.
//
// A session runs at READ COMMITTED and addresses rows through an index, so it takes no gap locks, which would block the
// application's inserts. It passes over locked rows where the server can, and otherwise waits for a second at most.
//
// A table's key is its primary key, or another unique index that can stand in for it. Candidate.Key and the cursor of a
// page hold the values of an index as SQL literals.
package maintenance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// settings extend those of every client.Session. Only MariaDB executes a /*M! comment.
var settings = []string{
	"SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
	"SET innodb_lock_wait_timeout = 1, lock_wait_timeout = 1" + // a second is the shortest timeout
		", sql_safe_updates = 1" + // MariaDB then deletes by index even if a table scan seems cheaper
		", sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO'" + // a value is stored unchanged or not at all
		" /*!80003 , information_schema_stats_expiry = 0 */" + // MySQL then shows the current AUTO_INCREMENT counter
		" /*M!100318 , in_predicate_conversion_threshold = 0 */", // a long IN list stays an index lookup
}

// noLimit is a LIMIT that is never reached. Without one, sql_safe_updates rejects a statement that matches no row.
const noLimit = " LIMIT 4294967295"

// These set how long the server lets the session be silent: briefly while it holds locks, so that a frozen process
// loses them, and otherwise for the default of 8 hours.
//
// Marking has a transaction every second, so these also begin and end one: turning autocommit on commits. That comes
// first, so that the timeout stays short if the commit fails. whileIdle also undoes inDefaultZone.
const (
	whileLocking  = "SET wait_timeout = 5"
	inTransaction = whileLocking + ", autocommit = 0"
	whileIdle     = "SET autocommit = 1, wait_timeout = 28800, time_zone = '+00:00'"
)

// inDefaultZone gives the rest of a transaction the time zone of the application's sessions, instead of UTC.
const inDefaultZone = "SET time_zone = @@global.time_zone"

// Config describes the tables of a session.
type Config struct {
	Tables  []sqltext.TableName
	Tenants []sqltext.TableName // an unusable one is omitted without an error
	// Columns names a table's id column and creation time column.
	Columns func(*source.Table) (id, created string, err error)
	// ColumnZone returns the configured zone of a table's times, or nil.
	ColumnZone func(*source.Table) *time.Location
	// Catalog is the connection on which Open reads the tables' definitions. It may belong to the user that reads the
	// binlog. The missing privileges can then be named even for a table that the maintenance user cannot see.
	Catalog *client.Session
	// Reopen calls Open again for the same connection.
	Reopen func(context.Context) (database.Maintenance, error)
	// Doubt says whether the server may be a replica.
	Doubt database.ReplicaDoubt
}

// conn is the part of a *client.Session that maintenance uses. The tests script one.
type conn interface {
	Query(ctx context.Context, statement string, args ...any) (client.Result, error)
	QueryValue(ctx context.Context, statement string, args ...any) (string, error)
	QueryRows(ctx context.Context, query string, handle client.RowHandler) error

	IsReadOnly(ctx context.Context) (bool, error)
	TableProperty(ctx context.Context, t sqltext.TableName, column string) (string, error)
	Columns(ctx context.Context, t sqltext.TableName) ([]binlog.ColumnDefinition, error)
	Indexes(ctx context.Context, t sqltext.TableName) ([]client.Index, error)

	Disconnect()
	Close() error
}

// session implements database.Maintenance on one connection.
type session struct {
	q         conn
	server    client.Server // only MariaDB and FoldsNames are set
	account   string        // in GRANT syntax
	forUpdate string        // the clause with which a SELECT locks its rows
	usesUTC   bool          // the application's sessions do, so inDefaultZone would change nothing
	tables    []*maintained
	reopen    func(context.Context) (database.Maintenance, error)
	doubt     database.ReplicaDoubt
}

// Open returns a session that owns q. It does not close q if it fails.
func Open(ctx context.Context, q *client.Session, cfg Config) (database.Maintenance, error) {
	return open(ctx, q, cfg.Catalog, cfg)
}

func open(ctx context.Context, q, catalog conn, cfg Config) (database.Maintenance, error) {
	s := &session{q: q, forUpdate: " FOR UPDATE SKIP LOCKED", reopen: cfg.Reopen, doubt: cfg.Doubt}
	if err := s.configure(ctx); err != nil {
		return nil, fmt.Errorf("set up the maintenance session: %w", err)
	}
	readOnly, err := q.IsReadOnly(ctx)
	if err != nil {
		return nil, err
	}
	if readOnly {
		return nil, maintain.ReadOnlyError()
	}

	for _, name := range slices.Concat(cfg.Tables, cfg.Tenants) {
		t, err := s.loadTable(ctx, catalog, cfg, name)
		if fault.As(err) != nil && !slices.Contains(cfg.Tables, name) { // an unusable tenant
			continue
		}
		if err != nil {
			return nil, err
		}
		s.tables = append(s.tables, t)
	}
	return s, nil
}

func (s *session) configure(ctx context.Context) error {
	if err := s.exec(ctx, settings...); err != nil {
		return err
	}
	r, err := s.q.Query(ctx, `SELECT @@version, @@lower_case_table_names, CURRENT_USER(),
		IF(@@global.time_zone = 'SYSTEM', @@system_time_zone, @@global.time_zone)`)
	if err != nil {
		return err
	}
	version := r.Text(0, 0)
	account := []byte(r.Text(0, 2))
	zone := r.Text(0, 3)
	s.usesUTC = zone == "UTC" || zone == "+00:00"

	s.server = client.Server{MariaDB: strings.Contains(version, "MariaDB"), FoldsNames: r.Text(0, 1) != "0"}
	if at := bytes.LastIndexByte(account, '@'); at >= 0 {
		s.account = sqltext.QuoteString(account[:at]) + "@" + sqltext.QuoteString(account[at+1:])
	}
	if strings.HasPrefix(version, "10.5.") { // MariaDB has SKIP LOCKED since 10.6
		s.forUpdate = " FOR UPDATE"
	}
	return nil
}

func (s *session) Tables() []database.MaintainedTable {
	tables := make([]database.MaintainedTable, len(s.tables))
	for i, t := range s.tables {
		tables[i] = t
	}
	return tables
}

func (s *session) Close() { s.q.Disconnect() }

// Reopen implements database.Maintenance.
func (s *session) Reopen(ctx context.Context) (database.Maintenance, error) { return s.reopen(ctx) }

// Survives implements database.Maintenance. Any other error may have left a part of a result unread.
func (*session) Survives(err error) bool {
	return client.ErrorCode(err) != 0 || fault.As(err) != nil || errors.Is(err, errCursor)
}

// ReplicaDoubt implements database.ReplicaDoubter.
func (s *session) ReplicaDoubt() database.ReplicaDoubt { return s.doubt }

func (s *session) grant(privileges string, on sqltext.TableName) string {
	return fmt.Sprintf("GRANT %s ON %s TO %s;", privileges, on, s.account)
}

func (s *session) exec(ctx context.Context, statements ...string) error {
	for _, statement := range statements {
		if _, err := s.q.Query(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// query returns a query's rows as text, with nil for NULL.
func (s *session) query(ctx context.Context, query string) (rows [][][]byte, err error) {
	err = s.q.QueryRows(ctx, query, func(_ []client.ResultColumn, row [][]byte) error {
		kept := make([][]byte, len(row))
		for i, v := range row {
			kept[i] = bytes.Clone(v)
		}
		rows = append(rows, kept)
		return nil
	})
	return rows, err
}

// bracket runs work after the statements begin, which may take locks, and then the statements end, which release them.
// If anything fails, it releases them with undo.
func (s *session) bracket(ctx context.Context, begin, end []string, undo string, work func() error) (err error) {
	defer func() {
		if err != nil {
			s.undoOrClose(ctx, undo)
		}
	}()
	if err := s.exec(ctx, begin...); err != nil {
		return err
	}
	if err := work(); err != nil {
		return err
	}
	return s.exec(ctx, end...)
}

// undoOrClose runs undo. If that is impossible, it closes the connection, which releases the locks too.
func (s *session) undoOrClose(ctx context.Context, undo string) {
	if ctx.Err() != nil {
		_ = s.q.Close()
		return
	}
	if err := s.exec(ctx, undo, whileIdle); err != nil {
		_ = s.q.Close()
	}
}

func (s *session) inTransaction(ctx context.Context, work func() error) error {
	return s.bracket(ctx, []string{inTransaction}, []string{whileIdle}, "ROLLBACK", work)
}
