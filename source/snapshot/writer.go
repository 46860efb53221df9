package snapshot

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/monotime"
)

// Writer turns the rows of a snapshot into batches. For each table the database's Reader calls Begin, and then Add for
// every row. Stream.Next takes the batches from a channel. A Writer belongs to the Stream's reading goroutine.
type Writer struct {
	cfg          Config
	batches      chan<- source.Batch
	closing      <-chan struct{}
	lastReceived *monotime.Atomic
	loggedAt     time.Time

	// The current table.
	batcher    *batcher
	keyColumns []int
	key        [][]byte // scratch space, parallel to keyColumns
}

// run reads the remaining tables, one after another.
func (w *Writer) run(ctx context.Context) error {
	start := time.Now()
	cursor, err := w.verifiedCursor(ctx)
	if err != nil {
		return err
	}
	for cursor != nil {
		w.batcher = newBatcher(cursor, w.cfg.Position, w.cfg.TxID)
		if err := w.cfg.Reader.ReadTable(ctx, cursor.Tables[0], cursor.Where, w); err != nil {
			return err
		}
		last, next := w.batcher.finish()
		last.CaughtUp = next == nil && w.cfg.Log == nil // neither a table nor a stream of the database's log follows
		if err := w.send(last); err != nil {
			return err
		}
		cursor = next
	}

	w.cfg.Progress.Store(nil) // the status no longer shows a snapshot
	w.cfg.Logger.Info("snapshot complete; continuing with the log",
		zap.Duration("took", time.Since(start).Round(time.Millisecond)))
	w.cfg.Reader.Finish()
	return nil
}

// verifiedCursor returns the cursor to read from, provided that the view has all its rows. If not, it has the loss
// saved in the position, where the next stream and every command find it.
func (w *Writer) verifiedCursor(ctx context.Context) (*Cursor, error) {
	if w.cfg.Counter == nil || w.cfg.Late.verified {
		return w.cfg.Cursor, nil
	}
	cursor, err := w.cfg.Cursor.Recount(ctx, w.cfg.Counter)
	if err != nil {
		return nil, err
	}
	if cursor.Loss() == "" {
		w.cfg.Late.verified = true
		return cursor, nil
	}

	w.cfg.Progress.Store(nil)
	select {
	case w.batches <- source.Batch{Position: w.cfg.Position(cursor), Urgent: true}:
		return nil, database.ErrReopen
	case <-w.closing:
		return nil, ErrClosed
	}
}

// Begin describes the rows that follow. keyColumns are the indexes of the columns that identify a
// row, in the order used for LateRows.Add. They are needed only if Config.Late is set.
func (w *Writer) Begin(table *source.Table, keyColumns []int, decode Decoder) {
	w.batcher.table = table
	w.batcher.decode = decode
	w.keyColumns = keyColumns
	w.key = make([][]byte, len(keyColumns))
}

// Add takes one row: the text of its columns, where nil means NULL, and the values of the table's
// sort expressions. It copies both. It blocks while a full batch awaits Next.
func (w *Writer) Add(columns, sortKey [][]byte) error {
	w.lastReceived.Store(time.Now())
	full, err := w.batcher.add(columns, sortKey, w.isLate(columns))
	if err != nil {
		return err
	}
	if full == nil {
		return nil
	}
	return w.send(*full)
}

// Closed reports whether the Stream was closed, which explains an interrupted statement.
func (w *Writer) Closed() bool {
	select {
	case <-w.closing:
		return true
	default:
		return false
	}
}

func (w *Writer) isLate(columns [][]byte) bool {
	if w.cfg.Late == nil {
		return false
	}
	for i, column := range w.keyColumns {
		w.key[i] = columns[column]
	}
	t := &w.batcher.cursor.Tables[0]
	return w.cfg.Late.Contains(t.Schema, t.Name, w.key)
}

// send waits until Stream.Next takes the batch.
func (w *Writer) send(b source.Batch) error {
	select {
	case w.batches <- b:
		w.reportProgress()
		return nil
	case <-w.closing:
		return ErrClosed
	}
}

// reportProgress updates the status, and logs it once per progressInterval.
func (w *Writer) reportProgress() {
	p := *w.cfg.Progress.Load()
	p.Table = w.cfg.Reader.TableName(w.batcher.cursor.Tables[0])
	p.Rows = w.batcher.done()
	p.Estimate = max(p.Estimate, p.Rows)
	w.cfg.Progress.Store(&p)

	if now := time.Now(); now.Sub(w.loggedAt) >= progressInterval {
		w.loggedAt = now
		w.cfg.Logger.Info("publishing existing rows",
			zap.String("table", p.Table), zap.Int64("rows_done", p.Rows), zap.Int64("rows_estimate", p.Estimate))
	}
}
