package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/cmdline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// errRefused ends a session in which the sink refused an event that was sent. The
// next one sends what stands before it and is not settled, and decides about it;
// nothing behind it is sent before that.
var errRefused = errors.New("an event was refused after it was sent")

// refusedRow is an event that was refused after it was sent: by the sink, and why,
// or, with err nil, when an earlier process stopped at it. With a *fault.Error its dead
// letter was refused too, and the run ends there.
type refusedRow struct {
	checkpoint.Refused
	err error
}

// hopeless reports whether the run ends at the event.
func (w *refusedRow) hopeless() bool { return w != nil && fault.As(w.err) != nil }

// is reports whether row is the event that w tells of. m is its message, or unroutable why it has none. In a later
// view of a first snapshot, or with other tables, another event may have its place.
func (w *refusedRow) is(row source.Row, m *sink.Message, unroutable error) bool {
	now := refusedAt(row, m, refusalOf(unroutable))
	return w.Table == now.Table && (w.ID == "" || w.ID == now.ID)
}

// verdict is what was found or decided about a row before. Without either, an earlier
// process stopped at it, and it is judged and tried again, alone: the cause may be gone.
func (w *refusedRow) verdict() *verdict {
	return &verdict{refused: w.err, skip: w.Skip, why: w.Why}
}

// remember keeps w until the process ends, for the place may be passed more than once.
func (e *Engine) remember(w *refusedRow) {
	if e.refused == nil || len(e.refused) >= maxRefused { // one that is forgotten is refused once more
		e.refused = map[string]map[uint32]*refusedRow{}
	}
	if e.refused[w.Tx] == nil {
		e.refused[w.Tx] = map[uint32]*refusedRow{}
	}
	e.refused[w.Tx][w.Row] = w
}

const maxRefused = 10000 // transactions with such rows

// mark remembers which row was refused, and makes the failure one that is tried
// again with that row decided about. The sink answers all it has with the same error,
// so the row is known for certain only when the sink is closed. row gives what is to be
// remembered of the i-th message, and why.
func (r *run) mark(messages []sink.Message, err error, row func(i int, why error) refusedRow) error {
	refusal := refusalOf(err)
	if refusal == nil || refusal.Message == nil {
		return err
	}
	for i := range messages {
		if &messages[i] == refusal.Message {
			why := *refusal
			why.Message = nil // it would keep all of the batch in memory, for as long as the process lives
			void := row(i, fmt.Errorf("publish event %q of table %s to topic %q: %w", cmdline.EventID(messages[i].ID), messages[i].Table, messages[i].Topic, &why))
			r.mu.Lock()
			r.lateRefusal = &void
			r.mu.Unlock()
		}
	}
	return fmt.Errorf("%w: %s", errRefused, err.Error()) // the refusal itself would stop the run
}

// inRow tells which row an error is about.
func inRow(row source.Row, err error) error {
	return fmt.Errorf("row %d of transaction %s: %w", row.Index, row.Tx.ID, err)
}

// refusedAt names a row as the checkpoint does. m is nil when it has no message.
func refusedAt(row source.Row, m *sink.Message, refusal *sink.Refusal) checkpoint.Refused {
	w := checkpoint.Refused{Tx: strings.ToValidUTF8(row.Tx.ID, "?"), Row: row.Index, Table: strings.ToValidUTF8(row.Table.String(), "?")}
	if m != nil {
		w.ID = idText(m.ID)
	}
	if refusal != nil {
		w.Reason = refusal.Reason
		if w.ID == "" {
			w.ID = idText(refusal.ID)
		}
	}
	return w
}

// skips are the last events that were left out. Each stands in the checkpoint that passes it.
type skips struct {
	mu   sync.Mutex
	list []checkpoint.Skipped // nobody changes what was given away
}

func (s *skips) reset(list []checkpoint.Skipped) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = list
}

func (s *skips) all() []checkpoint.Skipped {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.list
}

// add notes an event; m may be nil.
func (s *skips) add(w checkpoint.Refused, m *sink.Message) {
	left := checkpoint.Skipped{ID: w.ID, Table: w.Table, Reason: w.Reason, At: time.Now().UTC().Truncate(time.Millisecond)}
	if m != nil {
		left.Topic = strings.ToValidUTF8(m.Topic, "?")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	from := max(0, len(s.list)+1-checkpoint.MaxSkipped)
	s.list = append(slices.Clone(s.list[from:]), left)
}

func fieldsOf(w checkpoint.Refused) []zap.Field {
	return []zap.Field{zap.String("table", w.Table), zap.String("id", w.ID), zap.String("transaction", w.Tx), zap.Uint32("row", w.Row), zap.String("reason", w.Reason)}
}

// idText is an event id as text, which a checkpoint can hold.
func idText(id []byte) string {
	if utf8.Valid(id) {
		return string(id)
	}
	return fmt.Sprintf("0x%x", id)
}

// refuse turns a refusal into the fault that stops the run; other errors pass.
func (r *run) refuse(err error) error {
	refusal := refusalOf(err)
	if refusal == nil || fault.As(err) != nil {
		return err
	}
	if r.Hooks.Rejected != nil {
		r.Hooks.Rejected(refusal.Reason)
	}
	return stopAt(refusal, err)
}

func stopAt(refusal *sink.Refusal, err error) error {
	return fault.Refused(refusal.Fix, err, "an event can't be published and OUTBOXD_ON_REJECT is stop")
}

// refusedBehind gives what the last save tells of an event that the stream stopped at, when that still comes behind pos: the
// place did not move, or the log alone moved on before a transaction that was cut.
func (e *Engine) refusedBehind(pos source.Position, done checkpoint.Done) *checkpoint.Refused {
	w := e.last.Refused
	if w == nil || pos == e.last.Position || w.Behind == "" && done != (checkpoint.Done{}) && done == e.last.Done {
		return w
	}
	return nil
}

// saveRefused stores the place that the run stops at, with the rows before it that are
// delivered: a start against it sends none of them again.
func (e *Engine) saveRefused(ctx context.Context, place *checkpoint.Refused) {
	c := e.place()
	c.Refused = place
	if !e.lease.Valid() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveLimit)
	defer cancel()
	if err := e.keep(ctx, c); err != nil {
		e.Log.Warn("the refused place was not saved: the next start may repeat what stands before it in its transaction", zap.Error(err))
		return
	}
	e.note(c)
}

// keep makes c durable, in a transaction of its own where they are used.
func (e *Engine) keep(ctx context.Context, c checkpoint.Checkpoint) error {
	if e.Transactions == nil {
		return e.storeWithin(ctx, c)
	}
	if e.sink == nil {
		return errors.New("the sink is closed")
	}
	err := e.sink.(sink.Committer).Commit(ctx, func() []sink.Message { return e.Transactions.Records(c) })
	if err == nil {
		e.Transactions.Saved(c)
	}
	return err
}
