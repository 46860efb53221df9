package session

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/base/timers"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
)

const lockProbeTimeout = 10 * time.Second

// concurrentDDLPatience is how long an idle transaction lets a statement such as CREATE INDEX CONCURRENTLY wait. That
// waits for every older transaction of the database, whatever its tables, but no insert queues behind it.
var concurrentDDLPatience = timers.Choose(30*time.Second, time.Second)

// lockProbe implements lockguard.Probe. It needs no privileges.
type lockProbe struct {
	*catalog.Conn
	holder uint32 // the pid of the guarded session
}

func (p lockProbe) Blocks(ctx context.Context) (blocks bool, err error) {
	const query = `
		SELECT EXISTS (
			SELECT FROM pg_locks
			WHERE NOT granted AND $1 = ANY (pg_blocking_pids(pid))
			  AND (locktype <> 'virtualxid' OR waitstart < clock_timestamp() - make_interval(secs => $2)))`
	ctx, cancel := context.WithTimeout(ctx, lockProbeTimeout)
	defer cancel()
	err = p.QueryRow(ctx, query, p.holder, concurrentDDLPatience.Seconds()).Scan(&blocks)
	return blocks, err
}
