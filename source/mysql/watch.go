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

// watchInterval is how often the server is asked whether it is still the one, and what it keeps.
const watchInterval = 30 * time.Second

// watch asks now and then how much log stands behind the confirmed place, and for how long
// the server keeps it, over a session that it ends each time. So it also sees when the address leads
// to another server: after a planned switch the old one may stay up, with our connections to it.
type watch struct {
	source    *Source
	confirmed atomic.Pointer[source.Position]
	begun     chan struct{} // closed by the first place that is confirmed
	once      sync.Once
	last      atomic.Pointer[source.Retention]
	ended     sync.WaitGroup
}

func (s *Source) startWatch(ctx context.Context) *watch {
	own := &Source{cfg: s.cfg, endpoint: s.endpoint, log: s.log, server: s.server, held: s.held, lease: s.lease} // a later Acquire looks at the server anew
	w := &watch{source: own, begun: make(chan struct{})}
	w.ended.Go(func() { w.run(ctx) })
	return w
}

// Kept implements source.RetentionQuerier.
func (s *Source) Kept(ctx context.Context, from source.Position) (source.Retention, error) {
	if s.idle == nil {
		s.idle = &watch{source: s}
	}
	s.idle.confirmed.Store(&from)
	q, err := s.connect(ctx)
	if err != nil {
		return source.Retention{}, err
	}
	defer q.close()
	r, err := s.idle.ask(ctx, q)
	if err != nil {
		return source.Retention{}, err
	}
	s.idle.last.Store(&r)
	return r, nil
}

func (w *watch) confirm(pos source.Position) {
	w.confirmed.Store(&pos)
	w.once.Do(func() { close(w.begun) })
}

func (w *watch) retention() source.Retention {
	if r := w.last.Load(); r != nil {
		return *r
	}
	return source.Retention{}
}

func (w *watch) run(ctx context.Context) {
	again := time.NewTicker(watchInterval)
	defer again.Stop()
	for begun := w.begun; ; {
		select {
		case <-begun:
			begun = nil
		case <-again.C:
		case <-ctx.Done():
			return
		}
		ask, cancel := context.WithTimeout(ctx, connectTimeout)
		err := w.look(ask)
		cancel()
		if err != nil {
			w.source.log.Debug("look after the server", zap.Error(err))
		}
	}
}

// look asks over a new connection, and ends the lease when that leads elsewhere.
func (w *watch) look(ctx context.Context) error {
	s := w.source
	q, err := s.connect(ctx)
	if err != nil {
		return err
	}
	defer q.close()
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

func (w *watch) ask(ctx context.Context, q *session) (source.Retention, error) {
	at, err := parsePlace(*w.confirmed.Load())
	if err != nil {
		return source.Retention{}, err
	}
	logs, err := q.query(ctx, "SHOW BINARY LOGS")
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
		} else if file == at.file {
			behind, r.Bytes = true, max(0, size-int64(at.pos))
		}
	}
	if !behind {
		return r, fmt.Errorf("binary log %q is not among those of the server", at.file)
	}
	expire, err := q.value(ctx, "SELECT @@global.binlog_expire_logs_seconds")
	if err != nil {
		return r, fmt.Errorf("ask how long the log is kept: %w", err)
	}
	if seconds, _ := strconv.ParseInt(expire, 10, 64); seconds > 0 && w.source.server.provider != rds {
		r.Limit = w.limit(r.AskedAt, at, newest, seconds)
	}
	return r, nil
}

// limit tells when the file of the place may be purged: so long after its last transaction,
// which is not before ours. The newest file is never purged.
func (w *watch) limit(now time.Time, at place, newest string, kept int64) *source.Limit {
	l := &source.Limit{Left: kept}
	if at.file == newest || at.at.IsZero() {
		return l
	}
	l.Left -= int64(now.Sub(at.at).Seconds())
	if before := w.last.Load(); before != nil && before.Limit != nil {
		l.Shrink = float64(before.Limit.Left-l.Left) / now.Sub(before.AskedAt).Seconds()
	}
	return l
}
