package catalog

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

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
