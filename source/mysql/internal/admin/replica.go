package admin

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// checkReplica reports whether the binlog gets everything that is written on the server's primary, if it has one.
func (c *Checker) checkReplica(ctx context.Context, q *client.Session) []preflight.Result {
	if q.Server().SkipsReplicated {
		return []preflight.Result{prereq.UnloggedReplicaWarning(q.Server())}
	}
	if stopped := c.checkCurrent(ctx, q); stopped != nil {
		return stopped
	}
	return []preflight.Result{preflight.OK(prereq.ReplicaCheck, "the binlog includes all writes on this server")}
}

// CheckCurrent implements database.MySQL.
func (c *Checker) CheckCurrent(ctx context.Context) []preflight.Result {
	q, err := c.Client.Refresh(ctx)
	if err != nil {
		return nil
	}
	defer q.Disconnect()
	if omits, _ := q.OmitsReplicated(ctx, c.Tables.Names); omits { // an error proves nothing
		return []preflight.Result{prereq.UnloggedReplicaWarning(q.Server())}
	}
	return c.checkCurrent(ctx, q)
}

func (c *Checker) checkCurrent(ctx context.Context, q *client.Session) []preflight.Result {
	if stopped, _ := prereq.IsStoppedReplica(ctx, c.Client, q, c.Tables.Named); stopped { // an error proves nothing
		return []preflight.Result{prereq.StoppedReplicaWarning()}
	}
	return nil
}

const replicaHarm = "A change on a replica is an errant transaction, and replication breaks when the primary changes the same row."

var replicaFix = fault.Join(
	fault.Do("Set OUTBOXD_SOURCE_URL, and any OUTBOXD_MAINTENANCE_URL, to the primary."),
	fault.Do("Or keep reading from the replica, and unset OUTBOXD_PURGE_AFTER and OUTBOXD_MARK_DELIVERED."))

// examineReplica fails if q's server is proven to be a replica whose writes do not reach its primary. If it may be one,
// the result is the doubt. A connection is examined again whenever it rereads the tables, but only if a channel runs.
func (m *Maintainer) examineReplica(ctx context.Context, q *client.Session, tenants []sqltext.TableName, again bool) (doubt database.ReplicaDoubt, _ error) {
	r, err := q.Replication(ctx, m.Tables.Named)
	if err != nil {
		return doubt, err
	}
	if !r.Running {
		m.inserts.Store(&insertOrigin{})
		if !r.Stopped || again {
			return doubt, nil
		}
		q.Unshare()
		if replicated, _ := m.Client.LastWriteWasReplicated(ctx, r); replicated { // an error proves nothing
			const found = "the server may be a stopped replica, because it has had no write of its own since it replicated"
			fix := fault.Join(fault.Detail(replicaHarm),
				fault.Do("If it has been promoted, no action is needed: an instance purges and marks again after the first write."), replicaFix)
			doubt.Warning = new(preflight.Warn(prereq.ReplicaCheck, found, fix))
			doubt.Wait = fault.New(fault.CodeServerSetting, fault.ExitConfig, nil, found, fix)
		}
		return doubt, nil
	}

	direction, err := q.Direction(ctx, r)
	if err != nil || direction == client.BothWays {
		return doubt, err
	}
	if direction == client.OneWay {
		origin, err := m.findOrigin(ctx, q, r, slices.Concat(m.Tables.Named, tenants))
		switch {
		case err != nil:
			return doubt, err
		case origin == client.AnotherServer:
			return doubt, fault.New(fault.CodeServerSetting, fault.ExitConfig, nil,
				"the server is a replica, so rows are not purged or marked on it", fault.Detail(replicaHarm), replicaFix)
		case origin == client.UnknownOrigin:
			const found = "the server may be a replica, because it replicates from another and has had no recent insert into the outbox"
			fix := fault.Join(fault.Detail(replicaHarm),
				fault.Do("If it is the outbox's primary, no action is needed: an instance purges and marks after the next insert."), replicaFix)
			doubt.Warning = new(preflight.Warn(prereq.ReplicaCheck, found, fix))
			doubt.Wait = fault.New(fault.CodeServerSetting, fault.ExitConfig, nil, found, fix)
			if again { // a worker waits only when it logs in
				return doubt, doubt.Wait
			}
			return doubt, nil
		}
	}
	doubt.Warning = new(preflight.Warn(prereq.ReplicaCheck,
		"rows are purged or marked on a server that replicates from another, which may not receive those changes",
		fault.Detail(replicaHarm), fault.Do("If it is the outbox's primary, no action is needed."), replicaFix))
	return doubt, nil
}

// insertOrigin is where the outbox's rows are inserted, for as long as a server has the same running channels.
type insertOrigin struct {
	server, channels string
	origin           client.Origin
	searched         binlog.Coordinates // the binlog was read up to here
	final            bool               // the server has had an insert of its own while the channels ran
}

// findOrigin finds out where the application inserts its events, given that q's server replicates from another. The
// channel may carry other databases, or be left from a migration.
//
// An own insert is proof only if it was made while the channel ran. Say that A takes inserts, and then B is promoted
// and A follows it. Until B's first insert arrives, A's last one is its own. So an own insert that the first search
// finds is provisional, and each later call reads what the binlog has gained. It does not count at all if the channel
// is known to be new.
func (m *Maintainer) findOrigin(ctx context.Context, q *client.Session, r client.Replication, tables []sqltext.TableName) (client.Origin, error) {
	now := insertOrigin{server: q.Server().Identity, channels: r.RunningChannels()}
	known := m.inserts.Load()
	continues := known != nil && known.server == now.server && known.channels == now.channels
	if continues {
		now = *known
	}
	if now.final {
		return now.origin, nil
	}

	q.Unshare()
	last, end, err := m.Client.LastInsert(ctx, tables, now.searched)
	if err != nil {
		if continues { // the cause may be that the binlog was reset, and has other events at that offset
			m.inserts.Store(&insertOrigin{})
		}
		return client.UnknownOrigin, err
	}
	now.searched = end
	channelIsNew := known != nil && !continues
	if last == client.AnotherServer || (last == client.ThisServer && !channelIsNew) {
		now.origin = last
		now.final = continues && last == client.ThisServer
	}
	m.inserts.Store(&now)
	return now.origin, nil
}
