package prereq

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// ReplicaCheck is the id of the results about a server that is a replica.
const ReplicaCheck = "mysql.replica"

// UnloggedReplica describes a writable replica that does not log replicated changes. The application may write to it
// and the channel be unrelated, so unlike a read-only one, it is not always useless.
func UnloggedReplica(v *client.Server) fault.Advice {
	return fault.Join(
		fault.Advice{Found: fmt.Sprintf("the server is a replica and does not log replicated changes (%s is off)", v.LogUpdatesVariable())},
		fault.Detail("Only events that are written on this server are published, and none from its primary."),
		v.LogUpdatesFix())
}

// UnloggedReplicaWarning is UnloggedReplica as the result of a check.
func UnloggedReplicaWarning(v *client.Server) preflight.Result {
	return preflight.Warn(ReplicaCheck, UnloggedReplica(v).Found+": only local writes are published", v.LogUpdatesFix())
}

// RequireOwnWrites refuses a first start on an UnloggedReplica, unless the operator has chosen how to start.
func (in *Inspector) RequireOwnWrites(ctx context.Context, q *client.Session, mode source.Start) error {
	if mode != source.StartAuto {
		return nil
	}
	omits, err := q.OmitsReplicated(ctx, in.Tables.Names)
	if err != nil || !omits {
		return err
	}
	problem := UnloggedReplica(q.Server())
	return fault.New(fault.CodeServerSetting, fault.ExitConfig, nil, problem.Found, problem,
		source.AskForStart("If the application writes its events only on this server, set"))
}

// StoppedReplica describes a replica that receives nothing from its primary.
func StoppedReplica() fault.Advice {
	return fault.Join(
		fault.Advice{Found: "the database is a replica whose replication has stopped"},
		fault.Detail("Events that are committed on its primary wait there, and outboxd cannot see them."),
		fault.SQL("On the replica, find out why, remove the cause, and start it:", "SHOW REPLICA STATUS", "START REPLICA"),
		fault.Do("If the server has been promoted, leave it stopped: this warning ends with its first write."))
}

// StoppedReplicaWarning is StoppedReplica as the result of a check.
func StoppedReplicaWarning() preflight.Result {
	return preflight.Warn(ReplicaCheck, StoppedReplica().Found, StoppedReplica())
}

// IsStoppedReplica reports whether the tables' replication has stopped on q's server, which c must have described. A
// promoted server often keeps a stopped channel, but is writable and has logged transactions of its own.
func IsStoppedReplica(ctx context.Context, c *client.Client, q *client.Session, tables []sqltext.TableName) (bool, error) {
	r, err := q.Replication(ctx, tables)
	if err != nil || !r.Stopped {
		return false, err
	}
	if c.Server.ReadOnly {
		return true, nil
	}
	q.Unshare()
	return c.LastWriteWasReplicated(ctx, r)
}
