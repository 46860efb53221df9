package marking

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
)

const (
	// batchSize is the most rows in one UPDATE.
	batchSize = 200
	// A checkpoint releases many rows at once. Marking them in a burst would take a core from the application, and on
	// MySQL the connector reads each UPDATE back from the binlog, ahead of newer events. So while at most pacedRows are
	// waiting, batchPause follows each UPDATE, unless it is part of a sweep's backlog.
	batchPause = 20 * time.Millisecond
	pacedRows  = 8000
	// linger is how long an incomplete batch waits for more rows. At low rates there is thus one UPDATE a second, even
	// with exactly-once delivery, whose checkpoints are more frequent.
	linger = time.Second
	// maxFresh and maxRetried bound the ids that await their first attempt and a later one.
	maxFresh   = 100_000
	maxRetried = 50_000
)

// row identifies a delivered row. Its id is not enough, because TRUNCATE can give that to a new row.
type row struct {
	id      []byte
	content evidence.Content
	fresh   bool // as in pipeline.EventID, until its first UPDATE; no instance can have marked it yet
	// key is the database.Candidate.Key under which a sweep has read the content. It too lasts until the first UPDATE.
	key string
}

// batch is the rows for one UPDATE.
type batch struct {
	table string
	rows  []row
	due   time.Time

	failed        bool // its last attempt returned an error
	notFound      bool // an UPDATE did not find its rows
	postponements int  // since it was created, was split, or first became notFound
}

// areSwept reports whether a sweep has found all these rows.
func areSwept(rows []row) bool {
	return !slices.ContainsFunc(rows, func(r row) bool { return r.key == "" })
}

// withIDs returns the rows of b that have one of the ids.
func (b *batch) withIDs(ids [][]byte) (rows []row) {
	wanted := make(map[string]bool, len(ids))
	for _, id := range ids {
		wanted[string(id)] = true
	}
	for _, r := range b.rows {
		if wanted[string(r.id)] {
			rows = append(rows, r)
		}
	}
	return rows
}

// queue holds the ids of the delivered rows that wait to be marked. A batch is in the list fresh until its first
// attempt, and goes to the list retried if it needs another.
//
// The queue drops the ids that do not fit, and then asks for a sweep. It is safe for concurrent use.
type queue struct {
	// These are signals of capacity 1.
	added    chan struct{} // wakes the updater
	taken    chan struct{} // wakes a put that waits for room
	sweepDue chan struct{} // wakes the sweeper

	mu             sync.Mutex
	fresh, retried []*batch          // each sorted by due time, except that a full batch is due at once
	filling        map[string]*batch // by table: the fresh batch that has room
	freshRows      int
	retriedRows    int
	current        *batch // taken and not yet done
	retryNext      bool   // the lists take turns, so that neither starves the other

	needsSweep, sweeping bool
}

func newQueue() *queue {
	return &queue{
		added:    make(chan struct{}, 1),
		taken:    make(chan struct{}, 1),
		sweepDue: make(chan struct{}, 1),
		filling:  map[string]*batch{},
	}
}

// offer adds events without blocking. If they do not fit, it leaves them to a sweep.
func (q *queue) offer(events []pipeline.EventID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.freshRows+len(events) > maxFresh {
		q.requestSweepLocked()
		return
	}
	var name string // of the table; it is formatted only when that changes
	for i, e := range events {
		if e.Table.Schema == "" { // a logical message has no row
			continue
		}
		if i == 0 || e.Table != events[i-1].Table {
			name = e.Table.String()
		}
		q.addLocked(name, row{id: e.ID, content: e.Content, fresh: e.Fresh})
	}
	signal(q.added)
}

// put adds a sweep's rows. It waits while the queue is half full, to leave room for new deliveries.
func (q *queue) put(ctx context.Context, table string, rows []row) error {
	q.mu.Lock()
	for q.freshRows > maxFresh/2 {
		q.mu.Unlock()
		select {
		case <-q.taken:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		q.mu.Lock()
	}
	defer q.mu.Unlock()
	for _, r := range rows {
		q.addLocked(table, r)
	}
	signal(q.added)
	return nil
}

func (q *queue) addLocked(table string, r row) {
	b := q.filling[table]
	if b == nil {
		b = &batch{table: table, due: time.Now().Add(linger)}
		q.fresh = append(q.fresh, b)
		q.filling[table] = b
	}
	q.freshRows++
	b.rows = append(b.rows, r)
	if len(b.rows) == batchSize {
		b.due = time.Time{}
		delete(q.filling, table)
	}
}

// take removes a batch that is due at now. The caller must call done after its attempt. If no batch is due, b is nil,
// and next is the time at which one will be, or zero if the queue is empty.
func (q *queue) take(now time.Time) (b *batch, next time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	freshDue := len(q.fresh) > 0 && !q.fresh[0].due.After(now)
	retryDue := len(q.retried) > 0 && !q.retried[0].due.After(now)
	switch {
	case retryDue && (q.retryNext || !freshDue):
		b = q.retried[0]
		q.retryNext = false
		q.retried = slices.Delete(q.retried, 0, 1)
		q.retriedRows -= len(b.rows)
	case freshDue:
		b = q.takeFreshLocked()
		q.retryNext = true
	default:
		next = q.nextDueLocked()
	}
	q.current = b
	return b, next
}

// nextDueLocked returns the time at which the first batch of either list is due, or zero if both are empty.
func (q *queue) nextDueLocked() (next time.Time) {
	if len(q.fresh) > 0 {
		next = q.fresh[0].due
	}
	if len(q.retried) > 0 {
		if due := q.retried[0].due; len(q.fresh) == 0 || due.Before(next) {
			next = due
		}
	}
	return next
}

// takeFreshLocked removes the first fresh batch.
func (q *queue) takeFreshLocked() *batch {
	b := q.fresh[0]
	if q.filling[b.table] == b {
		delete(q.filling, b.table)
	}
	q.fresh = slices.Delete(q.fresh, 0, 1)
	q.freshRows -= len(b.rows)
	signal(q.taken)
	return b
}

// done ends the attempt at the batch that was taken, and schedules the parts of it that need another.
func (q *queue) done(retries ...*batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.current = nil
	for _, b := range retries {
		if q.retriedRows+len(b.rows) > maxRetried {
			q.requestSweepLocked()
			continue
		}
		// Insert it after the last batch that is due no later.
		i := len(q.retried)
		for i > 0 && q.retried[i-1].due.After(b.due) {
			i--
		}
		q.retried = slices.Insert(q.retried, i, b)
		q.retriedRows += len(b.rows)
	}
}

// expedite makes every batch due.
func (q *queue) expedite() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range slices.Concat(q.fresh, q.retried) {
		b.due = time.Time{}
	}
}

// hasFailed reports whether a batch that returned an error is still waiting.
func (q *queue) hasFailed() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.ContainsFunc(q.retried, func(b *batch) bool { return b.failed })
}

// abandon empties the queue, and leaves the rows in it to a sweep.
func (q *queue) abandon() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.backlogLocked() > 0 {
		q.requestSweepLocked()
	}
	q.fresh = nil
	q.retried = nil
	q.freshRows = 0
	q.retriedRows = 0
	clear(q.filling)
}

func (q *queue) state() (backlog int, catchingUp bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.backlogLocked(), q.needsSweep || q.sweeping
}

// backlogLocked returns the number of rows that wait to be marked. It does not count the rows that an UPDATE did not
// find, which the application has most likely deleted.
func (q *queue) backlogLocked() int {
	n := q.freshRows
	for _, b := range q.retried {
		if !b.notFound {
			n += len(b.rows)
		}
	}
	if b := q.current; b != nil && !b.notFound {
		n += len(b.rows)
	}
	return n
}

func (q *queue) requestSweep() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.requestSweepLocked()
}

func (q *queue) requestSweepLocked() {
	q.needsSweep = true
	signal(q.sweepDue)
}

// startSweep reports whether a sweep is needed. If so, the caller must call endSweep. A request during the sweep
// causes another, because this one may have passed the rows in question.
func (q *queue) startSweep() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.sweeping = q.needsSweep
	q.needsSweep = false
	return q.sweeping
}

func (q *queue) endSweep(complete bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.sweeping = false
	if !complete {
		q.requestSweepLocked()
	}
}

// signal wakes the receiver of a channel of capacity 1 without blocking.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
