package maintenance

import (
	"context"

	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/source"
)

// CompareFunc returns what Kafka shows about each of a table's delivered rows, as the rows are now. altered says
// which of them the ledger lists as altered, so that they are kept unless Kafka has them. It may be nil.
type CompareFunc func(_ context.Context, _ source.MaintainedTable, rows []source.Candidate, altered []bool) ([]evidence.Record, error)

// Objector is the part of an *evidence.Proof that a Screen uses.
type Objector interface {
	NeedsRecord(*source.Table, *source.Candidate) (needed, listedAsAltered bool)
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
	records, err := s.records(ctx, proof, table, rows)
	if err != nil {
		return nil, err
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

// records returns what Kafka shows about each row. It does not search for the records that could show nothing.
func (s Screen) records(ctx context.Context, proof Objector, table source.MaintainedTable, rows []source.Candidate) ([]evidence.Record, error) {
	records := make([]evidence.Record, len(rows))
	var indexes []int
	var altered []bool
	for i := range rows {
		if needed, listed := proof.NeedsRecord(table.Table(), &rows[i]); needed {
			indexes, altered = append(indexes, i), append(altered, listed)
		}
	}
	if s.Compare == nil || len(indexes) == 0 {
		return records, nil
	}
	if len(indexes) == len(rows) {
		return s.Compare(ctx, table, rows, altered)
	}

	searched := make([]source.Candidate, len(indexes))
	for i, index := range indexes {
		searched[i] = rows[index]
	}
	found, err := s.Compare(ctx, table, searched, altered)
	for i, record := range found {
		records[indexes[i]] = record
	}
	return records, err
}
