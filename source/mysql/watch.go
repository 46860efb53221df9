package mysql

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
)

// monitorInterval is how often the server is asked whether it is still the one, and what it keeps.
const monitorInterval = 30 * time.Second

// monitor asks now and then how much log stands behind the confirmed place, and for how long
// the server keeps it, over a session that it ends each time. So it also sees when the address leads
// to another server: after a planned switch the old one may stay up, with our connections to it.
type monitor struct {
	source    *Source
	confirmed atomic.Pointer[source.Position]
	begun     chan struct{} // closed by the first place that is confirmed
	once      sync.Once
	last      atomic.Pointer[source.Retention]
	ended     sync.WaitGroup
}

func (s *Source) startWatch(ctx context.Context) *monitor {
	own := &Source{cfg: s.cfg, endpoint: s.endpoint, log: s.log, server: s.server, held: s.held, lease: s.lease} // a later Acquire looks at the server anew
	w := &monitor{source: own, begun: make(chan struct{})}
	w.ended.Go(func() { w.run(ctx) })
	return w
}

// Kept implements source.RetentionQuerier.
func (s *Source) Kept(ctx context.Context, from source.Position) (source.Retention, error) {
	if s.idle == nil {
		s.idle = &monitor{source: s}
	}
	s.idle.confirmed.Store(&from)
	q, err := s.Connect(ctx)
	if err != nil {
		return source.Retention{}, err
	}
	defer q.Disconnect()
	r, err := s.idle.ask(ctx, q)
	if err != nil {
		return source.Retention{}, err
	}
	s.idle.last.Store(&r)
	return r, nil
}

func (w *monitor) confirm(pos source.Position) {
	w.confirmed.Store(&pos)
	w.once.Do(func() { close(w.begun) })
}

func (w *monitor) retention() source.Retention {
	if r := w.last.Load(); r != nil {
		return *r
	}
	return source.Retention{}
}

func (w *monitor) run(ctx context.Context) {
	again := time.NewTicker(monitorInterval)
	defer again.Stop()
	for begun := w.begun; ; {
		select {
		case <-begun:
			begun = nil
		case <-again.C:
		case <-ctx.Done():
			return
		}
		ask, cancel := context.WithTimeout(ctx, ConnectTimeout)
		err := w.look(ask)
		cancel()
		if err != nil {
			w.source.log.Debug("look after the server", zap.Error(err))
		}
	}
}

// look asks over a new connection, and ends the lease when that leads elsewhere.
func (w *monitor) look(ctx context.Context) error {
	s := w.source
	q, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	if err := s.server.identify(ctx, q); err != nil {
		return err
	}
	if err := s.checkLease(); err != nil {
		s.log.Warn("giving up the lease", zap.Error(err))
		return err
	}
	if holder := s.holderElsewhere(ctx); holder != "" && s.lease != nil {
		s.log.Warn("giving up the lease: another instance holds it on another node", zap.String("holder", holder))
		s.lease.cancel()
		return nil
	}
	if w.confirmed.Load() == nil {
		return nil
	}
	r, err := w.ask(ctx, q)
	if err == nil {
		w.last.Store(&r)
	}
	return err
}

func (w *monitor) ask(ctx context.Context, q *Session) (source.Retention, error) {
	at, err := Parse(*w.confirmed.Load())
	if err != nil {
		return source.Retention{}, err
	}
	logs, err := q.Query(ctx, "SHOW BINARY LOGS")
	if err != nil {
		return source.Retention{}, fmt.Errorf("ask for the binary logs: %w", err)
	}
	r := source.Retention{AskedAt: time.Now()}
	behind, newest := false, ""
	for i := range logs.RowNumber() {
		file, err := logs.GetString(i, 0)
		if err != nil {
			return r, err
		}
		size, err := logs.GetInt(i, 1)
		if err != nil {
			return r, err
		}
		newest = file
		if behind {
			r.Bytes += size
		} else if file == at.File {
			behind, r.Bytes = true, max(0, size-int64(at.Offset))
		}
	}
	if !behind {
		return r, fmt.Errorf("binary log %q is not among those of the server", at.File)
	}
	expire, err := q.QueryValue(ctx, "SELECT @@global.binlog_expire_logs_seconds")
	if err != nil {
		return r, fmt.Errorf("ask how long the log is kept: %w", err)
	}
	if seconds, _ := strconv.ParseInt(expire, 10, 64); seconds > 0 && w.source.server.provider != providerRDS {
		r.Limit = w.limit(r.AskedAt, at, newest, seconds)
	}
	return r, nil
}

// limit tells when the file of the place may be purged: so long after its last transaction,
// which is not before ours. The newest file is never purged.
func (w *monitor) limit(now time.Time, at Position, newest string, kept int64) *source.Limit {
	l := &source.Limit{Left: kept}
	if at.File == newest || at.LastCommit.IsZero() {
		return l
	}
	l.Left -= int64(now.Sub(at.LastCommit).Seconds())
	if before := w.last.Load(); before != nil && before.Limit != nil {
		l.Shrink = float64(before.Limit.Left-l.Left) / now.Sub(before.AskedAt).Seconds()
	}
	return l
}
