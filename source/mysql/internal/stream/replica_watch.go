package stream

import (
	"context"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// replicaWatch notices that a stream reads a replica whose replication has stopped. To the stream itself, that looks
// like an idle primary. Only the monitor calls check.
type replicaWatch struct {
	tables     []sqltext.TableName
	lastWriter *atomic.Uint32 // the server_id of the binlog's last transaction, or 0 until the stream has read one
	standstill *atomic.Pointer[capability.Standstill]
	log        *zap.Logger

	// While lastWriter is 0, the binlog does not change. These remember what was found out about it instead.
	examined, replicated bool
}

// check updates the standstill. It costs a primary no statement.
func (w *replicaWatch) check(ctx context.Context, c *client.Client, q *client.Session) error {
	stopped, err := w.isStopped(ctx, c, q)
	if err != nil {
		return err
	}
	switch wasStopped := w.standstill.Load() != nil; {
	case stopped && !wasStopped:
		w.standstill.Store(&capability.Standstill{Advice: prereq.StoppedReplica(), Since: time.Now()})
		finding.Log(w.log, prereq.StoppedReplicaWarning())
	case !stopped && wasStopped:
		w.standstill.Store(nil)
		w.log.Info("the database is no longer a stopped replica")
	}
	return nil
}

// isStopped is prereq.IsStoppedReplica with what the stream knows.
func (w *replicaWatch) isStopped(ctx context.Context, c *client.Client, q *client.Session) (bool, error) {
	if writer := w.lastWriter.Load(); writer != 0 {
		w.examined, w.replicated = true, !c.Server.HasID(writer)
	}
	if w.examined && !w.replicated && !c.Server.ReadOnly {
		return false, nil
	}

	r, err := q.Replication(ctx, w.tables)
	switch {
	case err != nil:
		return false, err
	case w.examined, c.Server.ReadOnly:
		return r.Stopped, nil
	case r.Stopped:
		q.Unshare()
		w.replicated, err = c.LastWriteWasReplicated(ctx, r)
		w.examined = err == nil
		return w.replicated, err
	}
	w.examined = !r.Running // a server without a channel is a primary
	return false, nil
}

// Standstill implements capability.Source.Standstill.
func (s *Streamer) Standstill() *capability.Standstill { return s.standstill.Load() }
