package pipeline

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/cmdline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// OnReject is what happens with an event that can't be published.
type OnReject string

// The values of OUTBOXD_ON_REJECT. The zero value is Stop.
const (
	Stop       OnReject = "stop"        // the run ends in front of it
	DeadLetter OnReject = "dead-letter" // it is parked, and later events of its key behind it
	Skip       OnReject = "skip"        // it is left out, counted and logged
)

// verdict is why a row can't just be sent with those around it.
type verdict struct {
	refused error // why it can't be published; nil: send it alone, and nothing behind it before its answer
	skip    bool  // somebody decided to leave it out
	why     string
	held    *entry      // something that is parked, which it must wait behind
	before  *refusedRow // what was found or decided about it before, if anything was
}

// take hands one batch to the sink. A row that can't go as it is divides it: what
// stands before is sent first, and nothing behind it before it is decided about (I5).
func (r *run) take(read, publish context.Context, judge sink.Validator, batch source.Batch) error {
	all := batch
	for {
		messages, unroutable := r.Route(batch.Rows, make([]sink.Message, 0, len(batch.Rows)))
		from := 0
		for {
			n, v := r.look(judge, batch.Rows, messages, unroutable, from)
			if err := r.sendUntil(read, publish, batch, messages, from, n, v == nil); err != nil {
				return err
			}
			if v == nil {
				r.took(all)
				return nil
			}
			var m *sink.Message // of the row, unless it has none
			if n < len(messages) {
				m = &messages[n]
			}
			if v.before.hopeless() {
				r.stopped = &v.before.Refused
				return v.before.err
			}
			if err := r.decide(read, publish, v, batch, n, m); err != nil {
				return err
			}
			if v.before != nil { // its dead letter may be refused as well
				if err := r.tracker.idle(read); err != nil {
					return err
				}
			}
			from = n + 1
			if n >= len(messages) { // what stands behind it was not routed yet
				break
			}
		}
		batch = behind(batch, from)
	}
}

// behind gives what is left of a batch behind its first n rows.
func behind(batch source.Batch, n int) source.Batch {
	batch.Rows = batch.Rows[n:]
	if at := batch.At; at != nil {
		batch.At = func(i int) source.Position { return at(n + i) }
	}
	return batch
}

// took notes in the status that a batch was read and handed over.
func (r *run) took(batch source.Batch) {
	r.update(func(s *Status) {
		s.LastRead, s.TakenAt = time.Now(), time.Time{}
		if s.CaughtUp && !batch.CaughtUp {
			s.CaughtUpAt = s.LastRead
		}
		s.CaughtUp = batch.CaughtUp
		if batch.Position != "" {
			s.Read = batch.Position
		}
	})
}

// look finds the first row, beginning with from, that can't just be sent, and why; without one it gives the
// number of rows and nil.
func (r *run) look(judge sink.Validator, rows []source.Row, messages []sink.Message, unroutable error, from int) (int, *verdict) {
	var tx *source.Tx
	var known map[uint32]*refusedRow
	isolator, _ := judge.(sink.Isolator)
	for i := from; i < len(rows) && i <= len(messages); i++ {
		if rows[i].Tx != tx && len(r.refused) > 0 {
			tx = rows[i].Tx
			known = r.refused[tx.ID]
		}
		m, why := (*sink.Message)(nil), unroutable
		if i < len(messages) {
			m, why = &messages[i], nil
		}
		before := known[rows[i].Index]
		if before != nil && !before.is(rows[i], m, why) {
			before = nil
		}
		v := r.verdictOf(judge, rows[i], m, why, before)
		if v == nil && (before != nil || isolator != nil && isolator.Isolate(m)) {
			v = &verdict{}
		}
		if v != nil {
			v.before = before
			return i, v
		}
	}
	return len(rows), nil
}

// verdictOf gives what speaks against sending a row, or nil. m is its message, or unroutable why it has none.
func (r *run) verdictOf(judge sink.Validator, row source.Row, m *sink.Message, unroutable error, before *refusedRow) *verdict {
	if before != nil && before.Skip || before.hopeless() {
		return before.verdict()
	}
	if m == nil {
		return &verdict{refused: unroutable}
	}
	if len(r.parking.topics) > 0 { // before all else: an aggregate waits in one place
		if e := r.parking.holds(m); e != nil {
			return &verdict{held: e}
		}
	}
	if before != nil && before.err != nil {
		return before.verdict()
	}
	if judge != nil {
		if refusal := judge.Judge(m); refusal != nil {
			return &verdict{refused: inRow(row, fmt.Errorf("event %q of %s: %w", cmdline.EventID(m.ID), m.Table, refusal))}
		}
	}
	return nil
}

// sendUntil sends the rows from one to before another. The last of a batch take its place with them.
func (r *run) sendUntil(read, publish context.Context, batch source.Batch, messages []sink.Message, from, n int, last bool) error {
	if last {
		return r.send(read, publish, batch.Rows[from:], messages[from:], batch.Position, batch.Urgent)
	}
	if n == from {
		return nil
	}
	// I3: the transaction of row n is not complete without it, but those before it
	// are, and must not come again at each start.
	whole, at := wholeTransactions(batch, from, n)
	if err := r.send(read, publish, batch.Rows[from:whole], messages[from:whole], at, false); err != nil {
		return err
	}
	return r.send(read, publish, batch.Rows[whole:n], messages[whole:n], "", false)
}

// wholeTransactions gives the end of the rows before the n-th that are of
// complete transactions, and the resume point there.
func wholeTransactions(batch source.Batch, from, n int) (int, source.Position) {
	cut := batch.Rows[n].Tx
	for n > from && batch.Rows[n-1].Tx == cut {
		n--
	}
	if at := placeBehind(batch, n); at != "" {
		return n, at
	}
	return from, ""
}

// placeBehind gives the resume point behind the first n rows, or "" when there is none.
func placeBehind(batch source.Batch, n int) source.Position {
	switch {
	case n == len(batch.Rows):
		return batch.Position
	case batch.At == nil || n == 0:
		return ""
	}
	return batch.At(n)
}

// decide acts on row n of a batch, which can't go as it is. What stands before it is
// with the sink.
func (r *run) decide(read, publish context.Context, v *verdict, batch source.Batch, n int, m *sink.Message) error {
	row, at := batch.Rows[n:n+1], placeBehind(batch, n+1)
	if v.held != nil {
		return r.park(read, publish, row[0], m, true, at, v.held, v.held.before(idText(m.ID)))
	}
	refused := v.refused
	if refused == nil && !v.skip {
		var err error
		if refused, err = r.sendAlone(read, publish, row, m, at); err != nil || refused == nil {
			return err
		}
	}
	refusal, whole := refusalOf(refused), m != nil
	early := refusal != nil && refusal.Early
	if m == nil && refusal != nil {
		m = refusal.Message
	}
	place := refusedAt(row[0], m, refusal)
	switch {
	case v.skip:
		r.Log.Warn("an event is left out by decision", append(fieldsOf(place), zap.String("decision", v.why))...)
	case r.OnReject == Skip && !early:
		r.Log.Warn("an event can't be published and is left out: OUTBOXD_ON_REJECT is skip", append(fieldsOf(place), zap.Error(refused))...)
	case r.OnReject == DeadLetter || early:
		var e *entry
		if m != nil { // no record could be made of it, and where it belongs others may wait
			e = r.parking.holds(m)
		}
		if e == nil {
			// Whatever of its aggregate comes again must not find the entry there, and wait behind this event.
			err := r.tracker.idle(read)
			if err != nil {
				return err
			}
			if e, err = r.open(read, place, m, refusal); err != nil {
				r.stopped = &place
				return err
			}
		}
		r.reject(place)
		return r.park(read, publish, row[0], m, whole, at, e, "")
	default:
		r.stopped = &place
		if refusal != nil && r.heldFor(place) {
			return stopAt(refusal, refused) // it was counted
		}
		return r.refuse(refused)
	}
	r.reject(place)
	r.skips.add(place, m)
	return r.pass(read, row[0], at)
}

func (r *run) reject(place checkpoint.Refused) {
	if r.Hooks.Rejected != nil {
		r.Hooks.Rejected(place.Reason)
	}
}

// pass moves the place past a row that nothing is sent for.
func (r *run) pass(read context.Context, row source.Row, at source.Position) error {
	t := &ticket{pos: at, rows: 1, oldest: row.Tx.CommitAt, newest: row.Tx.CommitAt}
	r.endsWith(t, row, nil)
	if err := r.tracker.add(read, t); err != nil {
		return err
	}
	r.tracker.settle(t, nil)
	return nil
}

// sendAlone sends a row when everything before it is settled, and returns when it
// is: should it be refused, nothing else was in doubt with it. The refusal is given where
// the sink goes on; else it ends the session.
func (r *run) sendAlone(read, publish context.Context, row []source.Row, m *sink.Message, at source.Position) (refused, err error) {
	if err := r.tracker.idle(read); err != nil {
		return nil, err
	}
	r.without = nil
	if err := r.sendBy(read, publish, r.tryer(), row, []sink.Message{*m}, at, false); err != nil {
		return nil, err
	}
	if err := r.tracker.idle(read); err != nil {
		return nil, err
	}
	return r.without, nil
}

// tryer gives what sends a message that may be refused, when nothing else is under way.
func (r *run) tryer() publisher {
	if s, ok := r.sink.(sink.Isolator); ok {
		return s.Try
	}
	return r.sink.Publish
}

func refusalOf(err error) *sink.Refusal {
	if err == nil {
		return nil
	}
	var refusal *sink.Refusal
	if errors.As(err, &refusal) {
		return refusal
	}
	return nil
}
