package snapshot

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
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
	lacksEnd   bool     // the view is a newer one, and has not yielded the row at which the table's snapshot ends
}

// run reads the remaining tables, one after another.
func (w *Writer) run(ctx context.Context) error {
	start := time.Now()
	cursor := w.cfg.Cursor
	for cursor != nil {
		w.batcher = newBatcher(cursor, w.cfg.Position, w.cfg.TxID)
		w.lacksEnd = w.cfg.Late != nil
		if err := w.cfg.Reader.ReadTable(ctx, cursor.Tables[0], cursor.Where, w); err != nil {
			return err
		}
		if w.lacksEnd { // as after a TRUNCATE to which the earlier view gave way
			w.cfg.Logger.Warn("rows were deleted or changed while the snapshot was interrupted; those that it had not read yet may be missing from Kafka",
				zap.String("table", w.cfg.Reader.TableName(cursor.Tables[0])))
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
	late := w.isLate(columns)
	if w.lacksEnd && !late {
		w.lacksEnd = !slices.EqualFunc(sortKey, w.batcher.cursor.Tables[0].Through, sameText)
	}
	full, err := w.batcher.add(columns, sortKey, late)
	if err != nil {
		return err
	}
	if full == nil {
		return nil
	}
	return w.send(*full)
}

func sameText(a []byte, b string) bool { return string(a) == b }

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
