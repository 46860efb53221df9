package listing

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Limits of one slice passed to Buffer.Emit.
const (
	listRows  = 1000
	listBytes = 1 << 20
)

// NoRowIDError reports that an action, such as "purging", is impossible because no column identifies a table's rows.
func NoRowIDError(table, action string) error {
	return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil,
		fmt.Sprintf("the event id of table %s is a JSON member, and %s needs a column that identifies each row", table, action),
		fault.Detail("Nothing was changed."),
		fault.Do("Set OUTBOXD_COLUMN_ROW_ID to a unique column, such as the primary key."),
		fault.Do("Purging and marking then take rows that were skipped or parked before the change for delivered."))
}

// Buffer copies one table's query results out of the driver's buffers, and passes them to Emit a slice at a time.
//
// A table may have millions of rows. If Transient is set, each slice therefore reuses the memory of the previous one:
// its nth row takes over the Tx and Values of the previous nth row, and the column data share one buffer.
type Buffer struct {
	Table  *source.Table
	Decode snapshot.Decoder
	Emit   func([]database.Listed) error
	// Transient allows the memory of the rows to be reused once Emit has returned, as in database.Listing.
	Transient bool

	rows      []database.Listed
	data      []byte // the shared buffer, if Transient is set
	dataBytes int    // the size of the rows' data

	rank    int64
	sortKey [][]byte // of the previous row
}

// Rows converts a whole result, in which nil means NULL.
func Rows(t *source.Table, decode snapshot.Decoder, result [][][]byte) (rows []source.Row, _ error) {
	buf := Buffer{Table: t, Decode: decode, Emit: func(listed []database.Listed) error {
		for i := range listed {
			rows = append(rows, listed[i].Row)
		}
		return nil
	}}
	for _, columns := range result {
		if err := buf.Add(columns, source.Tx{}, database.Listed{}); err != nil {
			return nil, err
		}
	}
	err := buf.Flush()
	return rows, err
}

// EachRow returns a function that converts one row of a result, as Rows does, and passes it to visit.
func EachRow(t *source.Table, decode snapshot.Decoder, visit func(*source.Row)) func(values [][]byte) error {
	return func(values [][]byte) error {
		rows, err := Rows(t, decode, [][][]byte{values})
		if err == nil {
			visit(&rows[0])
		}
		return err
	}
}

// Rank returns database.Listed.Rank for the next row, given its values of Order.RankBy, where nil means NULL. The rank
// rises whenever the values differ from those of the previous call: two rows with the key a share rank 1, and a
// following row with the key b has rank 2.
func (l *Buffer) Rank(sortKey [][]byte) (int64, error) {
	if slices.ContainsFunc(sortKey, func(v []byte) bool { return v == nil }) {
		return 0, fault.Config(fault.CodeSnapshotOrder, "Wrap the expression in coalesce, or choose another one.", nil,
			"an expression of OUTBOXD_SNAPSHOT_ORDER_BY is NULL in some rows of table %s", l.Table)
	}
	if slices.EqualFunc(sortKey, l.sortKey, bytes.Equal) {
		return l.rank, nil
	}
	if l.sortKey == nil {
		l.sortKey = make([][]byte, len(sortKey))
	}
	for i, v := range sortKey {
		l.sortKey[i] = append(l.sortKey[i][:0], v...)
	}
	l.rank++
	return l.rank, nil
}

// Add appends row, with its table, a copy of tx, and values copied from columns, where nil means NULL.
func (l *Buffer) Add(columns [][]byte, tx source.Tx, row database.Listed) error {
	size := 0
	for _, v := range columns {
		size += len(v)
	}
	l.dataBytes += size
	l.setTxAndValues(&row.Row, len(columns))
	free := l.dataSpace(size)
	row.Table = l.Table
	*row.Tx = tx
	for i, v := range columns {
		if v == nil {
			row.Values[i] = source.Value{State: source.Null}
			continue
		}
		n := copy(free, v)
		row.Values[i] = source.Value{Data: free[:n:n], State: source.Present}
		free = free[n:]
	}
	if err := l.Decode.Apply(l.Table, row.Values); err != nil {
		return err
	}

	l.rows = append(l.rows, row)
	if len(l.rows) < listRows && l.dataBytes < listBytes {
		return nil
	}
	return l.Flush()
}

// setTxAndValues gives the next row the memory for its Tx and Values, reused if possible.
func (l *Buffer) setTxAndValues(row *source.Row, columns int) {
	if n := len(l.rows); l.Transient && n < cap(l.rows) {
		// Flush only truncates l.rows, so its array still has row n of the previous slice, or else a zero row.
		previous := &l.rows[:n+1][n]
		row.Tx = previous.Tx
		row.Values = previous.Values
	}
	if row.Tx == nil {
		row.Tx = new(source.Tx)
		row.Values = make([]source.Value, columns)
	}
}

// dataSpace returns size bytes for the column data of the next row. l.dataBytes must include size already.
func (l *Buffer) dataSpace(size int) []byte {
	if !l.Transient {
		return make([]byte, size)
	}
	if l.data == nil {
		l.data = make([]byte, listBytes)
	}
	if l.dataBytes > listBytes { // the row does not fit in l.data, and will be the last of its slice
		return make([]byte, size)
	}
	return l.data[l.dataBytes-size : l.dataBytes]
}

// Flush emits the buffered rows, if any.
func (l *Buffer) Flush() error {
	rows := l.rows
	if len(rows) == 0 {
		return nil
	}
	l.dataBytes = 0
	if l.Transient {
		// The next slice reuses the emitted rows. Any beyond them are from an earlier, longer slice, and are cleared
		// because they may refer to large values.
		l.rows = rows[:0]
		clear(rows[len(rows):cap(rows)])
	} else {
		l.rows = make([]database.Listed, 0, len(rows))
	}
	return l.Emit(rows)
}
