package snapshot

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/monotime"
)

// Merge returns a stream that interleaves the snapshot of added tables with log, which supplies the known ones. It ends
// with database.ErrReopen once the snapshot is complete and log has reached the boundary.
//
// from.Known is where log starts. from.New, the position of the added tables, is empty unless an earlier stream found
// the boundary. logEnd is the end of the log when it was opened; it may be empty if log reports CaughtUp promptly.
func Merge(from Pair, log database.Stream, boundary Boundary, atOrAfter AtOrAfter, logEnd source.Position) database.Stream {
	ctx, cancel := context.WithCancel(context.Background())
	resumed := from.New != ""
	m := &mergedStream{
		StreamStats:    log,
		log:            log,
		atOrAfter:      atOrAfter,
		logEnd:         logEnd,
		cancel:         cancel,
		fromLog:        make(chan nextResult),
		fromSnapshot:   make(chan nextResult),
		pos:            from,
		maybePartialTx: resumed,
		awaitsBoundary: resumed,
	}
	m.readers.Go(func() { forward(ctx, log, m.fromLog) })
	m.readers.Go(func() { m.readSnapshot(ctx, boundary, m.fromSnapshot) })
	return m
}

// Boundary finds the log position at which added tables start. It may block for a long time, because a server can wait
// for open transactions to end.
//
// It also returns the snapshot: a stream of the rows that the tables hold at that position, whose last batch has
// CaughtUp set. The stream is nil if there are no such rows to publish.
type Boundary func(ctx context.Context) (source.Position, database.Stream, error)

const boundaryRetryInterval = 10 * time.Second

// RetryBoundary retries find while its error is retryable. The known tables keep streaming meanwhile.
func RetryBoundary(find Boundary, retryable func(error) bool, logger *zap.Logger) Boundary {
	return func(ctx context.Context) (source.Position, database.Stream, error) {
		for {
			pos, rows, err := find(ctx)
			if err == nil {
				return pos, rows, nil
			}
			if ctx.Err() != nil || !retryable(err) {
				return pos, rows, err
			}
			logger.Warn("cannot add the new tables yet; the others keep streaming; will retry", zap.Error(err))
			if err := retry.Sleep(ctx, boundaryRetryInterval); err != nil {
				return "", nil, context.Cause(ctx)
			}
		}
	}
}

// mergedStream passes on the batches of two goroutines, one for the log and one for the snapshot. Once the boundary is
// known, each position is a Pair.
//
// It must not end in the middle of a transaction. Say that the boundary is 100, and half of the transaction at 150 is
// delivered. The engine expects the next stream to begin with that transaction, but CatchUp would begin at 100.
type mergedStream struct {
	database.StreamStats // those of log; snapshot rows are not counted
	log                  database.Stream

	atOrAfter    AtOrAfter
	logEnd       source.Position
	fromLog      chan nextResult
	fromSnapshot chan nextResult // the first result is the boundary
	cancel       context.CancelFunc
	readers      sync.WaitGroup

	mu       sync.Mutex
	snapshot database.Stream // nil until the boundary is found, or if there are no rows

	// Used only by Next.
	pos Pair // after the last batch returned; New is empty until the boundary is found
	// mustContinue, if not nil, must supply the next batch, because its last one had no position: it ended inside a
	// transaction, or between rows with equal sort keys.
	mustContinue   chan nextResult
	maybePartialTx bool // the log may yet repeat a transaction that an earlier stream delivered in part
	awaitsBoundary bool // an earlier stream found the boundary, and fromSnapshot has not repeated it yet
	snapshotDone   bool
	done           bool // the next call of Next ends the stream
}

// nextResult is what one call of database.Stream.Next has returned.
type nextResult struct {
	batch source.Batch
	err   error
}

// readSnapshot finds the boundary, sends it as an empty batch, and then sends the rows. Its last batch is CaughtUp.
func (m *mergedStream) readSnapshot(ctx context.Context, boundary Boundary, to chan<- nextResult) {
	pos, rows, err := boundary(ctx)
	m.mu.Lock()
	m.snapshot = rows
	m.mu.Unlock()

	// The instance is not ready until the boundary is saved, so Urgent has the engine save it at once. Without rows,
	// this batch is also the snapshot's last.
	found := err == nil
	first := source.Batch{Position: pos, Urgent: found, CaughtUp: found && rows == nil}
	if !send(ctx, to, nextResult{first, err}) {
		return
	}
	if rows != nil {
		forward(ctx, rows, to)
	}
}

// forward sends a stream's batches to a channel, up to and including its first error.
func forward(ctx context.Context, from database.Stream, to chan<- nextResult) {
	for {
		b, err := from.Next(ctx)
		sent := send(ctx, to, nextResult{b, err})
		if !sent || err != nil {
			return
		}
	}
}

func send(ctx context.Context, to chan<- nextResult, r nextResult) bool {
	select {
	case to <- r:
		return true
	case <-ctx.Done():
		return false
	}
}

func (m *mergedStream) Next(ctx context.Context) (source.Batch, error) {
	if m.done {
		return source.Batch{}, database.ErrReopen
	}

	log, snapshot := m.allowedSides()
	select {
	case r := <-log:
		return m.logBatch(r.batch), r.err
	case r := <-snapshot:
		return m.snapshotBatch(r.batch), r.err
	case <-ctx.Done():
		return source.Batch{}, context.Cause(ctx)
	}
}

// allowedSides returns the channels that may supply the next batch. A side that must wait is nil, and so is never
// chosen by a select.
func (m *mergedStream) allowedSides() (log, snapshot chan nextResult) {
	switch {
	case m.mustContinue == m.fromLog, m.snapshotDone:
		return m.fromLog, nil
	case m.maybePartialTx:
		// The engine expects the partly delivered transaction before any other rows.
		return m.fromLog, nil
	case m.mustContinue == m.fromSnapshot:
		return nil, m.fromSnapshot
	case m.awaitsBoundary:
		// The batch with the awaited boundary may end the stream, so the log must not begin a transaction before it.
		return nil, m.fromSnapshot
	}
	return m.fromLog, m.fromSnapshot
}

// logBatch records the progress of the known tables, and pairs the batch's positions with that of the added ones.
func (m *mergedStream) logBatch(b source.Batch) source.Batch {
	if m.endsPartialTx(b) {
		m.maybePartialTx = false
	}
	m.noteUnfinished(b, m.fromLog)
	added := m.pos.New
	if b.Position != "" {
		m.pos.Known = b.Position
		m.done = m.snapshotDone && m.atOrAfter(b.Position, added)
	}
	return whileAdding(b, func(p source.Position) source.Position {
		if added == "" { // the boundary is not known yet
			return p
		}
		return Pair{Known: p, New: added}.Position()
	})
}

// endsPartialTx reports whether, after a batch of the log, no partly delivered transaction can remain. If an earlier
// stream left one, it is the first transaction with rows that the log returns.
func (m *mergedStream) endsPartialTx(b source.Batch) bool {
	switch {
	case b.CaughtUp: // the log has nothing more
		return true
	case b.Position == "": // a transaction may be unfinished
		return false
	case len(b.Rows) > 0: // a transaction with rows has ended
		return true
	}
	// The batch only reports a position, and the partly delivered transaction may still follow. But that transaction
	// was committed before the log was opened, so it cannot follow logEnd.
	return m.logEnd != "" && m.atOrAfter(b.Position, m.logEnd)
}

// snapshotBatch records the progress of the added tables, and pairs the batch's positions with that of the known ones.
func (m *mergedStream) snapshotBatch(b source.Batch) source.Batch {
	m.awaitsBoundary = false
	m.noteUnfinished(b, m.fromSnapshot)
	known := m.pos.Known
	if b.Position != "" {
		m.pos.New = b.Position
	}
	if b.CaughtUp {
		m.snapshotDone = true
		m.done = m.atOrAfter(known, m.pos.New)
	}
	return whileAdding(b, func(p source.Position) source.Position { return Pair{Known: known, New: p}.Position() })
}

// noteUnfinished updates m.mustContinue after a batch. One with neither rows nor a position changes nothing.
func (m *mergedStream) noteUnfinished(b source.Batch, from chan nextResult) {
	switch {
	case b.Position != "":
		m.mustContinue = nil
	case len(b.Rows) > 0:
		m.mustContinue = from
	}
}

// Confirm confirms nothing until the boundary is known, because the boundary can be anywhere after
// the position at which the stream started. From then on it confirms the earlier position of the pair, since the log
// after that is still needed.
func (m *mergedStream) Confirm(pos source.Position) {
	if p, ok := ParsePair(pos); ok {
		m.log.Confirm(p.earlier(m.atOrAfter))
	}
}

func (m *mergedStream) Close(ctx context.Context) error {
	m.cancel()
	m.readers.Wait()
	if m.snapshot != nil {
		_ = m.snapshot.Close(ctx)
	}
	return m.log.Close(ctx)
}

func (m *mergedStream) LastReceived() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.snapshot == nil {
		return m.log.LastReceived()
	}
	return monotime.Latest(m.log.LastReceived(), m.snapshot.LastReceived())
}
