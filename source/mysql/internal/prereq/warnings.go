package prereq

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// CheckProxy warns of a proxy that shares sessions. It precedes the checks that such a proxy may fail.
func CheckProxy(ctx context.Context, q *client.Session) []preflight.Result {
	name, fix := q.Proxy(ctx)
	if name == "" {
		return nil
	}
	found := fmt.Sprintf("%s is %s: unless it forwards replication and keeps each connection on one server session, outboxd cannot read the binlog or hold its lease", q.Addr, name)
	return []preflight.Result{preflight.Warn("mysql.proxy", found, fault.Do("%s", fix))}
}

// GTIDCheck is the id of the results about GTIDs.
const GTIDCheck = "mysql.gtid"

// FileCheckpointWarning is for a checkpoint that could be converted to GTIDs.
func FileCheckpointWarning() preflight.Result {
	return preflight.Warn(GTIDCheck, "GTIDs are on, but the checkpoint is still a file and offset, which a failover can invalidate",
		fault.Run("To convert it without skipping or repeating an event, stop every instance and run:", "outboxd checkpoint set --to current"))
}
