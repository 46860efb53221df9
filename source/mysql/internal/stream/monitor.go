package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/lease"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

const (
	// In a switchover, the primary becomes read_only shortly before its address moves to another server. A stream that
	// opens in between looks at the address every moveInterval, for moveWait. After that, the operator apparently means
	// it to read from a replica.
	moveInterval = 500 * time.Millisecond
	moveWait     = 2 * time.Minute
)

// monitor runs beside a stream. It periodically measures binlog retention and the server's clock, and verifies the
// lease. It uses a new connection each time, so it notices when the address leads to another server. The instance's
// other jobs may borrow that until the next; see client.Config.Session.
type monitor struct {
	client    *client.Client // a clone for the monitor alone
	lease     *heldLease     // may be nil
	clock     *serverClock
	log       *zap.Logger
	retention retentionTracker
	replica   *replicaWatch
	reached   *atomic.Pointer[binlog.Coordinates] // how far the stream has read; shared with its producer

	awaitsMove bool // the server is a former primary; see moveInterval

	confirmed    atomic.Pointer[source.Position] // the last saved position, for which retention is measured
	firstConfirm chan struct{}                   // closed by the first confirm
	once         sync.Once
}

func (m *monitor) confirm(pos source.Position) {
	m.confirmed.Store(&pos)
	m.once.Do(func() { close(m.firstConfirm) })
}

func (m *monitor) run(ctx context.Context) {
	defer m.client.KeepSession()()
	started := time.Now()
	firstConfirm := m.firstConfirm
	for {
		interval := lease.LoginInterval
		if m.awaitsMove && m.client.Server.ReadOnly && time.Since(started) < moveWait {
			interval = moveInterval
		}
		select {
		case <-firstConfirm:
		case <-time.After(interval):
		case <-ctx.Done():
			return
		}
		firstConfirm = nil // it may only bring the first check forward, and never adds one
		if err := m.check(ctx); err != nil {
			m.log.Debug("periodic server check failed", zap.Error(err))
		}
	}
}

// check gives up the lease if this instance must stop reading. Otherwise it measures the clock and the retention, and
// looks at the replication.
func (m *monitor) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, client.ConnectTimeout)
	defer cancel()
	q, err := m.client.ConnectAnew(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	defer q.Share() // only at the end, so that the previous session can be borrowed meanwhile
	now, err := m.client.Server.Identify(ctx, q)
	if err != nil {
		return err
	}
	m.clock.observe(now)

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

	if pos := m.confirmed.Load(); pos != nil {
		_, err = m.retention.update(ctx, q, *pos)
	}
	return errors.Join(err, m.replica.check(ctx, m.client, q))
}

// cancelLeaseIfReset gives up the lease if the binlog ends before a point that the stream has reached, so that the next
// session examines the position. After RESET BINARY LOGS, MySQL keeps a dump open and sends heartbeats, but no events.
func (m *monitor) cancelLeaseIfReset(ctx context.Context, q *client.Session) error {
	// Load this before the query. Afterwards the stream may have read past the end that the query returned.
	reached := m.reached.Load()
	if m.lease == nil || reached == nil {
		return nil
	}
	end, err := q.BinlogEnd(ctx)
	if err != nil {
		return err
	}
	if end.Before(*reached) {
		m.log.Warn("giving up the lease: the binlog was reset",
			zap.Stringer("read", reached), zap.Stringer("end", end))
		m.lease.Cancel()
	}
	return nil
}

// retentionTracker measures how much binlog follows a position, and how long the server will keep it.
type retentionTracker struct {
	last atomic.Pointer[database.Retention]
}

func (t *retentionTracker) latest() database.Retention {
	if r := t.last.Load(); r != nil {
		return *r
	}
	return database.Retention{}
}

// update measures the retention for pos, and remembers the result.
func (t *retentionTracker) update(ctx context.Context, q *client.Session, pos source.Position) (database.Retention, error) {
	at, err := position.Parse(pos)
	if err != nil {
		return database.Retention{}, err
	}
	files, err := q.BinlogFiles(ctx)
	if err != nil {
		return database.Retention{}, err
	}
	i := slices.IndexFunc(files, func(f client.BinlogFile) bool { return f.Name == at.File })
	if i < 0 {
		return database.Retention{}, fmt.Errorf("the server has no binlog file %q", at.File)
	}

	retention := database.Retention{AskedAt: time.Now(), Bytes: max(0, int64(files[i].Size)-int64(at.Offset))}
	for _, f := range files[i+1:] {
		retention.Bytes += int64(f.Size)
	}

	expire, err := q.QueryValue(ctx, "SELECT @@global.binlog_expire_logs_seconds")
	if err != nil {
		return database.Retention{}, fmt.Errorf("query the binlog retention: %w", err)
	}
	seconds, _ := strconv.ParseInt(expire, 10, 64)
	if seconds > 0 && !q.Server().Provider.IsAWS() { // AWS ignores that variable
		retention.Limit = t.limit(retention.AskedAt, at, files[len(files)-1].Name, seconds)
	}
	t.last.Store(&retention)
	return retention, nil
}

// limit returns the time until the position's file may be purged. The retention counts from the file's last
// transaction, which is no earlier than the position's. The newest file is never purged.
func (t *retentionTracker) limit(
	now time.Time,
	at position.Position,
	newestFile string,
	retentionSeconds int64,
) *database.Limit {
	l := &database.Limit{Left: retentionSeconds}
	if at.File == newestFile || at.LastCommit.IsZero() {
		return l
	}
	l.Left -= int64(now.Sub(at.LastCommit).Seconds())

	// Shrink is the seconds lost per second since the last measurement: 1 if the reader is stalled, 0 if it keeps up.
	if before := t.last.Load(); before != nil && before.Limit != nil {
		l.Shrink = float64(before.Limit.Left-l.Left) / now.Sub(before.AskedAt).Seconds()
	}
	return l
}

// currentAge is how recent an event must be to count as just written. Binlog timestamps are whole seconds.
const currentAge = 2 * time.Second

// serverClock knows how far the server's clock is from this host's. The zero value assumes that they agree.
// It is safe for concurrent use.
type serverClock struct {
	ahead atomic.Int64 // a time.Duration
}

// observe records the server's current time.
func (c *serverClock) observe(now time.Time) { c.ahead.Store(int64(time.Until(now))) }

// isCurrent reports whether an event with that timestamp has just been written, by the server's clock or by this
// host's. The server's alone would not do, because the events in a replica's binlog have the primary's time.
func (c *serverClock) isCurrent(timestamp time.Time) bool {
	age := time.Since(timestamp)
	ageOnServer := age + time.Duration(c.ahead.Load())
	return age.Abs() < currentAge || ageOnServer.Abs() < currentAge
}
