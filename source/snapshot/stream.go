package snapshot

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/monotime"
)

// Reader reads rows from a view. It is the database-specific part of a Stream.
type Reader interface {
	// ReadTable calls w.Begin, then w.Add for each remaining row of t that matches the SQL condition
	// where (if not empty), in t's order. It returns any error from w.Add.
	ReadTable(ctx context.Context, t Table, where string, w *Writer) error
	// TableName returns t's name for status output and logs.
	TableName(t Table) string
	// Interrupt is called by Stream.Close, possibly while ReadTable is running. It should let the
	// current statement end in a way that keeps the view usable for the next stream. wait blocks for
	// at most the given time and reports whether reading has stopped. After Interrupt returns,
	// ReadTable's context is canceled.
	Interrupt(ctx context.Context, wait func(time.Duration) bool)
	// Finish closes the view after the last table, so that the server can remove old row versions.
	Finish()
}

// Progress holds the status of the running snapshot, or nil. It outlives individual streams.
type Progress = atomic.Pointer[database.Snapshot]

// Config describes a Stream.
type Config struct {
	Reader Reader
	// Cursor says which rows remain.
	Cursor *Cursor
	// Position returns the snapshot's log position with the given cursor, which is nil at the end.
	Position func(*Cursor) source.Position
	// TxID is the transaction ID of every row.
	TxID string
	// Late is set if a restart resumes the snapshot in a newer view.
	Late *LateRows
	// Counter, which requires Late, counts the rows of that view. If it is nil, lost rows go unnoticed.
	Counter Counter
	// Estimate is the approximate number of remaining rows.
	Estimate int64
	Progress *Progress
	Logger   *zap.Logger

	// Log is the stream that follows the snapshot. It is open from the start, so that the server
	// retains the log, and is closed with the Stream. It is nil for a snapshot of tables that are being
	// added to an existing connector, whose log is read later. The last batch then has CaughtUp set.
	Log database.Stream
	// LogEnded, if not nil, is closed when Log fails. The Stream then reports that error without
	// finishing the snapshot, because the server may discard a log that has no reader.
	LogEnded <-chan struct{}
	// Reopen makes the Stream end with database.ErrReopen instead of continuing with Log. It is set
	// when there are tables to add after the snapshot.
	Reopen bool
}

// ErrClosed is returned by Writer.Add after the Stream was closed.
var ErrClosed = errors.New("stream closed")

// progressInterval is how often a running snapshot logs its progress.
const progressInterval = 10 * time.Second

// Stream yields the remaining rows of a snapshot and then the log.
type Stream struct {
	database.StreamStats // those of log; snapshot rows are not counted
	log                  database.Stream

	reader   Reader
	logEnded <-chan struct{}
	reopen   bool

	batches      chan source.Batch
	lastReceived *monotime.Atomic
	stopWriter   func()             // makes Writer.Add fail
	cancel       context.CancelFunc // cancels the Reader's queries
	ended        chan struct{}      // closed when the reading goroutine has exited
	err          error              // valid once ended is closed; nil if the snapshot is complete
	complete     bool               // used only by Next
}

// Start begins reading the snapshot in a new goroutine.
func Start(cfg Config) *Stream {
	now := time.Now()
	c := cfg.Cursor
	cfg.Progress.Store(&database.Snapshot{
		Table:    cfg.Reader.TableName(c.Tables[0]),
		Rows:     c.Done,
		Estimate: c.Done + cfg.Estimate,
		Since:    now,
	})
	cfg.Logger.Info("publishing existing rows", zap.Time("as_of", c.At), zap.Bool("exact", cfg.Late == nil),
		zap.Int64("rows_done", c.Done), zap.Int64("rows_left_estimate", cfg.Estimate))

	ctx, cancel := context.WithCancel(context.Background())
	closing := make(chan struct{})
	s := &Stream{
		StreamStats:  cfg.Log,
		log:          cfg.Log,
		reader:       cfg.Reader,
		logEnded:     cfg.LogEnded,
		reopen:       cfg.Reopen,
		batches:      make(chan source.Batch),
		lastReceived: monotime.New(now),
		stopWriter:   sync.OnceFunc(func() { close(closing) }),
		cancel:       cancel,
		ended:        make(chan struct{}),
	}
	if cfg.Log == nil {
		s.StreamStats, s.log = noLog{}, noLog{}
	}
	w := &Writer{cfg: cfg, batches: s.batches, closing: closing, lastReceived: s.lastReceived, loggedAt: now}
	go func() {
		defer close(s.ended)
		s.err = w.run(ctx)
	}()
	return s
}

// Next implements database.Stream.
func (s *Stream) Next(ctx context.Context) (source.Batch, error) {
	if !s.complete {
		select {
		case b := <-s.batches:
			return b, nil
		case <-ctx.Done():
			return source.Batch{}, context.Cause(ctx)
		case <-s.logEnded: // the log has failed, so this returns its error
			return s.log.Next(ctx)
		case <-s.ended:
			if s.err != nil {
				return source.Batch{}, s.err
			}
			s.complete = true
		}
	}
	if s.reopen {
		return source.Batch{}, database.ErrReopen
	}
	return s.log.Next(ctx)
}

// Confirm implements database.Stream.
func (s *Stream) Confirm(pos source.Position) { s.log.Confirm(pos) }

// LastReceived implements database.StreamStats.
func (s *Stream) LastReceived() time.Time {
	return monotime.Latest(s.lastReceived.Load(), s.log.LastReceived())
}

// Close implements database.Stream. It leaves an unfinished snapshot's view open if possible.
func (s *Stream) Close(ctx context.Context) error {
	s.stopWriter()
	s.reader.Interrupt(ctx, func(limit time.Duration) bool {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		select {
		case <-s.ended:
			return true
		case <-ctx.Done():
			return false
		}
	})
	s.cancel()
	<-s.ended
	return s.log.Close(ctx)
}

// noLog stands in for a nil Config.Log. It never yields a batch.
type noLog struct{ database.NoStats }

func (noLog) Next(ctx context.Context) (source.Batch, error) {
	<-ctx.Done()
	return source.Batch{}, context.Cause(ctx)
}

func (noLog) Confirm(source.Position) {}

func (noLog) Close(context.Context) error { return nil }
