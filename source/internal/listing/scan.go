package listing

import (
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/snapshot"
)

// ScanFunc returns the function that passes one row of a query to the take of a database.Scan. The row begins with the
// values of columns, where nil means NULL, and instant converts its creation time to an instant.
//
// A table may have millions of rows, so nothing is copied.
func ScanFunc(
	t *source.Table,
	columns []int,
	decode snapshot.Decoder,
	instant func(created time.Time) time.Time,
	take func(*database.Listed) error,
) func(values [][]byte, created time.Time) error {
	row := database.Listed{Row: source.Row{Table: t, Tx: &source.Tx{}, Values: make([]source.Value, len(t.Columns))}}
	for i := range row.Values {
		row.Values[i].State = source.Absent
	}
	return func(values [][]byte, created time.Time) error {
		for i, column := range columns {
			row.Values[column] = source.Value{Data: values[i], State: source.Present}
			if values[i] == nil {
				row.Values[column].State = source.Null
			}
		}
		if err := decode.Apply(t, row.Values); err != nil {
			return err
		}
		row.Made, row.Tx.CommitAt = created, instant(created)
		return take(&row)
	}
}

// ColumnsAt returns the columns of a table that have the given indexes.
func ColumnsAt(t *source.Table, indexes []int) []source.Column {
	columns := make([]source.Column, len(indexes))
	for i, index := range indexes {
		columns[i] = t.Columns[index]
	}
	return columns
}

// VisitFunc is ScanFunc for a query without creation times. visit also gets the values, of which there may be more.
func VisitFunc(t *source.Table, columns []int, decode snapshot.Decoder, visit func(*source.Row, [][]byte)) func(values [][]byte) error {
	var current [][]byte
	add := ScanFunc(t, columns, decode, time.Time.UTC, func(row *database.Listed) error {
		visit(&row.Row, current)
		return nil
	})
	return func(values [][]byte) error {
		current = values
		return add(values, time.Time{})
	}
}
