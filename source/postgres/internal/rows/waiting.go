package rows

import (
	"context"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// WaitingCommits implements database.TableReader. Only a member of pg_read_all_stats sees what another role's session
// waits for. For any other role, every transaction that has written to an outbox table may be waiting.
func (r *Reader) WaitingCommits(ctx context.Context) (transactions []string, _ error) {
	db, tables, err := r.open(ctx, r.connectWith(nil))
	if err != nil {
		return nil, err
	}
	defer db.Close()
	err = db.QueryRow(ctx, `
		SELECT ARRAY(
			SELECT DISTINCT a.backend_xid::text FROM pg_locks l JOIN pg_stat_activity a USING (pid)
			WHERE current_setting('synchronous_standby_names') <> '' AND (a.wait_event = 'SyncRep' OR a.state IS NULL)
			  AND a.backend_xid IS NOT NULL AND a.datname = current_database() AND l.mode = 'RowExclusiveLock'
			  AND l.relation IN (SELECT coalesce(p.relid, t::regclass)::oid
			                     FROM unnest($1::text[]) t LEFT JOIN pg_partition_tree(t::regclass) p ON true))`,
		pgsql.Names(tables)).Scan(&transactions)
	return transactions, client.Wrap(err, "find the commits that wait for a standby")
}
