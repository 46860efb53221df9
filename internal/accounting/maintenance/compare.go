package maintenance

import (
	"context"

	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// CompareFunc returns what Kafka shows about each of a table's delivered rows, as the rows are now. optional says
// for which of them it does not matter whether they lack a record, so that a short search will do. It may be nil.
//
// A proof shows only that an insert with a row's id was delivered. The row may have been updated or replaced since, and
// Kafka may have lost the record.
type CompareFunc func(_ context.Context, _ database.MaintainedTable, rows []database.Candidate, optional func(row int, topic string) bool) ([]evidence.Sighting, error)

// IgnoresAbsence reports whether the objection to a row is the same whether or not its topic has its record.
type IgnoresAbsence func(_ *source.Table, _ *database.Candidate, topic string) bool

// Look calls f. If f is nil, no row is searched for.
func (f CompareFunc) Look(ctx context.Context, optional IgnoresAbsence, table database.MaintainedTable, rows []database.Candidate) ([]evidence.Sighting, error) {
	if f == nil || len(rows) == 0 {
		return make([]evidence.Sighting, len(rows)), nil
	}
	return f(ctx, table, rows, func(row int, topic string) bool { return optional(table.Table(), &rows[row], topic) })
}

// A RememberFunc receives the rows that were found to be updated. Once Kafka has deleted their records, nothing else
// distinguishes them from delivered rows.
type RememberFunc func(table string, ids [][]byte)
