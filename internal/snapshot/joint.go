package snapshot

import (
	"context"
	"sync"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Joint is what a connector reads while it takes in tables, as one stream. It ends with source.ErrReopen
// where there is to be read on from another place. There are two kinds of it:
//
// Beside: the log is read for the tables there were, and beside it the rows that the new ones hold. What is
// committed to the new ones meanwhile waits in the log. It is over when these rows are read and the
// log is past the place that goes with them.
//
// Behind: the log is read from that place on, for the new tables; what was handed on of the others is
// passed over. It is over when all of them stand at one place.
type Joint struct {
	log  source.Stream
	at   Pair // behind what was handed on; New is "" until it is known
	stop context.CancelFunc
	over bool
	past func(a, b source.Position) bool // a is not before b
	had  func(*source.Row) bool          // behind: a row was handed on before; nil: none was
	same bool                            // behind: there is nothing in between

	// Beside alone.
	fromLog, fromNew chan given      // fromNew is nil when there is nothing more
	only             chan given      // what the next batch must come from: the last one ended within a transaction, or between equal keys
	whole            bool            // no transaction can come any more that a stream before this one handed on in part
	end              source.Position // of the log when it was opened: such a transaction stands before it; "": not known
	again            bool            // the place of the new tables is known from before, and did not come yet
	pumps            sync.WaitGroup
	mu               sync.Mutex
	rows             source.Stream // of the new tables; nil before they are found
}

// given is what a stream gave. The first of the new tables is their place.
type given struct {
	batch source.Batch
	err   error
}

// Seam finds where new tables stand in the log, and gives the rows that they hold there, or nil. It may take
// its time: a server may have that wait for open transactions. The last batch of the rows is CaughtUp.
type Seam func(ctx context.Context) (source.Position, source.Stream, error)

// Patiently tries again what failed, as long as again says so.
func Patiently(seam Seam, again func(error) bool) Seam {
	return func(ctx context.Context) (source.Position, source.Stream, error) {
		for {
			fresh, rows, err := seam(ctx)
			if err == nil || ctx.Err() != nil || !again(err) {
				return fresh, rows, err
			}
			select {
			case <-time.After(patience):
			case <-ctx.Done():
				return "", nil, context.Cause(ctx)
			}
		}
	}
}

const patience = 10 * time.Second

// Beside reads the log and new tables at once. at.Known is where the log is read from; at.New is "" where the new ones are
// taken in for the first time. past tells whether the first of two places in the log is not before the second. end is
// that of the log, or "" for a log that tells soon when its end is reached.
func Beside(at Pair, log source.Stream, seam Seam, past func(a, b source.Position) bool, end source.Position) *Joint {
	ctx, stop := context.WithCancel(context.Background())
	j := &Joint{log: log, at: at, stop: stop, past: past, fromLog: make(chan given), fromNew: make(chan given), whole: at.New == "", end: end, again: at.New != ""}
	j.pumps.Go(func() { pump(ctx, log, j.fromLog) })
	j.pumps.Go(func() { j.take(ctx, seam) })
	return j
}

// Behind reads what the new tables have in the log, up to where the known ones stand. had tells the rows that
// were handed on before: those of the known tables up to there; nil where the log comes without them.
func Behind(at Pair, log source.Stream, past func(a, b source.Position) bool, had func(*source.Row) bool) *Joint {
	return &Joint{log: log, at: at, past: past, had: had, stop: func() {}, same: past(at.New, at.Known)}
}

func (j *Joint) take(ctx context.Context, seam Seam) {
	fresh, rows, err := seam(ctx)
	j.mu.Lock()
	j.rows = rows
	j.mu.Unlock()
	found := source.Batch{Position: fresh, CaughtUp: rows == nil && err == nil}
	if put(ctx, j.fromNew, given{found, err}) && rows != nil {
		pump(ctx, rows, j.fromNew)
	}
}

// pump hands on what a stream gives, until it ends.
func pump(ctx context.Context, from source.Stream, to chan<- given) {
	for {
		b, err := from.Next(ctx)
		if !put(ctx, to, given{b, err}) || err != nil {
			return
		}
	}
}

func put(ctx context.Context, to chan<- given, g given) bool {
	select {
	case to <- g:
		return true
	case <-ctx.Done():
		return false
	}
}

// Next implements source.Stream.
func (j *Joint) Next(ctx context.Context) (source.Batch, error) {
	switch {
	case j.over:
		return source.Batch{}, source.ErrReopen
	case j.same:
		j.over = true
		return source.Batch{Position: j.at.New}, nil
	case j.fromLog == nil:
		b, err := j.log.Next(ctx)
		return j.behind(b), err
	}
	log, fresh := j.fromLog, j.fromNew
	switch {
	case j.only == log, !j.whole:
		fresh = nil
	case j.only != nil, j.again: // if it is over with that place, nothing of a later transaction may be handed on
		log = nil
	}
	select {
	case g := <-log:
		return j.known(g.batch), g.err
	case g := <-fresh:
		return j.fresh(g.batch), g.err
	case <-ctx.Done():
		return source.Batch{}, context.Cause(ctx)
	}
}

// known places a batch of the log.
func (j *Joint) known(b source.Batch) source.Batch {
	fresh := j.at.New
	// A place without rows may stand before that transaction.
	j.whole = j.whole || b.CaughtUp || b.Position != "" && (len(b.Rows) > 0 || j.end != "" && j.past(b.Position, j.end))
	if b.Position != "" {
		j.at.Known = b.Position
	}
	b = j.placed(b, j.fromLog, func(p source.Position) source.Position {
		if fresh == "" {
			return p
		}
		return Pair{p, fresh}.Position()
	})
	j.over = b.Position != "" && j.fromNew == nil && j.past(j.at.Known, fresh)
	return b
}

// fresh places a batch of the new tables' rows. Where the log is to be read on from another place behind the last one, nothing of
// it may be handed on before: a transaction that was handed on in part would not come first there.
func (j *Joint) fresh(b source.Batch) source.Batch {
	known, last := j.at.Known, b.CaughtUp
	j.again = false
	if b.Position != "" {
		j.at.New = b.Position
	}
	b = j.placed(b, j.fromNew, func(p source.Position) source.Position { return Pair{known, p}.Position() })
	if last {
		j.fromNew, j.over = nil, j.past(known, j.at.New)
	}
	return b
}

// behind places a batch of the log that is read for the new tables.
func (j *Joint) behind(b source.Batch) source.Batch {
	known := j.at.Known
	j.over = b.Position != "" && j.past(b.Position, known)
	if j.had != nil {
		b = without(b, j.had)
	}
	return j.placed(b, nil, func(p source.Position) source.Position {
		if j.past(p, known) {
			return p
		}
		return Pair{known, p}.Position()
	})
}

// placed gives a batch its places in the whole. None reaches the log's end, for rows of the new tables wait there.
func (j *Joint) placed(b source.Batch, from chan given, place func(source.Position) source.Position) source.Batch {
	b.CaughtUp = false
	if at := b.At; at != nil {
		b.At = func(n int) source.Position {
			if p := at(n); p != "" {
				return place(p)
			}
			return ""
		}
	}
	switch {
	case b.Position != "":
		j.only = nil
		b.Position = place(b.Position)
	case len(b.Rows) > 0:
		j.only = from
	}
	return b
}

// without leaves rows out of a batch.
func without(b source.Batch, had func(*source.Row) bool) source.Batch {
	all, kept := len(b.Rows), []int(nil)
	for i := range b.Rows {
		if !had(&b.Rows[i]) {
			b.Rows[len(kept)] = b.Rows[i]
			kept = append(kept, i)
		}
	}
	b.Rows = b.Rows[:len(kept)]
	if at := b.At; at != nil && len(kept) < all {
		b.At = func(n int) source.Position { // the border may be behind rows that are left out
			from, to := 0, all
			if n > 0 {
				from = kept[n-1] + 1
			}
			if n < len(kept) {
				to = kept[n]
			}
			for ; from <= to; from++ {
				if p := at(from); p != "" {
					return p
				}
			}
			return ""
		}
	}
	return b
}

// Confirm implements source.Stream. The log is needed from the earlier place on. As long as the new
// one is not found it may be anywhere behind where the log was when the stream began.
func (j *Joint) Confirm(pos source.Position) {
	p, ok := PairOf(pos)
	switch {
	case !ok && j.fromLog != nil:
	case !ok:
		j.log.Confirm(pos)
	case j.past(p.Known, p.New):
		j.log.Confirm(p.New)
	default:
		j.log.Confirm(p.Known)
	}
}

// Close implements source.Stream.
func (j *Joint) Close(ctx context.Context) error {
	j.stop()
	j.pumps.Wait()
	if j.rows != nil {
		_ = j.rows.Close(ctx)
	}
	return j.log.Close(ctx)
}

// LastReceived implements source.LastReceivedReporter.
func (j *Joint) LastReceived() time.Time {
	j.mu.Lock()
	defer j.mu.Unlock()
	var last time.Time
	for _, s := range []source.Stream{j.log, j.rows} {
		if p, ok := s.(source.LastReceivedReporter); ok && p.LastReceived().After(last) {
			last = p.LastReceived()
		}
	}
	return last
}

// ReceivedBytes implements source.ByteCounter: of the log.
func (j *Joint) ReceivedBytes() uint64 {
	if m, ok := j.log.(source.ByteCounter); ok {
		return m.ReceivedBytes()
	}
	return 0
}

// Retention implements source.RetentionReporter.
func (j *Joint) Retention() source.Retention {
	if r, ok := j.log.(source.RetentionReporter); ok {
		return r.Retention()
	}
	return source.Retention{}
}

// Over is what stands behind the rows of new tables: nothing, for their log is read later.
type Over struct{}

// Next implements source.Stream.
func (Over) Next(ctx context.Context) (source.Batch, error) {
	<-ctx.Done()
	return source.Batch{}, context.Cause(ctx)
}

// Confirm implements source.Stream.
func (Over) Confirm(source.Position) {}

// Close implements source.Stream.
func (Over) Close(context.Context) error { return nil }
