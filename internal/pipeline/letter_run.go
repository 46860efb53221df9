package pipeline

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// letterRun collects the dead letters of consecutive rows of a batch, so that they share a ticket and a call to the
// sink. It must be sent before any later row is tracked. It belongs to the reader's goroutine.
type letterRun struct {
	publisher *publisher
	parker    *parking.Parker

	batch     batch // begins with the row of the first letter
	letters   []runLetter
	records   []sink.Message
	uncounted bool // the rows have yet to be passed to the evidence.Recorder
	idle      bool // nothing is in flight
}

// runLetter is the dead letter of one row.
type runLetter struct {
	*exception
	entry   *parking.Entry
	records int // how many it has
}

// event identifies the letter's row, for a stop at it.
func (l *runLetter) event() checkpoint.Refused {
	event := identify(l.row, l.knownMessage(), nil)
	event.Reason = l.entry.Reason
	return event
}

func (r *letterRun) isEmpty() bool { return len(r.letters) == 0 }

// begin starts a run at row i of b. The last run must have been sent.
func (r *letterRun) begin(b *batch, i int, uncounted bool) {
	r.batch = *b
	r.batch.removeFirst(i)
	r.uncounted = uncounted
}

func (r *letterRun) add(l runLetter, records []sink.Message) {
	const longRun = 16
	if len(r.letters) == longRun { // it seems that the rest of the batch follows
		r.letters = slices.Grow(r.letters, len(r.batch.Rows)-longRun)
		r.records = slices.Grow(r.records, len(r.batch.Rows)-longRun)
	}
	l.records = len(records)
	r.letters = append(r.letters, l)
	r.records = append(r.records, records...)
}

// awaitEarlier waits until all that precedes the run has settled.
func (r *letterRun) awaitEarlier(ctx context.Context) error {
	if r.idle {
		return nil
	}
	err := r.publisher.waitIdle(ctx)
	r.idle = err == nil
	return err
}

// send ends the run, and sends its letters. As with events, the complete transactions get a position of their own.
func (r *letterRun) send(ctx context.Context) error {
	run := *r
	*r = letterRun{publisher: r.publisher, parker: r.parker}
	n := len(run.letters)
	if n == 0 {
		return nil
	}
	if pos := run.batch.positionAfter(n); pos != "" {
		return run.sendFirst(ctx, n, pos)
	}
	boundary, pos := run.batch.boundaryBefore(n - 1)
	if boundary > 0 {
		if err := run.sendFirst(ctx, boundary, pos); err != nil {
			return err
		}
	}
	return run.sendFirst(ctx, n-boundary, "")
}

// sendFirst removes n letters from the front and sends them. pos is the position after their rows, or "".
func (r *letterRun) sendFirst(ctx context.Context, n int, pos source.Position) error {
	publisher, parker := r.publisher, r.parker
	letters, rows := r.letters[:n], r.batch.Rows[:n]
	count := 0
	for i := range letters {
		count += letters[i].records
	}
	records := slices.Clip(r.records[:count])
	r.letters, r.records = r.letters[n:], r.records[count:]
	r.batch.removeFirst(n)
	if r.uncounted {
		publisher.recorder.Count(ctx, rows, pos)
	}

	// A dead letter takes the place of its event: once it is acknowledged, the position may pass the row.
	last := letters[n-1]
	var id []byte // a later session can verify the id only of a routable row
	if !last.isUnroutable() {
		id = last.message.ID
	}
	t := publisher.newTicket(last.row, id, pos)
	t.rows = n
	t.oldestCommit = rows[0].Tx.CommitAt
	t.bytes = totalSize(records)
	if err := publisher.tracker.add(ctx, t); err != nil {
		return err
	}
	return publisher.dispatch(publisher.send, t, records, func(err error) {
		if err == nil {
			end := 0
			for _, l := range letters {
				end += l.records
				parker.Written(l.entry, records[end-l.records:end])
			}
			publisher.NoteChange()
		} else {
			// If a dead letter was rejected, this session only records that, and the next one stops at the event.
			// A stop saves a checkpoint, which with exactly-once delivery needs a sink, and this one has just failed.
			err = publisher.recordLateRejection(records, err, func(i int, cause error) *rejection {
				l := letterOfRecord(letters, i)
				return &rejection{Refused: l.event(), err: l.entry.LetterError(cause)}
			})
		}
		publisher.tracker.settle(t, err)
	})
}

// letterOfRecord returns the letter to which record i of letters belongs.
func letterOfRecord(letters []runLetter, i int) *runLetter {
	for i >= letters[0].records {
		i -= letters[0].records
		letters = letters[1:]
	}
	return &letters[0]
}
