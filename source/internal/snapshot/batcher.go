package snapshot

import (
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/internal/heaplimit"
	"github.com/outboxd/outboxd/source"
)

// Batch limits and allocation sizes, the same as for the log.
const (
	batchRows  = 1000
	batchBytes = 512 << 10
	arenaBytes = 256 << 10
	valueSlab  = 4096
)

// Decoder converts a column's text in a query result to its value. It may modify text in place.
// A nil Decoder leaves the text unchanged.
type Decoder func(column source.Column, text []byte) ([]byte, error)

func (decode Decoder) value(table *source.Table, column int, text []byte) (source.Value, error) {
	if decode != nil {
		var err error
		if text, err = decode(table.Columns[column], text); err != nil {
			return source.Value{}, fmt.Errorf("table %s: column %q: %w", table, table.Columns[column].Name, err)
		}
	}
	return source.Value{Data: text, State: source.Present}, nil
}

// batcher groups the rows of a cursor's first table into batches.
type batcher struct {
	cursor   *Cursor // where reading of the table started or resumed
	position func(*Cursor) source.Position
	txID     string
	table    *source.Table
	decode   Decoder

	read    int64    // rows read since cursor, including skipped ones
	lastKey []string // sort key of the last row read

	// The batch being built.
	rows     []source.Row
	sortKeys [][]string // parallel to rows
	counts   []int64    // the value of read at each of rows
	bytes    int

	// Unused parts of the current allocations.
	arena  []byte
	values []source.Value
	txs    []source.Tx
}

// done returns the number of rows read from all tables, including by earlier processes.
func (b *batcher) done() int64 { return b.cursor.Done + b.read }

// add takes one row, or only counts it if skip is set. If the preceding rows fill a batch, add
// returns that batch. Positions fall only between rows with different sort keys (I3).
func (b *batcher) add(columns [][]byte, sortKey []string, skip bool) (*source.Batch, error) {
	var full *source.Batch
	if len(b.rows) >= batchRows || b.bytes >= batchBytes {
		batch := b.cut("")
		if !slices.Equal(sortKey, b.lastKey) {
			batch.Position = b.position(b.cursor.advance(b.lastKey, b.read))
		}
		full = &batch
	}
	b.lastKey = sortKey
	b.read++
	if skip {
		return full, nil
	}
	return full, b.appendRow(columns, sortKey)
}

func (b *batcher) appendRow(columns [][]byte, sortKey []string) (err error) {
	if len(b.values) < len(columns) {
		b.values = make([]source.Value, max(valueSlab, len(columns)))
	}
	values := b.values[:len(columns):len(columns)]
	b.values = b.values[len(columns):]
	size := 0
	for _, v := range columns {
		size += len(v)
	}
	if size > arenaBytes {
		if err := heaplimit.Check(2 * int64(size)); err != nil { // the driver's buffer and the copy
			return err
		}
	}
	b.bytes += size
	for i, v := range columns {
		if v == nil {
			values[i] = source.Value{State: source.Null}
		} else if values[i], err = b.decode.value(b.table, i, b.copy(v)); err != nil {
			return err
		}
	}
	if len(b.txs) == 0 {
		b.txs = make([]source.Tx, batchRows)
	}
	// Each row gets its own Tx, so that the rows before a rejected one can be checkpointed.
	tx := &b.txs[0]
	b.txs = b.txs[1:]
	*tx = source.Tx{CommitAt: b.cursor.At, ID: b.txID, Loose: true}
	b.rows = append(b.rows, source.Row{Table: b.table, Tx: tx, Index: uint32(b.done() - 1), Size: uint32(size), Values: values})
	b.sortKeys = append(b.sortKeys, sortKey)
	b.counts = append(b.counts, b.read)
	return nil
}

func (b *batcher) copy(v []byte) []byte {
	if cap(b.arena)-len(b.arena) < len(v) {
		b.arena = make([]byte, 0, max(arenaBytes, len(v)))
	}
	start := len(b.arena)
	b.arena = append(b.arena, v...)
	return b.arena[start:len(b.arena):len(b.arena)]
}

// cut returns the buffered rows as a batch.
func (b *batcher) cut(pos source.Position) source.Batch {
	rows, keys, counts := b.rows, b.sortKeys, b.counts
	b.rows, b.sortKeys, b.counts, b.bytes = nil, nil, nil, 0
	return source.Batch{Rows: rows, Position: pos, At: func(n int) source.Position {
		if n < 1 || n >= len(rows) || slices.Equal(keys[n-1], keys[n]) {
			return ""
		}
		return b.position(b.cursor.advance(keys[n-1], counts[n-1]))
	}}
}

// finish returns the table's last batch, which may be empty, and the cursor after it.
func (b *batcher) finish() (source.Batch, *Cursor) {
	next := b.cursor.nextTable(b.read)
	return b.cut(b.position(next)), next
}
