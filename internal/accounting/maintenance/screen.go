package maintenance

import (
	"context"

	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// CompareFunc returns what Kafka shows about each of a table's delivered rows, as the rows are now. optional says
// for which of them it does not matter whether they lack a record, so that a short search will do. It may be nil.
type CompareFunc func(_ context.Context, _ source.MaintainedTable, rows []source.Candidate, optional func(row int, topic string) bool) ([]evidence.Sighting, error)

// IgnoresAbsence reports whether the objection to a row is the same whether or not its topic has its record.
type IgnoresAbsence func(_ *source.Table, _ *source.Candidate, topic string) bool

// An Objector says which rows must stay as they are, given what Kafka shows. An *evidence.Proof is the one for marking.
type Objector interface {
	IgnoresAbsence(_ *source.Table, _ *source.Candidate, topic string) bool
	ObjectionTo(*source.Table, *source.Candidate, evidence.Sighting) evidence.Objection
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
	seen, err := s.Look(ctx, proof.IgnoresAbsence, table, rows)
	if err != nil {
		return nil, err
	}
	return s.Object(proof, table.Table(), rows, seen), nil
}

// Look is the first half of Objections. It returns what Kafka shows about each row.
func (s Screen) Look(ctx context.Context, optional IgnoresAbsence, table source.MaintainedTable, rows []source.Candidate) ([]evidence.Sighting, error) {
	if s.Compare == nil || len(rows) == 0 {
		return make([]evidence.Sighting, len(rows)), nil
	}
	return s.Compare(ctx, table, rows, func(row int, topic string) bool { return optional(table.Table(), &rows[row], topic) })
}

// Object is the second half.
func (s Screen) Object(proof Objector, t *source.Table, rows []source.Candidate, seen []evidence.Sighting) []evidence.Objection {
	objections := make([]evidence.Objection, len(rows))
	var updated [][]byte
	for i := range rows {
		objections[i] = proof.ObjectionTo(t, &rows[i], seen[i])
		if objections[i].Updated {
			updated = append(updated, rows[i].ID)
		}
	}
	if len(updated) > 0 && s.Remember != nil {
		s.Remember(t.String(), updated)
	}
	return objections
}
