package snapshot

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/outboxd/outboxd/internal/base/heaplimit"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/rowmem"
)

// Batch limits, the same as for the log.
const (
	batchRows  = 1000
	batchBytes = 256 << 10
)

// batcher groups the rows of the table that a snapshot is reading, which is the first of its cursor, into batches.
//
// A snapshot resumes with the rows whose sort key is greater than the saved one. So if three rows have the keys 1, 2
// and 2, there can be a position after the first and after the third. One after the second would lose the third.
type batcher struct {
	cursor   *Cursor // where reading of the table started or resumed
	position func(*Cursor) source.Position
	table    *source.Table
	decode   Decoder

	read    int64 // rows read since cursor, including skipped ones
	skipped int64
	lastKey packedKey // sort key of the last row read
	nextKey packedKey // scratch space

	// txs[i] is the Tx of row i of every batch. They are equal and never modified. The engine takes rows with the same
	// Tx pointer for one transaction. With a pointer for each row, it can checkpoint the rows before a rejected one.
	txs []source.Tx

	buf    *batchBuffer // the batch being built
	spare  sync.Pool    // the buffers of recycled batches
	memory rowmem.Allocator
}

func newBatcher(cursor *Cursor, position func(*Cursor) source.Position, txID string) *batcher {
	tx := source.Tx{CommitAt: cursor.At, ID: txID, Loose: true}
	return &batcher{
		cursor:   cursor,
		position: position,
		buf:      &batchBuffer{},
		txs:      slices.Repeat([]source.Tx{tx}, batchRows),
	}
}

// done returns the number of rows read from all tables, including by earlier processes.
func (b *batcher) done() int64 { return b.cursor.Done + b.read }

// add takes one row, or only counts it if skip is set. If the preceding rows fill a batch, add
// returns that batch. The batch has a position only if this row's sort key differs from that of the row before.
func (b *batcher) add(columns, sortKey [][]byte, skip bool) (*source.Batch, error) {
	key := appendPacked(b.nextKey[:0], sortKey)
	var full *source.Batch
	if len(b.buf.rows) >= batchRows || b.buf.bytes >= batchBytes {
		batch := b.cut("")
		if !bytes.Equal(key, b.lastKey) {
			batch.Position = b.position(b.cursor.advance(b.lastKey.values(), b.read, b.skipped))
		}
		full = &batch
	}

	b.nextKey = b.lastKey // the two keys swap their memory
	b.lastKey = key
	b.read++
	if skip {
		b.skipped++
		return full, nil
	}
	return full, b.appendRow(columns)
}

func (b *batcher) appendRow(columns [][]byte) error {
	size := 0
	for _, v := range columns {
		size += len(v)
	}
	if size > batchBytes {
		if err := heaplimit.Check(2 * int64(size)); err != nil { // the driver's buffer and the copy
			return err
		}
	}

	rowInBatch := len(b.buf.rows)
	values := b.memory.Values(len(columns), rowInBatch)
	for i, v := range columns {
		if v == nil {
			values[i].State = source.Null
		} else {
			values[i].Data = b.memory.Copy(v, rowInBatch)
			values[i].State = source.Present
		}
	}
	b.memory.Count(size, rowInBatch)
	if err := b.decode.Apply(b.table, values); err != nil {
		return err
	}
	row := source.Row{
		Table:  b.table,
		Tx:     &b.txs[rowInBatch],
		Index:  uint32(b.done() - 1), // add has already counted this row
		Size:   uint32(size),
		Values: values,
	}
	b.buf.add(row, b.lastKey, b.read, b.skipped)
	return nil
}

// cut returns the buffered rows as a batch that ends at pos, and starts the next batch in another buffer.
func (b *batcher) cut(pos source.Position) source.Batch {
	buf := b.buf
	rows := len(buf.rows)
	if rows == 0 {
		return source.Batch{Position: pos}
	}
	b.buf, _ = b.spare.Get().(*batchBuffer)
	if b.buf == nil {
		b.buf = buf.newOfSimilarSize()
	}
	recycleValues := b.memory.Lend(rows)
	return source.Batch{
		Rows:     buf.rows,
		Position: pos,
		At: func(n int) source.Position {
			if n <= 0 || n >= rows || bytes.Equal(buf.key(n-1), buf.key(n)) {
				return ""
			}
			after := buf.progress[n-1]
			return b.position(b.cursor.advance(buf.key(n-1).values(), after.read, after.skipped))
		},
		Recycle: func() {
			recycleValues()
			buf.reset()
			b.spare.Put(buf)
		},
	}
}

// finish returns the table's last batch, which may be empty, and the cursor after it.
func (b *batcher) finish() (source.Batch, *Cursor) {
	next := b.cursor.nextTable(b.read)
	return b.cut(b.position(next)), next
}

// batchBuffer holds the rows of a batch, and the progress after each of them.
type batchBuffer struct {
	rows     []source.Row
	bytes    int           // the sum of their sizes
	progress []rowProgress // parallel to rows
	keys     []byte        // their packed sort keys, one after another
}

// rowProgress is what a position after one row needs.
type rowProgress struct {
	keyEnd  int   // where the row's sort key ends in batchBuffer.keys
	read    int64 // batcher.read after the row
	skipped int64 // batcher.skipped after the row
}

func (b *batchBuffer) add(row source.Row, key packedKey, read, skipped int64) {
	b.rows = append(b.rows, row)
	b.bytes += int(row.Size)
	b.keys = append(b.keys, key...)
	b.progress = append(b.progress, rowProgress{keyEnd: len(b.keys), read: read, skipped: skipped})
}

// key returns the sort key of row i.
func (b *batchBuffer) key(i int) packedKey {
	start := 0
	if i > 0 {
		start = b.progress[i-1].keyEnd
	}
	return b.keys[start:b.progress[i].keyEnd]
}

// newOfSimilarSize leaves room for a slightly larger batch.
func (b *batchBuffer) newOfSimilarSize() *batchBuffer {
	n := len(b.rows) + len(b.rows)/16 + 1
	return &batchBuffer{
		rows:     make([]source.Row, 0, n),
		progress: make([]rowProgress, 0, n),
		keys:     make([]byte, 0, len(b.keys)+len(b.keys)/8),
	}
}

func (b *batchBuffer) reset() {
	clear(b.rows) // they may refer to a large value
	*b = batchBuffer{rows: b.rows[:0], progress: b.progress[:0], keys: b.keys[:0]}
}

// packedKey is a sort key in one piece of memory: each value follows its length. Every row has a sort key, but few
// become part of a position, so the others should cost no allocation.
type packedKey []byte

func appendPacked(k packedKey, values [][]byte) packedKey {
	for _, v := range values {
		k = append(binary.AppendUvarint(k, uint64(len(v))), v...)
	}
	return k
}

func (k packedKey) values() (values []string) {
	for len(k) > 0 {
		length, n := binary.Uvarint(k)
		end := n + int(length)
		values = append(values, string(k[n:end]))
		k = k[end:]
	}
	return values
}

// Decoder converts the text of a source.Bytes column in a query result to its value. It may modify text in place.
// A nil Decoder leaves the text unchanged.
type Decoder func(column source.Column, text []byte) ([]byte, error)

// Apply decodes the values of a row in place.
func (decode Decoder) Apply(table *source.Table, values []source.Value) (err error) {
	if decode == nil {
		return nil
	}
	for i := range values {
		column := &table.Columns[i]
		value := &values[i]
		if column.Kind != source.Bytes || value.State != source.Present {
			continue
		}
		value.Data, err = decode(*column, value.Data)
		if err != nil {
			return fmt.Errorf("table %s: column %q: %w", table, column.Name, err)
		}
	}
	return nil
}
