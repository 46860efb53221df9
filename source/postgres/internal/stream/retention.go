package stream

import (
	"context"
	"sync"
	"time"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
)

const (
	trendWindow       = 2 * time.Minute // a slot advances in jumps, which would dominate a shorter window
	minTransactionAge = 5 * time.Second // younger transactions are not reported
)

// retentionTracker measures how much WAL the slot retains and how fast it approaches max_slot_wal_keep_size. It is safe
// for concurrent use.
type retentionTracker struct {
	walEnd *replconn.WALEnd // receives the end of the WAL at each measurement

	mu        sync.Mutex
	last      database.Retention
	samples   []safeWALSample      // within trendWindow, oldest first
	firstSeen map[string]time.Time // by description; stands in for a start time that our role may not see
}

// safeWALSample is how much more WAL could be written, at one time, before the slot is invalidated.
type safeWALSample struct {
	at    time.Time
	bytes int64
}

func (t *retentionTracker) latest() database.Retention {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last
}

func (t *retentionTracker) refresh(ctx context.Context, db *catalog.Conn) (database.Retention, error) {
	usage, err := db.ReadSlotUsage(ctx)
	if err != nil {
		return database.Retention{}, err
	}
	t.walEnd.Observe(usage.FlushLSN)
	open, err := db.OldestTransactions(ctx)
	if err != nil {
		return database.Retention{}, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	r := database.Retention{
		AskedAt: time.Now(),
		Bytes:   usage.Retained,
		Oldest:  t.trackOpen(usage.Now, open),
		Limit:   t.trackLimit(usage.Now, usage.SafeBytes),
	}
	// The server releases WAL only some time after it is confirmed, so the room left shrinks for a while even if the
	// slot keeps up. Do not report that as an approach to the limit.
	keepsUp := usage.Unconfirmed < replconn.IdleBytes && r.Oldest == nil
	farFromLimit := r.Limit != nil && r.Bytes < r.Limit.Left // less than half is used
	if keepsUp && farFromLimit {
		r.Limit.Shrink = 0
	}
	t.last = r
	return r, nil
}

// trackOpen replaces t.firstSeen with the start times of the open transactions. It returns the first transaction that
// is old enough to report, or nil. The caller holds t.mu.
func (t *retentionTracker) trackOpen(now time.Time, open []catalog.OpenTransaction) (oldest *database.OpenTransaction) {
	seen := make(map[string]time.Time, len(open))
	for _, tx := range open {
		start := now
		if tx.Start != nil {
			start = *tx.Start
		} else if first, ok := t.firstSeen[tx.Description]; ok {
			start = first
		}
		seen[tx.Description] = start
		if oldest == nil && now.Sub(start) >= minTransactionAge {
			oldest = &database.OpenTransaction{Name: tx.Description, Since: start}
		}
	}
	t.firstSeen = seen
	return oldest
}

// trackLimit records a sample and returns the trend, or nil if the server has no limit. The caller holds t.mu.
func (t *retentionTracker) trackLimit(now time.Time, safeBytes *int64) *database.Limit {
	if safeBytes == nil {
		t.samples = nil
		return nil
	}
	t.samples = append(t.samples, safeWALSample{now, *safeBytes})
	// One sample from before the window stays, so that the trend spans all of it.
	for len(t.samples) > 2 && now.Sub(t.samples[1].at) >= trendWindow {
		t.samples = t.samples[1:]
	}
	l := &database.Limit{Left: *safeBytes}
	if first := t.samples[0]; now.After(first.at) {
		l.Shrink = float64(first.bytes-*safeBytes) / now.Sub(first.at).Seconds()
	}
	return l
}
