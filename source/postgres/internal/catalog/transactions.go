package catalog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// OpenTransaction is a running or prepared transaction.
type OpenTransaction struct {
	Description string
	Start       *time.Time // nil for another role's, unless ours has pg_monitor
}

// OldestTransactions returns up to five transactions of any database, oldest first. It lists only those with a
// transaction ID, because others have written no WAL.
func (c *Conn) OldestTransactions(ctx context.Context) ([]OpenTransaction, error) {
	const query = `
		SELECT what, since FROM (
			SELECT format('pid %s (application %s, role %s, database %s)',
			              pid,
			              quote_literal(coalesce(application_name, '')),
			              quote_ident(coalesce(usename, '?')),
			              quote_ident(coalesce(datname, '?'))) AS what,
			       xact_start AS since,
			       age(backend_xid) AS age
			FROM pg_stat_activity
			WHERE backend_xid IS NOT NULL
			UNION ALL
			SELECT format('prepared transaction %s (role %s, database %s)',
			              quote_literal(gid), quote_ident(owner), quote_ident(database)),
			       prepared,
			       age(transaction)
			FROM pg_prepared_xacts
		) t
		ORDER BY age DESC
		LIMIT 5`
	open, err := Collect[OpenTransaction](ctx, c, query)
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
	// pg_blocking_pids reports a prepared transaction as pid 0, without saying which. The oldest one stands for it.
	const query = `
		SELECT b.pid,
		       coalesce(a.usename::text, p.owner::text, ''),
		       coalesce(a.application_name, 'prepared transaction ' || p.gid, ''),
		       coalesce(extract(epoch FROM clock_timestamp() - coalesce(a.xact_start, p.prepared))::float8, 0)
		FROM unnest(pg_blocking_pids($1)) b(pid)
		LEFT JOIN pg_stat_activity a ON a.pid = b.pid AND b.pid <> 0
		LEFT JOIN (SELECT * FROM pg_prepared_xacts ORDER BY prepared LIMIT 1) p ON b.pid = 0`
	return Collect[Blocker](ctx, c, query, pid)
}

// IsRunning reports whether other sessions still see a transaction as running. Its commit may be in the WAL already.
func (c *Conn) IsRunning(ctx context.Context, xid uint32) (running bool, err error) {
	// A transaction holds an exclusive lock on its own ID until it ends.
	const query = `SELECT EXISTS (SELECT FROM pg_locks
		WHERE transactionid::text::bigint = $1 AND mode = 'ExclusiveLock')`
	err = c.QueryRow(ctx, query, int64(xid)).Scan(&running)
	return running, client.Wrap(err, "look up a transaction")
}

// Snapshot says which transactions had ended at some moment. Its IDs have 32 bits, like those in the WAL.
type Snapshot struct {
	Xmax    uint32   // neither this ID nor a later one had ended
	Running []uint32 // the earlier IDs that had not ended
}

// Sees reports whether a top-level transaction had ended. IDs wrap around, so xid must be within 2^31 of Xmax.
func (s Snapshot) Sees(xid uint32) bool {
	return s.precedesXmax(xid) && !slices.Contains(s.Running, xid)
}

// precedesXmax is xid < s.Xmax for IDs that wrap around.
func (s Snapshot) precedesXmax(xid uint32) bool { return int32(xid-s.Xmax) < 0 }

// Ahead returns the transactions that s sees and other does not.
func (s Snapshot) Ahead(other Snapshot) []uint32 {
	unseen := slices.Clone(other.Running)
	for xid := other.Xmax; s.precedesXmax(xid); xid++ {
		unseen = append(unseen, xid)
	}
	return slices.DeleteFunc(unseen, func(xid uint32) bool { return !s.Sees(xid) })
}

// snapshotColumns selects the fields of a Snapshot.
const snapshotColumns = `pg_snapshot_xmax(pg_current_snapshot())::xid,
	ARRAY(SELECT pg_snapshot_xip(pg_current_snapshot())::xid)`

// ReadSnapshot returns the snapshot of the open transaction, or a current one.
func (c *Conn) ReadSnapshot(ctx context.Context) (s Snapshot, err error) {
	err = c.QueryRow(ctx, "SELECT "+snapshotColumns).Scan(&s.Xmax, &s.Running)
	return s, client.Wrap(err, "read the session's snapshot")
}

// Visibility is the result of AwaitVisible.
type Visibility struct {
	Visible bool
	Before  Snapshot // taken before the wait
}

// AwaitVisible waits up to 200 ms, in one query, until the given committed transactions are visible to new snapshots.
// A commit reaches the WAL, and so the stream, before that.
//
// A transaction becomes visible when it leaves the server's process array, which follows any wait for synchronous
// standbys. A statement's snapshot is fixed, but pg_xact_status reads that array on each call.
func (c *Conn) AwaitVisible(ctx context.Context, xids []uint32) (v Visibility, err error) {
	// ids widens each ID to the 64 bits that pg_xact_status takes. It chooses the value nearest to the snapshot's xmax,
	// which is right because the slot's catalog_xmin keeps unread transactions within 2^31 of that.
	//
	// attempts is a polling loop. Its first row has the IDs that are still in progress. Each further row sleeps for
	// half a millisecond and keeps those that still are. CASE forces the order of evaluation.
	const query = `
		WITH RECURSIVE ids AS (
			SELECT (next + (short - next)::bit(32)::int)::text::xid8 AS id
			FROM unnest($1::bigint[]) short, (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS next) s
		), attempts(pending) AS (
			SELECT ARRAY(SELECT id FROM ids
			             WHERE CASE WHEN NOT pg_visible_in_snapshot(id, pg_current_snapshot())
			                        THEN pg_xact_status(id) = 'in progress' END)
			UNION ALL
			SELECT CASE WHEN pg_sleep(0.0005) IS NOT NULL
			            THEN ARRAY(SELECT id FROM unnest(pending) id WHERE pg_xact_status(id) = 'in progress') END
			FROM attempts
			WHERE cardinality(pending) > 0 AND clock_timestamp() < statement_timestamp() + interval '200 ms'
		)
		SELECT EXISTS (SELECT FROM attempts WHERE cardinality(pending) = 0), pg_is_in_recovery(), ` + snapshotColumns
	var standby bool
	if err := c.QueryRow(ctx, query, xids).Scan(&v.Visible, &standby, &v.Before.Xmax, &v.Before.Running); err != nil {
		return v, client.Wrap(err, "query the status of transactions")
	}
	if standby { // the address no longer leads to the stream's server
		return Visibility{}, ErrStandby
	}
	return v, nil
}

// LocalCommitTime is how long a commit takes at most. A transaction that stays open for longer is not committing.
const LocalCommitTime = time.Second

const (
	standbyCommitTime = 10 * time.Second // with synchronous replication, AwaitCommits gives up after this
	writerPollTime    = 20 * time.Millisecond
)

// AwaitCommits waits until queries can see every transaction on tables whose commit is already in the WAL.
//
// A commit is logged before it becomes visible, and with synchronous replication it stays invisible until a standby has
// it. The server does not show whether another role's session is committing, so this waits for all current writers.
func (c *Conn) AwaitCommits(ctx context.Context, tables []pgsql.Table) error {
	settings, err := c.ReadSettings(ctx)
	if err != nil {
		return err
	}
	commitsAreLocal := settings.SynchronousStandbys == ""

	var writers []string // the first poll finds all writers, and each later one keeps those that are still open
	start := time.Now()
	for {
		writers, err = c.writers(ctx, tables, writers)
		if err != nil {
			return err
		}
		waited := time.Since(start)
		switch {
		case len(writers) == 0:
			return nil
		case commitsAreLocal && waited >= LocalCommitTime: // those that remain were not committing
			return nil
		case waited >= standbyCommitTime:
			return fmt.Errorf("a transaction that wrote to the outbox is still open after %s, and may be waiting for a synchronous standby: try again when it has ended", standbyCommitTime)
		}
		if err := retry.Sleep(ctx, writerPollTime); err != nil {
			return context.Cause(ctx)
		}
	}
}

// AwaitWriters waits for the transactions that have written to tables, and reports whether they have ended within
// limit.
func (c *Conn) AwaitWriters(ctx context.Context, tables []pgsql.Table, limit time.Duration) (ended bool, err error) {
	var writers []string
	start := time.Now()
	for time.Since(start) < limit {
		writers, err = c.writers(ctx, tables, writers)
		if err != nil {
			return false, err
		}
		if len(writers) == 0 {
			return true, nil
		}
		if err := retry.Sleep(ctx, writerPollTime); err != nil {
			return false, err
		}
	}
	return false, nil
}

// writers returns the virtual IDs of the open transactions that have written to tables. If among is not nil, it
// considers only the transactions in it.
func (c *Conn) writers(ctx context.Context, tables []pgsql.Table, among []string) (writers []string, _ error) {
	// A transaction that writes to a table or partition holds RowExclusiveLock on it until it ends.
	const query = `
		WITH t AS (SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE (n.nspname, c.relname) IN (SELECT * FROM unnest($1::text[], $2::text[])))
		SELECT array_agg(virtualtransaction)
		FROM pg_locks
		WHERE mode = 'RowExclusiveLock' AND granted
		  AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
		  AND relation IN (SELECT oid FROM t UNION ALL SELECT inhrelid FROM t, ` + partitionsOf + `)
		  AND ($3::text[] IS NULL OR virtualtransaction = ANY($3))`
	schemas, names := unzip(tables)
	err := c.QueryRow(ctx, query, schemas, names, among).Scan(&writers)
	return writers, client.Wrap(err, "list the transactions that write to the outbox")
}
