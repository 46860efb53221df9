package snapshot

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/internal/heaplimit"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/rowmem"
)

// Batch limits, the same as for the log.
const (
	batchRows  = 1000
	batchBytes = 256 << 10
)

// Decoder converts the text of a source.Bytes column in a query result to its value. It may modify text in place.
// A nil Decoder leaves the text unchanged.
type Decoder func(column source.Column, text []byte) ([]byte, error)

// apply decodes the values of a row in place.
func (decode Decoder) apply(table *source.Table, values []source.Value) (err error) {
	if decode == nil {
		return nil
	}
	for i := range values {
		if c, v := &table.Columns[i], &values[i]; c.Kind == source.Bytes && v.State == source.Present {
			if v.Data, err = decode(*c, v.Data); err != nil {
				return fmt.Errorf("table %s: column %q: %w", table, c.Name, err)
			}
		}
	}
	return nil
}

// batcher groups the rows of a cursor's first table into batches.
type batcher struct {
	cursor   *Cursor // where reading of the table started or resumed
	position func(*Cursor) source.Position
	table    *source.Table
	decode   Decoder

	read    int64     // rows read since cursor, including skipped ones
	lastKey packedKey // sort key of the last row read
	nextKey packedKey // scratch space

	// txs[i] is the Tx of row i of every batch. They are equal and never modified. Each row of a batch has its own, so
	// that the rows before a rejected one can be checkpointed.
	txs []source.Tx

	// The batch being built.
	rows   []source.Row
	marks  rowMarks
	bytes  int
	memory rowmem.Allocator
}

func newBatcher(cursor *Cursor, position func(*Cursor) source.Position, txID string) *batcher {
	tx := source.Tx{CommitAt: cursor.At, ID: txID, Loose: true}
	return &batcher{cursor: cursor, position: position, txs: slices.Repeat([]source.Tx{tx}, batchRows)}
}

// done returns the number of rows read from all tables, including by earlier processes.
func (b *batcher) done() int64 { return b.cursor.Done + b.read }

// add takes one row, or only counts it if skip is set. If the preceding rows fill a batch, add
// returns that batch. Positions fall only between rows with different sort keys (I3).
func (b *batcher) add(columns, sortKey [][]byte, skip bool) (*source.Batch, error) {
	key := appendPacked(b.nextKey[:0], sortKey)
	var full *source.Batch
	if len(b.rows) >= batchRows || b.bytes >= batchBytes {
		batch := b.cut("")
		if !bytes.Equal(key, b.lastKey) {
			batch.Position = b.position(b.cursor.advance(b.lastKey.values(), b.read))
		}
		full = &batch
	}
	b.lastKey, b.nextKey = key, b.lastKey
	b.read++
	if skip {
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
	values := b.memory.Values(len(columns), len(b.rows))
	for i, v := range columns {
		if v == nil {
			values[i].State = source.Null
		} else {
			values[i].Data, values[i].State = b.memory.Copy(v, len(b.rows)), source.Present
		}
	}
	if err := b.decode.apply(b.table, values); err != nil {
		return err
	}
	b.rows = append(b.rows, source.Row{Table: b.table, Tx: &b.txs[len(b.rows)], Index: uint32(b.done() - 1), Size: uint32(size), Values: values})
	b.marks.add(b.lastKey, b.read)
	b.bytes += size
	return nil
}

// cut returns the buffered rows as a batch.
func (b *batcher) cut(pos source.Position) source.Batch {
	rows, m := b.rows, b.marks
	// Expect the next batch to be about as large as this one.
	n := min(len(rows)+len(rows)/16+1, batchRows)
	b.rows, b.bytes = make([]source.Row, 0, n), 0
	b.marks = rowMarks{keys: make([]byte, 0, len(m.keys)+len(m.keys)/8), marks: make([]rowMark, 0, n)}
	batch := source.Batch{Rows: rows, Position: pos, At: func(n int) source.Position {
		if n < 1 || n >= len(m.marks) || bytes.Equal(m.key(n-1), m.key(n)) {
			return ""
		}
		return b.position(b.cursor.advance(m.key(n-1).values(), m.marks[n-1].read))
	}}
	if len(rows) > 0 {
		batch.Recycle = b.memory.Lend(len(rows))
	}
	return batch
}

// finish returns the table's last batch, which may be empty, and the cursor after it.
func (b *batcher) finish() (source.Batch, *Cursor) {
	next := b.cursor.nextTable(b.read)
	return b.cut(b.position(next)), next
}
