package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
)

// checkReplica reports whether the binlog gets everything that is written on the server's primary, if it has one.
func (c *Checker) checkReplica(ctx context.Context, q *client.Session) []preflight.Result {
	server := q.Server()
	if !server.SkipsReplicated {
		if stopped := c.checkCurrent(ctx, q); stopped != nil {
			return stopped
		}
	}
	return []preflight.Result{warnIf(server.SkipsReplicated, prereq.ReplicaCheck,
		"the binlog includes all writes on this server",
		fmt.Sprintf("the server is a replica and does not log replicated changes (%s is off): only local writes are published", server.LogUpdatesVariable()),
		server.LogUpdatesFix())}
}

// CheckCurrent implements capability.Source.CheckCurrent.
func (c *Checker) CheckCurrent(ctx context.Context) []preflight.Result {
	q, err := c.Client.Refresh(ctx)
	if err != nil {
		return nil
	}
	defer q.Disconnect()
	return c.checkCurrent(ctx, q)
}

func (c *Checker) checkCurrent(ctx context.Context, q *client.Session) []preflight.Result {
	if stopped, _ := prereq.IsStoppedReplica(ctx, c.Client, q, c.Tables.Named); stopped { // an error proves nothing
		return []preflight.Result{prereq.StoppedReplicaWarning()}
	}
	return nil
}

const replicaHarm = "A change on a replica is an errant transaction, and replication breaks when the primary changes the same row."

var replicaFix = advice.Join(
	advice.Do("Set OUTBOXD_SOURCE_URL, and any OUTBOXD_MAINTENANCE_URL, to the primary."),
	advice.Do("Or keep reading from the replica, and unset OUTBOXD_PURGE_AFTER and OUTBOXD_MARK_DELIVERED."))

// examineReplica fails if q's server is proven to be a replica whose writes do not reach its primary. If it may be one,
// the result is the doubt. A connection is examined again whenever it rereads the tables, and then only for a proof.
func (m *Maintainer) examineReplica(ctx context.Context, q *client.Session, again bool) (doubt capability.ReplicaDoubt, _ error) {
	r, err := q.Replication(ctx, m.Tables.Named)
	if err != nil {
		return doubt, err
	}
	if !r.Running {
		m.inserts.Store(nil)
		if !r.Stopped || again {
			return doubt, nil
		}
		q.Unshare()
		if replicated, _ := m.Client.LastWriteWasReplicated(ctx, r); replicated { // an error proves nothing
			const found = "the server may be a stopped replica, because it has had no write of its own since it replicated"
			fix := advice.Join(advice.Detail(replicaHarm),
				advice.Do("If it has been promoted, no action is needed: an instance purges and marks again after the first write."), replicaFix)
			doubt.Warning = new(finding.Warn(prereq.ReplicaCheck, found, fix))
			doubt.Wait = message.Config(fault.CodeServerSetting, nil, found, fix)
		}
		return doubt, nil
	}

	direction, err := q.Direction(ctx, r)
	if err != nil || direction == client.BothWays {
		return doubt, err
	}
	if direction == client.OneWay {
		isPrimary, err := m.takesInserts(ctx, q)
		if err != nil {
			return doubt, err
		}
		if !isPrimary {
			return doubt, message.Config(fault.CodeServerSetting, nil,
				"the server is a replica, so rows are not purged or marked on it", advice.Detail(replicaHarm), replicaFix)
		}
	}
	doubt.Warning = new(finding.Warn(prereq.ReplicaCheck,
		"rows are purged or marked on a server that replicates from another, which may not receive those changes",
		advice.Detail(replicaHarm), advice.Do("If it is the outbox's primary, no action is needed."), replicaFix))
	return doubt, nil
}

// insertOrigin is where the outbox's rows were inserted, at one time.
type insertOrigin struct {
	server string
	own    bool
	at     time.Time
}

// originLifetime spares a replica a scan of its binlog for each retry of a worker.
const originLifetime = 10 * time.Minute

// takesInserts reports whether the application inserts its events on q's server, although that replicates from another.
// The channel may carry other databases, or be left from a migration. A true result stands while the channel runs.
func (m *Maintainer) takesInserts(ctx context.Context, q *client.Session) (bool, error) {
	server := q.Server().Identity
	if known := m.inserts.Load(); known != nil && known.server == server && (known.own || time.Since(known.at) < originLifetime) {
		return known.own, nil
	}
	q.Unshare()
	own, err := m.Client.LastInsertWasOwn(ctx, m.Tables.Named)
	if err == nil {
		m.inserts.Store(&insertOrigin{server: server, own: own, at: time.Now()})
	}
	return own, err
}
