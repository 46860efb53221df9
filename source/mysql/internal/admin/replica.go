package admin

import (
	"context"
	"fmt"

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
	warn := func(found string) *preflight.Result {
		return new(finding.Warn(prereq.ReplicaCheck, found, advice.Detail(replicaHarm),
			advice.Do("If it is a primary, no action is needed."), replicaFix))
	}

	switch {
	case r.Running:
		direction, err := q.Direction(ctx, r)
		switch {
		case err != nil:
			return doubt, err
		case direction == client.OneWay:
			return doubt, message.Config(fault.CodeServerSetting, capability.ErrReplica,
				"the server is a replica, so rows are not purged or marked on it", advice.Detail(replicaHarm), replicaFix)
		case direction == client.UnknownDirection:
			doubt.Warning = warn("rows are purged or marked on a server that replicates from another, which may not receive those changes")
		}
	case r.Stopped && !again:
		q.Unshare()
		if doubt.Stopped, _ = m.Client.LastWriteWasReplicated(ctx, r); doubt.Stopped { // an error proves nothing
			doubt.Warning = warn("rows are purged or marked on a server that was a replica, and has had no write of its own since")
		}
	}
	return doubt, nil
}
