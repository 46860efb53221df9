package maintenance

import (
	"context"

	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// CompareFunc returns what Kafka shows about each of a table's delivered rows, as the rows are now. optional says
// for which of them it does not matter whether they lack a record, so that a short search will do. It may be nil.
type CompareFunc func(_ context.Context, _ source.MaintainedTable, rows []source.Candidate, optional []bool) ([]evidence.Record, error)

// Objector is the part of an *evidence.Proof that a Screen uses.
type Objector interface {
	IgnoresAbsence(*source.Table, *source.Candidate) bool
	ObjectionTo(*source.Table, *source.Candidate, evidence.Record) evidence.Objection
}

// A Screen finds the rows that Kafka does not have in their current state. A proof shows only that an insert with a
// row's id was delivered. The row may have been updated or replaced since, and Kafka may have lost the record.
type Screen struct {
	Compare CompareFunc // may be nil
	// Remember, if not nil, receives the rows that were found to be updated. Once Kafka has deleted their records,
	// nothing else distinguishes them from delivered rows.
	Remember func(table string, ids [][]byte)
}

// Objections returns the objection to each row.
func (s Screen) Objections(ctx context.Context, proof Objector, table source.MaintainedTable, rows []source.Candidate) ([]evidence.Objection, error) {
	t := table.Table()
	records := make([]evidence.Record, len(rows))
	if s.Compare != nil && len(rows) > 0 {
		optional := make([]bool, len(rows))
		for i := range rows {
			optional[i] = proof.IgnoresAbsence(t, &rows[i])
		}
		var err error
		records, err = s.Compare(ctx, table, rows, optional)
		if err != nil {
			return nil, err
		}
	}

	objections := make([]evidence.Objection, len(rows))
	var updated [][]byte
	for i := range rows {
		objections[i] = proof.ObjectionTo(t, &rows[i], records[i])
		if objections[i].Updated {
			updated = append(updated, rows[i].ID)
		}
	}
	if len(updated) > 0 && s.Remember != nil {
		s.Remember(t.String(), updated)
	}
	return objections, nil
}
