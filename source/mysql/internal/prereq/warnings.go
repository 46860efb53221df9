package prereq

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// CheckProxy warns of a proxy that shares sessions. It precedes the checks that such a proxy may fail.
func CheckProxy(ctx context.Context, q *client.Session) []preflight.Result {
	name, fix := q.Proxy(ctx)
	if name == "" {
		return nil
	}
	found := fmt.Sprintf("%s is %s: unless it forwards replication and keeps each connection on one server session, outboxd cannot read the binlog or hold its lease", q.Addr, name)
	return []preflight.Result{finding.Warn("mysql.proxy", found, advice.Do("%s", fix))}
}

// CheckEngines warns of each outbox table whose storage engine has no transactions.
func CheckEngines(ctx context.Context, q *client.Session, tables []sqltext.TableName) (warnings []preflight.Result) {
	// This is the table's engine if that has no transactions, and otherwise NULL.
	const nonTransactional = "(SELECT e.ENGINE FROM information_schema.ENGINES e WHERE e.ENGINE = TABLES.ENGINE AND e.TRANSACTIONS = 'NO')"
	for _, t := range tables {
		engine, err := q.TableProperty(ctx, t, "COALESCE("+nonTransactional+", '')")
		if err != nil || engine == "" { // an error also fails the checks that follow
			continue
		}
		found := fmt.Sprintf("table %s uses the %s engine, which has no transactions: an event is published even if the application rolls back", t, engine)
		warnings = append(warnings, finding.Warn("mysql.tables", found, advice.SQL("", fmt.Sprintf("ALTER TABLE %s ENGINE = InnoDB", t))))
	}
	return warnings
}

// GTIDCheck is the id of the results about GTIDs.
const GTIDCheck = "mysql.gtid"

// FileCheckpointWarning is for a checkpoint that could be converted to GTIDs.
func FileCheckpointWarning() preflight.Result {
	return finding.Warn(GTIDCheck, "GTIDs are on, but the checkpoint is still a file and offset, which a failover can invalidate",
		advice.Run("To convert it without skipping or repeating an event, stop every instance and run:", "outboxd checkpoint set --to current"))
}
