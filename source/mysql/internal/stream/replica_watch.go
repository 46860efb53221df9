package stream

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// replicaWatch notices that a stream reads a replica whose replication has stopped, or that does not log what it applies.
// To the stream itself, both look like an idle primary. Only one goroutine may call check.
type replicaWatch struct {
	tables     []sqltext.TableName
	lastWriter *atomic.Uint32 // the server_id of the binlog's last transaction, or 0 until the stream has read one
	standstill *atomic.Pointer[database.Standstill]
	log        *zap.Logger

	// While lastWriter is 0, the binlog does not change. These remember what was found out about it instead.
	examined, replicated bool
}

func (s *Streamer) watchReplica(lastWriter *atomic.Uint32) *replicaWatch {
	return &replicaWatch{tables: slices.Clone(s.Tables.Names), lastWriter: lastWriter, standstill: &s.standstill, log: s.Log}
}

// check updates the standstill. It costs a primary no statement, unless that would not log what a new channel applies.
func (w *replicaWatch) check(ctx context.Context, c *client.Client, q *client.Session) error {
	omits, err := q.OmitsReplicated(ctx, w.tables)
	if err != nil {
		return err
	}
	if omits {
		w.report(database.Standstill{Advice: prereq.UnloggedReplica(&c.Server), Partial: true}, prereq.UnloggedReplicaWarning(&c.Server))
		return nil
	}

	stopped, err := w.isStopped(ctx, c, q)
	if err != nil {
		return err
	}
	if stopped {
		w.report(database.Standstill{Advice: prereq.StoppedReplica()}, prereq.StoppedReplicaWarning())
	} else if w.standstill.Swap(nil) != nil {
		w.log.Info("the database is no longer a stopped replica, or one that does not log replicated changes")
	}
	return nil
}

// report stores a standstill and logs its warning, unless it is known.
func (w *replicaWatch) report(s database.Standstill, warning preflight.Result) {
	if known := w.standstill.Load(); known == nil || known.Found != s.Found {
		s.Since = time.Now()
		w.standstill.Store(&s)
		preflight.Log(w.log, warning)
	}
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

// checkReplica keeps the status from saying "caught up" until the monitor's first check, if the server is known not to
// log replicated changes.
func (s *Streamer) checkReplica(ctx context.Context) error {
	if !s.Client.Server.SkipsReplicated {
		return nil
	}
	q, err := s.Client.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	return s.watchReplica(new(atomic.Uint32)).check(ctx, s.Client, q)
}

// Standstill implements database.MySQL.
func (s *Streamer) Standstill() *database.Standstill { return s.standstill.Load() }
