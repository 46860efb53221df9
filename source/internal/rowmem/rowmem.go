// Package rowmem allocates the memory of rows, and reuses it when their batches are recycled.
//
// A source decodes many small values. To spare the garbage collector, they are carved from large blocks. The consumer
// of a batch recycles it when it no longer needs the rows. One block can hold rows of several batches, so blocks are
// reference-counted.
package rowmem

import (
	"math"
	"sync"
	"sync/atomic"

	"github.com/outboxd/outboxd/source"
)

// Block sizes.
const (
	blockBytes  = 128 << 10
	blockValues = 1024
)

// maxReferenced is how many bytes the values of a block may refer to before it takes no further row.
const maxReferenced = 256 << 10

// block is memory that rows of several batches share. It returns to its pool when its last user releases it. If a
// batch is never recycled, that does not happen, and the garbage collector frees the block.
type block struct {
	data   []byte // a block has either data or values
	values []source.Value
	pool   *sync.Pool
	users  atomic.Int32 // batches, and the allocator
}

func (b *block) release() {
	if b.users.Add(-1) == 0 {
		clear(b.values) // they may refer to a large row
		b.pool.Put(b)
	}
}

// Allocator carves the data and values of rows from blocks, and tracks which batches use which blocks.
// The zero value is ready to use. Only the functions that Lend returns are safe for concurrent use.
//
// The parameter row is a row's index among the pending rows, those that are not in a batch yet. Say that rows 0 to 2
// fill block A, and rows 3 and 4 are in block B. Lend(4) makes a batch of rows 0 to 3, and row 4 becomes row 0. No
// pending row is in A any more, so A is reused as soon as that batch is recycled. B is shared by the batch and the
// allocator, and is reused only after the later batches that have rows in it are recycled too.
type Allocator struct {
	dataPool, valuePool sync.Pool

	data   []byte // the unused parts of the current blocks
	values []source.Value

	referenced int // the size of the rows in the current block of values

	held []heldBlock // the blocks that the allocator is a user of
	// recycle caches the result of Lend, so that batches with the same blocks share one closure. It is reset to nil
	// whenever a block enters or leaves held.
	recycle func()
}

// heldBlock is a block that the next batch may use.
type heldBlock struct {
	*block
	endRow int // only the pending rows before this index use it; stillFilling for a current block
}

// stillFilling is heldBlock.endRow for a block that any later row may use.
const stillFilling = math.MaxInt

// Copy returns a copy of data.
func (a *Allocator) Copy(data []byte, row int) []byte {
	n := len(data)
	if n > blockBytes/2 { // it would waste much of a block
		return append([]byte(nil), data...)[:n:n]
	}
	out := append(a.Spare(n, row), data...)
	a.Use(n)
	return out[:n:n]
}

// Spare returns an empty slice with room for at least n bytes, up to a block. The caller appends to it, and then calls
// Use. Spare must be called only once for a row, because the allocator tracks only one data block for each row.
func (a *Allocator) Spare(n, row int) []byte {
	if len(a.data) < n || a.data == nil {
		b := a.nextBlock(&a.dataPool, row)
		if b.data == nil {
			b.data = make([]byte, blockBytes)
		}
		a.data = b.data
	}
	return a.data[:0]
}

// Use claims the first n bytes of what Spare returned.
func (a *Allocator) Use(n int) { a.data = a.data[n:] }

// Values returns n zero values.
func (a *Allocator) Values(n, row int) []source.Value {
	if n > blockValues {
		return make([]source.Value, n)
	}
	if len(a.values) < n {
		b := a.nextBlock(&a.valuePool, row)
		if b.values == nil {
			b.values = make([]source.Value, blockValues)
		}
		a.values = b.values
		a.referenced = 0
	}
	out := a.values[:n:n]
	a.values = a.values[n:]
	return out
}

// Count records that the values of the rows up to this one refer to size more bytes. It must be called for every row.
//
// A block of values keeps the data of all its rows reachable, also of delivered ones. It has room for some 200 rows, so
// with payloads of 1 MB it would hold 200 MB. Count ends the block early instead.
func (a *Allocator) Count(size, row int) {
	a.referenced += size
	if a.referenced > maxReferenced {
		a.endBlock(&a.valuePool, row+1)
		a.values = nil
	}
}

// endBlock records that no row from the given one on uses the current block of pool.
func (a *Allocator) endBlock(pool *sync.Pool, row int) {
	for i := range a.held {
		if h := &a.held[i]; h.pool == pool {
			h.endRow = min(h.endRow, row) // changes only the block that was still filling
		}
	}
}

// nextBlock replaces the current block of pool, beginning with the given row. A block that is not a reused one has no
// memory yet.
func (a *Allocator) nextBlock(pool *sync.Pool, row int) *block {
	a.endBlock(pool, row)
	b, _ := pool.Get().(*block)
	if b == nil {
		b = &block{pool: pool}
	}
	b.users.Store(1) // the allocator
	a.held = append(a.held, heldBlock{b, stillFilling})
	a.recycle = nil
	return b
}

// Abandon leaves the blocks of all rows that are not in a batch yet to the garbage collector. Call it when rows are
// removed: they stay valid if they are kept elsewhere, and otherwise their blocks do not accumulate.
func (a *Allocator) Abandon() {
	clear(a.held)
	a.held = a.held[:0]
	a.recycle = nil
}

// Lend makes a batch of the first n rows a user of their blocks, and returns its Recycle function.
func (a *Allocator) Lend(n int) (recycle func()) {
	if a.recycle == nil {
		blocks := append([]heldBlock(nil), a.held...)
		a.recycle = func() {
			for _, b := range blocks {
				b.release()
			}
		}
	}
	recycle = a.recycle

	// Give the batch a reference to each block. The rows from n on stay pending, and are renumbered from 0.
	kept := a.held[:0]
	for _, h := range a.held {
		if h.endRow <= n { // no pending row is left in the block, so the batch gets the allocator's own reference
			a.recycle = nil
			continue
		}
		h.users.Add(1)
		if h.endRow != stillFilling {
			h.endRow -= n
		}
		kept = append(kept, h)
	}
	clear(a.held[len(kept):])
	a.held = kept
	return recycle
}
