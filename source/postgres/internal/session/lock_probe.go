package session

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
)

const lockProbeTimeout = 10 * time.Second

// lockProbe implements lockguard.Probe. It needs no privileges.
type lockProbe struct {
	*catalog.Conn
	holder uint32 // the pid of the guarded session
}

// Blocks ignores a statement such as CREATE INDEX CONCURRENTLY, which waits for the virtual transaction id of every
// older transaction, and holds no lock that stops an insert. It counts only once DDL waits for it in turn, because
// inserts queue behind that.
func (p lockProbe) Blocks(ctx context.Context) (blocks bool, err error) {
	const query = `
		WITH waiting AS MATERIALIZED (
			SELECT pid, locktype, mode, pg_blocking_pids(pid) AS blockers FROM pg_locks WHERE NOT granted)
		SELECT EXISTS (
			SELECT FROM waiting w
			WHERE $1 = ANY (w.blockers) AND (w.locktype <> 'virtualxid' OR EXISTS (
				SELECT FROM waiting ddl
				WHERE w.pid = ANY (ddl.blockers) AND ddl.locktype = 'relation' AND ddl.mode <> 'ShareUpdateExclusiveLock')))`
	ctx, cancel := context.WithTimeout(ctx, lockProbeTimeout)
	defer cancel()
	err = p.QueryRow(ctx, query, p.holder).Scan(&blocks)
	return blocks, err
}
