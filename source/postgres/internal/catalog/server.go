package catalog

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// ErrStandby is not a fault: it ends when the server is promoted or the address points to a primary.
var ErrStandby = errors.New("the server is a standby: waiting for a primary")

// Settings are the server settings that matter to outboxd.
type Settings struct {
	Version             int // server_version_num
	WALLevel            string
	InRecovery          bool
	SynchronousStandbys string // synchronous_standby_names
}

// ReadSettings returns the server's settings.
func (c *Conn) ReadSettings(ctx context.Context) (s Settings, err error) {
	err = c.QueryRow(ctx, `SELECT current_setting('server_version_num')::int, current_setting('wal_level'), pg_is_in_recovery(), current_setting('synchronous_standby_names')`).
		Scan(&s.Version, &s.WALLevel, &s.InRecovery, &s.SynchronousStandbys)
	return s, client.Wrap(err, "read the server's settings")
}

// CountsAsStandby reports whether the server may treat a session with this application_name as a
// synchronous standby. Every commit would then wait until it is in Kafka and checkpointed.
func (s Settings) CountsAsStandby(application string) bool {
	names := strings.ToLower(s.SynchronousStandbys)
	return strings.Contains(names, "*") || strings.Contains(names, strings.ToLower(pgsql.Quote(application)))
}

// FlushLSN returns the end of the flushed WAL, or ErrStandby if the server is in recovery.
func (c *Conn) FlushLSN(ctx context.Context) (pglogrepl.LSN, error) {
	var end pglogrepl.LSN
	err := c.QueryRow(ctx, "SELECT CASE WHEN pg_is_in_recovery() THEN '0/0' ELSE pg_current_wal_flush_lsn()::text END").Scan(&end)
	if err == nil && end == 0 {
		return 0, ErrStandby
	}
	return end, client.Wrap(err, "read the end of the WAL")
}

// InsertLSN returns the end of the last WAL record, which may not be flushed yet.
func (c *Conn) InsertLSN(ctx context.Context) (pglogrepl.LSN, error) {
	var next pglogrepl.LSN
	var page, segment uint64
	err := c.QueryRow(ctx, "SELECT pg_current_wal_insert_lsn()::text, current_setting('wal_block_size')::bigint, pg_size_bytes(current_setting('wal_segment_size'))").
		Scan(&next, &page, &segment)
	if err != nil {
		return 0, client.Wrap(err, "read the end of the WAL")
	}
	// The server reports where the next record starts. On an empty page that is after the header, which no reader
	// reaches until something is written.
	const pageHeader, segmentHeader = 24, 40
	switch {
	case uint64(next)%segment == segmentHeader:
		next -= segmentHeader
	case uint64(next)%page == pageHeader:
		next -= pageHeader
	}
	return next, nil
}

// ManagedByPatroni reports whether Patroni has a session on the server.
func (c *Conn) ManagedByPatroni(ctx context.Context) (managed bool, err error) {
	err = c.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name LIKE 'Patroni%')`).Scan(&managed)
	return managed, err
}

// OpenTransaction is a running or prepared transaction.
type OpenTransaction struct {
	Description string
	Start       *time.Time // nil for another role's, unless ours has pg_monitor
}

// OldestTransactions returns up to five transactions of any database, oldest first. It lists only
// those with a transaction ID, because others have written no WAL.
func (c *Conn) OldestTransactions(ctx context.Context) ([]OpenTransaction, error) {
	open, err := collect[OpenTransaction](ctx, c, `
		SELECT what, since FROM (
			SELECT format('pid %s (application %s, role %s, database %s)', pid, quote_literal(coalesce(application_name, '')), quote_ident(coalesce(usename, '?')), quote_ident(coalesce(datname, '?'))) AS what,
			       xact_start AS since, age(backend_xid) AS age
			FROM pg_stat_activity WHERE backend_xid IS NOT NULL
			UNION ALL
			SELECT format('prepared transaction %s (role %s, database %s)', quote_literal(gid), quote_ident(owner), quote_ident(database)), prepared, age(transaction)
			FROM pg_prepared_xacts
		) t ORDER BY age DESC LIMIT 5`)
	return open, client.Wrap(err, "list open transactions")
}

// Blocker is a transaction that another session is waiting for.
type Blocker struct {
	PID               int32
	User, Application string
	Seconds           float64 // its age; 0 for another role's, unless ours has pg_read_all_stats
}

// Blockers returns the transactions that the session with this pid is waiting for.
func (c *Conn) Blockers(ctx context.Context, pid uint32) ([]Blocker, error) {
	return collect[Blocker](ctx, c, `
		SELECT b.pid, coalesce(a.usename::text, p.owner::text, ''), coalesce(a.application_name, 'prepared transaction ' || p.gid, ''),
		       coalesce(extract(epoch FROM clock_timestamp() - coalesce(a.xact_start, p.prepared))::float8, 0)
		FROM unnest(pg_blocking_pids($1)) b(pid) LEFT JOIN pg_stat_activity a ON a.pid = b.pid AND b.pid <> 0
		LEFT JOIN (SELECT * FROM pg_prepared_xacts ORDER BY prepared LIMIT 1) p ON b.pid = 0`, pid)
}
