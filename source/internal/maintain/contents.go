package maintain

import (
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// RowsPerRead is the most rows whose values one statement reads.
const RowsPerRead = 1000

// IndexByKey returns the index of each row by its Key.
func IndexByKey(rows []database.Candidate) map[string]int {
	indexes := make(map[string]int, len(rows))
	for i := range rows {
		indexes[rows[i].Key] = i
	}
	return indexes
}

// RowBuilder turns the results of a query for some columns into a row. The other columns are source.Absent.
type RowBuilder struct {
	Row source.Row

	indexes []int
	decode  func(source.Column, []byte) ([]byte, error)
}

// NewRowBuilder returns a RowBuilder for columns of t. decode, if not nil, converts a result to its form in the log.
func NewRowBuilder(t *source.Table, columns []string, decode func(source.Column, []byte) ([]byte, error)) *RowBuilder {
	row := source.Row{Table: t, Tx: &source.Tx{}, Values: make([]source.Value, len(t.Columns))}
	b := &RowBuilder{Row: row, decode: decode}
	for _, name := range columns {
		b.indexes = append(b.indexes, t.Column(name))
	}
	return b
}

// Set replaces the values of Row, which then refers to results. nil means NULL.
func (b *RowBuilder) Set(results [][]byte) (err error) {
	for i, column := range b.indexes {
		data := results[i]
		if data == nil {
			b.Row.Values[column] = source.Value{State: source.Null}
			continue
		}
		if b.decode != nil {
			data, err = b.decode(b.Row.Table.Columns[column], data)
			if err != nil {
				return err
			}
		}
		b.Row.Values[column] = source.Value{Data: data, State: source.Present}
	}
	return nil
}
