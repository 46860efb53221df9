package lookup

import (
	"context"
	"maps"
	"slices"

	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// LargeObjects recognizes the payloads that are only the number of a Postgres large object.
type LargeObjects interface {
	Column(*source.Table) int
	Number(*source.Row) (uint32, bool)
	Confirm(ctx context.Context, table *source.Table, numbers []uint32) (bool, error)
}

// noteNumber remembers a row's payload if that may be the number of a large object.
func (s *rowSearch) noteNumber(index int, row *source.Row) {
	if s.LargeObjects == nil {
		return
	}
	if number, ok := s.LargeObjects.Number(row); ok {
		s.numbers[index] = number
	}
}

// findReferences is confirmReferences for rows that no comparison has read.
func (s *rowSearch) findReferences(ctx context.Context) error {
	table := s.table.Table()
	if s.LargeObjects == nil || s.LargeObjects.Column(table) < 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	payload := table.Columns[s.LargeObjects.Column(table)].Name
	err := s.table.ReadRows(ctx, s.rows, []string{payload}, func(i int, row *source.Row) error {
		s.noteNumber(i, row)
		return nil
	})
	if err != nil {
		return err
	}
	return s.confirmReferences(ctx)
}

// confirmReferences gives the noted rows the result OnlyReference, unless the catalog shows that they are ordinary numbers.
func (s *rowSearch) confirmReferences(ctx context.Context) error {
	if len(s.numbers) == 0 {
		return nil
	}
	confirmed, err := s.LargeObjects.Confirm(ctx, s.table.Table(), slices.Collect(maps.Values(s.numbers)))
	if confirmed || err != nil {
		for row := range s.numbers {
			s.records[row] = evidence.OnlyReference
		}
	}
	return err
}
