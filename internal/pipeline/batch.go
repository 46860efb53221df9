package pipeline

import (
	"sync"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// routeFunc is the type of Config.Route.
type routeFunc = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error)

// batch is the unprocessed remainder of a source.Batch, with the messages for its rows.
//
// Suppose that the source returns five rows, and the third cannot be routed. Then there are two messages, and routeErr
// is about the third row. Once the reader has dealt with these three, it removes them and routes the other two.
type batch struct {
	source.Batch
	atOffset int            // Batch.At(atOffset+n) is the position after the first n of the remaining Rows
	messages []sink.Message // one per row, up to the first unroutable row
	routeErr error          // why Rows[len(messages)] has no message

	buffer *messageBuffer // if not nil, it backs messages, and the batch is recycled once it is acknowledged
}

// route routes the rows that have no message yet.
func (b *batch) route(route routeFunc) {
	dst := b.messages
	if b.buffer == nil { // only a recyclable batch already has room for all its messages
		dst = append(make([]sink.Message, 0, len(b.Rows)), dst...)
	}
	b.messages, b.routeErr = route(b.Rows[len(dst):], dst)
}

// routeInSteps is route for the rows after an unroutable one, of which more are likely. Each call of route reserves
// memory for all of its rows, so it gets one row at first, and then twice as many each time.
func (b *batch) routeInSteps(route routeFunc) {
	b.messages, b.routeErr = nil, nil
	for n := 0; n < len(b.Rows) && b.routeErr == nil; n = len(b.messages) {
		b.messages, b.routeErr = route(b.Rows[n:min(2*n+1, len(b.Rows))], b.messages)
	}
}

// filter removes the rows that are not events. The batch keeps its Position. Its At, which gives the position after a
// number of rows if that is a commit boundary, is replaced, because the rows are renumbered.
//
// Suppose that the source's batch has these rows, where A and B are events, x is not, and | is a commit boundary:
//
//	x | A x | x | x B |
//
// If B is rejected, the reader asks for the position between A and B. The source has no boundary directly after A, so
// the new At searches backward from B, and returns the boundary after the fourth row. That position passes over no
// event, because only filtered rows are between it and A.
func (b *batch) filter(isEvent func(*source.Row) bool) {
	rows := make([]source.Row, 0, len(b.Rows))
	// The rows that remain are numbered from 1 here. origin[n] is the index of the nth in the source's batch, which is
	// also the number of rows before it. origin[0] is 0, the start of that batch. In the example, origin is 0, 1, 5.
	origin := make([]int, 1, len(b.Rows)+1)
	for i := range b.Rows {
		if isEvent(&b.Rows[i]) {
			rows = append(rows, b.Rows[i])
			origin = append(origin, b.atOffset+i)
		}
	}

	// positionAfter(k) calls At(b.atOffset+k), but never At(0). An offset of 1 makes it also ask for the position
	// before A. At(n) thus means the position before the nth remaining row, with 0 < n <= len(rows).
	b.Rows = rows
	b.atOffset = 1
	sourceAt := b.At
	if sourceAt == nil {
		return
	}
	b.At = func(n int) source.Position {
		for count := origin[n]; count > origin[n-1]; count-- {
			if pos := sourceAt(count); pos != "" {
				return pos
			}
		}
		return ""
	}
}

// mustWait reports whether routing stopped at a row without rejecting it. The reader then fetches the row's schema, or
// waits until the row is due.
func (b *batch) mustWait() bool { return b.routeErr != nil && asRefusal(b.routeErr) == nil }

// removeFirst removes n rows from the front. They may still be in use, so the batch is no longer recyclable.
func (b *batch) removeFirst(n int) {
	b.Rows = b.Rows[n:]
	b.messages = b.messages[min(n, len(b.messages)):]
	b.atOffset += n
	b.buffer = nil
}

// endBefore removes the transaction of row i and all later ones from a batch that is not routed yet.
func (b *batch) endBefore(i int) {
	n, pos := b.boundaryBefore(i)
	b.Rows, b.Position, b.CaughtUp = b.Rows[:n], pos, false
}

// slice returns the routed rows from i up to j as a batch that ends at pos.
func (b *batch) slice(i, j int, pos source.Position) *batch {
	return &batch{
		Batch:    source.Batch{Rows: b.Rows[i:j], Position: pos},
		messages: b.messages[i:j],
	}
}

// positionAfter returns the position after the first n rows, or "" if that is not a commit boundary.
func (b *batch) positionAfter(n int) source.Position {
	switch {
	case n == len(b.Rows):
		return b.Position
	case b.At == nil || b.atOffset+n == 0: // the source gives no positions within the batch, or this is its start
		return ""
	}
	return b.At(b.atOffset + n)
}

// boundaryBefore returns the number of rows before the transaction of row i, and the position there. It returns 0 and
// "" if the source provides no such position.
func (b *batch) boundaryBefore(i int) (int, source.Position) {
	n := i
	for n > 0 && b.Rows[n-1].Tx == b.Rows[i].Tx {
		n--
	}
	if pos := b.positionAfter(n); pos != "" {
		return n, pos
	}
	return 0, ""
}

// messageBuffer is reusable memory for the messages of a batch and for their headers.
type messageBuffer struct {
	messages []sink.Message
	headers  []sink.Header
}

// recycler reuses the memory of acknowledged batches, which saves most of the garbage collector's work. It is safe for
// concurrent use.
type recycler struct{ buffers sync.Pool }

// adopt makes b, which has rows and is not routed yet, recyclable.
func (r *recycler) adopt(b *batch) {
	b.buffer, _ = r.buffers.Get().(*messageBuffer)
	if rows := len(b.Rows); b.buffer == nil || cap(b.buffer.messages) < rows {
		spare := rows / 8 // so that a slightly larger batch fits too
		b.buffer = &messageBuffer{messages: make([]sink.Message, rows+spare)}
	}
	// A routeFunc has no parameter for the memory of the headers. So it is passed in the Headers of the first unused
	// message, where transform.Router.Route looks for it before overwriting that message.
	b.buffer.messages[0].Headers = b.buffer.headers[:0]
	b.messages = b.buffer.messages[:0]
}

// recycle returns buffer, of which n messages were used, to the pool. It then calls recycleRows, the Recycle function
// of the source's batch, unless that is nil.
func (r *recycler) recycle(buffer *messageBuffer, n int, recycleRows func()) {
	headers := 0
	for i := range n {
		headers += len(buffer.messages[i].Headers)
	}
	if len(buffer.headers) < headers { // grow it to suffice for a full buffer of such messages
		perMessage := (headers + n - 1) / n // rounded up
		buffer.headers = make([]sink.Header, perMessage*len(buffer.messages))
	}

	clear(buffer.headers[:headers])
	clear(buffer.messages[:n])
	r.buffers.Put(buffer)
	if recycleRows != nil {
		recycleRows()
	}
}
