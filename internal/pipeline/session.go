package pipeline

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

var (
	errLeaseLost = errors.New("the lease is lost or in doubt")
	// errOver is the cause that ends goroutine A when the session ends for
	// another reason; it is never that reason itself.
	errOver = errors.New("session over")
)

const (
	// leaveTime is how long goroutine A may take to leave the sink after that
	// failed or the lease is lost; it may wait there for a topic.
	leaveTime = 2 * time.Second
	// closeLimit bounds the end of a stream and of a failed sink.
	closeLimit = 3 * time.Second
)

// session is one life of a stream. reading ends when a stop is asked for, ctx
// when the drain is cut. moved reports whether anything was settled, which
// resets the back-off.
func (e *Engine) session(ctx, reading context.Context) (moved bool, err error) {
	if e.Status().State != Standby {
		e.enter(Starting, e.Status().Err)
	}
	if err := e.prepare(reading); err != nil {
		return false, err
	}
	if e.from != e.last.Position { // I2, I4: what is settled is saved before the server is told by Open
		if err := e.save(reading, e.from); err != nil {
			return false, inPart("checkpoint", err)
		}
	}
	e.unsettle()
	stream, err := e.Source.Open(reading, e.from)
	if err != nil {
		return false, inPart("source", fmt.Errorf("open stream: %w", err))
	}
	if err := e.claim(reading); err != nil {
		e.closeStream(ctx, stream)
		return false, inPart("checkpoint", err)
	}
	r := e.newRun(stream)
	e.activate(r)
	began, done := e.from, e.done
	err = r.run(ctx, reading)
	e.update(func(s *Status) { heard(e.stream, s); e.stream, s.TakenAt = nil, time.Time{} })
	p := r.tracker.progress()
	e.from, e.done = p.pos, p.inside
	if e.Transactions != nil { // what is acknowledged and not committed is void, or soon will be
		e.from, e.done = e.last.Position, e.last.Done
	}
	if errors.Is(err, errOthers) {
		e.done = checkpoint.Done{}
	}
	r.mu.Lock() // without the lease the sink goes on
	void := r.lateRefusal
	r.mu.Unlock()
	if void != nil {
		e.remember(void)
	}
	if fault.Is(err, fault.CodeEventRefused) {
		if e.stoppedAt = r.stopped; r.stopped != nil {
			e.saveRefused(ctx, r.stopped)
		}
	}
	if at := (*source.SkippableError)(nil); errors.As(err, &at) && fault.As(err) != nil {
		e.stoppedAt = &checkpoint.Refused{ID: at.ID, Table: at.Table, Reason: at.Reason, Behind: at.Behind}
		e.saveRefused(ctx, e.stoppedAt)
	}
	return e.from != began || e.done != done, err
}

func (e *Engine) newRun(stream source.Stream) *run {
	r := &run{Engine: e, stream: stream, sink: e.sink}
	l := limits{events: e.BufferEvents, bytes: e.BufferBytes, unsaved: e.CheckpointMaxEvents}
	if e.Transactions != nil {
		r.committer = e.sink.(sink.Committer) // openSink has looked
		l.inside, l.unsaved = true, math.MaxInt
	}
	r.doneBefore = e.done
	r.tracker = newTracker(l, e.from, r.doneBefore)
	return r
}

func (e *Engine) activate(r *run) {
	e.mu.Lock()
	e.tracker, e.stream, e.told = r.tracker, r.stream, r.sink
	e.status.Sessions++
	e.status.CaughtUp = false
	e.status.LastRead = time.Now()
	e.mu.Unlock()
	e.started, e.reached, e.anew = true, true, false
	if fault.Is(e.heldBy, fault.CodeEventRefused) { // that one may come again: it counts when it is behind us
		return
	}
	e.goOn()
	e.Log.Info("active", zap.String("position", string(e.from)))
}

// run is the state of one session while its stream is open.
type run struct {
	*Engine
	stream     source.Stream
	sink       sink.Sink
	tracker    *tracker
	committer  sink.Committer  // exactly-once only
	doneBefore checkpoint.Done // rows that come first and are delivered

	mu          sync.Mutex
	sent        []delivery  // exactly-once: acknowledged and not committed
	lateRefusal *refusedRow // what the sink refused after it was sent

	stopped *checkpoint.Refused // what goroutine A stopped at
	without error               // why the message that was tried last is refused; goroutine A reads it when nothing is open
}

// delivery is what one acknowledged batch adds to the counters. It keeps no
// message: their memory is given back already.
type delivery struct {
	runs   []stretch
	oldest time.Time // commit time of its first row
}

// stretch is a number of messages in a row with one table and topic.
type stretch struct {
	table, topic string
	n            int
}

// run moves batches until the stream ends, something fails, or a stop is asked
// for; then it settles, saves, confirms and closes, in that order (I4, I7).
func (r *run) run(ctx, reading context.Context) error {
	readCtx, stopReading := context.WithCancelCause(reading)
	defer stopReading(nil)
	// Publishing goes on while a stop drains; it ends with the session only.
	pubCtx, stopPublishing := context.WithCancelCause(ctx)
	defer stopPublishing(nil)

	forward := make(chan error, 1)
	go func() { forward <- r.forward(readCtx, pubCtx) }()
	go r.lookForTopics(readCtx, stopReading)

	b := backward{run: r, saver: saver{run: r}, forward: forward, stopReading: stopReading, stopPublishing: stopPublishing}
	end := b.loop(ctx, reading)
	r.closeStream(ctx, r.stream)
	return end
}

func (e *Engine) closeStream(ctx context.Context, stream source.Stream) {
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeLimit)
	defer cancel()
	if err := stream.Close(closing); err != nil {
		e.Log.Debug("close stream", zap.Error(err))
	}
}

// forward is goroutine A: Next, Route, add, Publish.
func (r *run) forward(read, publish context.Context) error {
	judge, _ := r.sink.(sink.Validator)
	r.answerAsks(read, publish)
	next := r.awaitAsks(read)
	defer r.endAsks()
	for {
		batch, err := r.stream.Next(next)
		if err != nil && read.Err() == nil && errors.Is(err, errAsked) {
			r.answerAsks(read, publish)
			next = r.awaitAsks(read) //nolint:fatcontext // not made of the one before, which has ended
			continue
		}
		if err != nil {
			if read.Err() != nil {
				return context.Cause(read)
			}
			return inPart("source", fmt.Errorf("read: %w", err))
		}
		r.update(func(s *Status) { s.TakenAt = time.Now() })
		if batch, err = r.rest(batch); err != nil {
			return err
		}
		if err := r.take(read, publish, judge, batch); err != nil {
			return err
		}
	}
}

// publisher is Publish or Try of the sink.
type publisher func(ctx context.Context, batch []sink.Message, done func(error))

// send hands messages, one per row, to the sink. pos is the resume point behind them, or "".
func (r *run) send(read, publish context.Context, rows []source.Row, messages []sink.Message, pos source.Position, urgent bool) error {
	return r.sendBy(read, publish, r.sink.Publish, rows, messages, pos, urgent)
}

func (r *run) sendBy(read, publish context.Context, by publisher, rows []source.Row, messages []sink.Message, pos source.Position, urgent bool) error {
	if len(messages) == 0 {
		if pos == "" {
			return nil
		}
		// What is known of a transaction that was cut holds behind pos, too: it may be still to come.
		return r.tracker.add(read, &ticket{pos: pos, urgent: urgent, beside: r.doneBefore != (checkpoint.Done{})})
	}
	last := len(messages) - 1
	t := &ticket{pos: pos, rows: len(messages), messages: messages, urgent: urgent, oldest: rows[0].Tx.CommitAt, newest: rows[last].Tx.CommitAt}
	for i := range messages {
		size := messages[i].Size()
		t.bytes += int64(max(size, int(rows[i].Size))) // a message keeps its row's other columns in memory, too
		if r.Hooks.EventBytes != nil {
			r.Hooks.EventBytes(size)
		}
	}
	r.endsWith(t, rows[last], messages[last].ID)
	if err := r.tracker.add(read, t); err != nil {
		return err
	}
	for i := range rows { // until the answer only the places are needed: the messages hold what they took of the values
		rows[i].Values = nil
	}
	r.update(func(s *Status) { s.EventsRead += uint64(len(messages)) })
	if !r.lease.Valid() {
		r.tracker.settle(t, errLeaseLost)
		return errLeaseLost
	}
	by(publish, messages, func(err error) { r.settle(t, rows, messages, err) })
	return nil
}

// endsWith notes the place behind t's last row in its transaction, when that goes on. Without an id nothing
// proves later that the row is the same. Rows of a snapshot leave the log's transaction where it was.
func (r *run) endsWith(t *ticket, row source.Row, id []byte) {
	t.beside = row.Tx.Loose
	switch {
	case t.beside:
		t.inside = r.doneBefore
	case t.pos == "":
		t.inside = checkpoint.Done{Tx: row.Tx.ID, Rows: row.Index + 1}
		if id != nil {
			t.inside.ID = nameOf(row, id)
		}
	}
}

// settle is called by the sink, once per ticket.
func (r *run) settle(t *ticket, rows []source.Row, messages []sink.Message, err error) {
	d := delivery{oldest: t.oldest}
	if err == nil {
		d.runs = runsOf(messages)
	}
	switch refusal := refusalOf(err); {
	case refusal != nil && refusal.GoesOn:
		r.without = inRow(rows[0], err)
		r.tracker.withdraw(t)
		return
	case err != nil:
		err = r.mark(messages, err, func(i int, why error) refusedRow {
			return refusedRow{refusedAt(rows[i], &messages[i], refusal), inRow(rows[i], why)}
		})
	default:
		r.count(d)
	}
	r.tracker.settle(t, err)
}

// count counts an acknowledged batch, as soon as somebody can read it.
func (r *run) count(d delivery) {
	if r.committer == nil {
		r.delivered(d)
		return
	}
	r.mu.Lock()
	r.sent = append(r.sent, d)
	r.mu.Unlock()
}

// takeSent gives what was acknowledged since the last commit.
func (r *run) takeSent() []delivery {
	r.mu.Lock()
	defer r.mu.Unlock()
	sent := r.sent
	r.sent = nil
	return sent
}

// delivered counts batches that readers can see.
func (r *run) delivered(all ...delivery) {
	now, n := time.Now(), 0
	for _, d := range all {
		for _, x := range d.runs {
			n += x.n
			if r.Hooks.Delivered != nil {
				r.Hooks.Delivered(x.table, x.topic, x.n)
			}
		}
		if r.Hooks.Latency != nil {
			r.Hooks.Latency(now.Sub(d.oldest))
		}
	}
	r.update(func(s *Status) {
		s.EventsDelivered += uint64(n)
		s.LastDelivered = now
	})
}

// runsOf counts messages by stretches.
func runsOf(messages []sink.Message) (runs []stretch) {
	for i := 0; i < len(messages); {
		j := i + 1
		for j < len(messages) && messages[j].Topic == messages[i].Topic && messages[j].Table == messages[i].Table {
			j++
		}
		runs = append(runs, stretch{messages[i].Table, messages[i].Topic, j - i})
		i = j
	}
	return runs
}
