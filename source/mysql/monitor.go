package mysql

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

const monitorInterval = 30 * time.Second

// monitor runs beside a stream. It periodically measures binlog retention and the server's clock, and verifies the
// lease. It uses a new connection each time, so it notices when the address leads to another server: after a planned
// switchover the old one may stay up, along with the existing connections to it.
type monitor struct {
	client    *client.Client // a clone for the monitor alone
	lease     *heldLease     // may be nil
	clock     *serverClock
	log       *zap.Logger
	retention retentionTracker
	reached   *atomic.Pointer[binlog.Coordinates] // how far the stream has read; shared with its producer

	confirmed    atomic.Pointer[source.Position] // the last saved position, for which retention is measured
	firstConfirm chan struct{}                   // closed by the first confirm, to trigger a check
	once         sync.Once
}

func (m *monitor) confirm(pos source.Position) {
	m.confirmed.Store(&pos)
	m.once.Do(func() { close(m.firstConfirm) })
}

func (m *monitor) run(ctx context.Context) {
	ticker := time.NewTicker(monitorInterval)
	defer ticker.Stop()
	firstConfirm := m.firstConfirm
	for {
		select {
		case <-firstConfirm:
			firstConfirm = nil // it stays closed, so stop selecting it
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		if err := m.check(ctx); err != nil {
			m.log.Debug("periodic server check failed", zap.Error(err))
		}
	}
}

// check gives up the lease if this instance must stop reading. Otherwise it measures the clock and the retention.
func (m *monitor) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, client.ConnectTimeout)
	defer cancel()
	q, err := m.client.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	if err := m.client.Server.Identify(ctx, q); err != nil {
		return err
	}

	if err := m.lease.cancelIfUnfit(m.client); err != nil { // m.lease may be nil
		m.log.Warn("giving up the lease", zap.Error(err))
		return err
	}
	if m.lease != nil {
		// In a cluster with several primaries, each node has locks of its own.
		if holder := holderElsewhere(ctx, m.client, m.lease.lock.locks); holder != "" {
			m.log.Warn("giving up the lease: another instance holds it on another node",
				zap.String("holder", holder))
			m.lease.Cancel()
			return nil
		}
	}
	if err := m.cancelLeaseIfReset(ctx, q); err != nil {
		return err
	}

	if err := m.clock.measure(ctx, q); err != nil {
		return err
	}
	if pos := m.confirmed.Load(); pos != nil {
		_, err = m.retention.update(ctx, q, *pos)
	}
	return err
}

// cancelLeaseIfReset gives up the lease if the binlog ends before a point that the stream has reached, so that the next
// session examines the position. After RESET BINARY LOGS, MySQL keeps a dump open and sends heartbeats, but no events.
func (m *monitor) cancelLeaseIfReset(ctx context.Context, q *client.Session) error {
	// Load this before the query. Afterwards the stream may have read past the end that the query returned.
	reached := m.reached.Load()
	if m.lease == nil || reached == nil {
		return nil
	}
	end, err := q.BinlogStatus(ctx)
	if err != nil {
		return err
	}
	if end.Before(*reached) {
		m.log.Warn("giving up the lease: the binlog was reset",
			zap.Stringer("read", reached), zap.Stringer("end", end.Coordinates))
		m.lease.Cancel()
	}
	return nil
}
