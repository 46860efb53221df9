package maintenance

import (
	"context"

	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/source"
)

// CompareFunc returns what Kafka shows about each of a table's delivered rows, as the rows are now. altered says
// which of them the ledger lists as altered, so that they are kept unless Kafka has them. It may be nil.
type CompareFunc func(_ context.Context, _ source.MaintainedTable, rows []source.Candidate, altered []bool) ([]evidence.Record, error)

// Recording returns a CompareFunc that also passes the ids of the altered and missing rows to record. Once Kafka has
// deleted the records of their age, nothing else distinguishes them from delivered rows.
func (compare CompareFunc) Recording(record func(table string, ids [][]byte)) CompareFunc {
	return func(ctx context.Context, t source.MaintainedTable, rows []source.Candidate, altered []bool) ([]evidence.Record, error) {
		records, err := compare(ctx, t, rows, altered)
		if err != nil {
			return nil, err
		}
		var ids [][]byte
		for i, row := range rows {
			if evidence.Objection(records[i], source.NotMember) != "" {
				ids = append(ids, row.ID)
			}
		}
		if len(ids) > 0 {
			record(t.Table().String(), ids)
		}
		return records, nil
	}
}

// AlteredRows is the part of an *evidence.Proof that Screen uses.
type AlteredRows interface {
	Altered(table string, row *source.Candidate) source.Membership
}

// Screen removes the rows that Kafka does not have in their current state, and calls keep with the reason for each.
// A proof shows only that an insert with a row's id was delivered. The row may have been updated or replaced since, and
// Kafka may have lost the record. Screen overwrites rows with its result. compare may be nil.
func Screen(
	ctx context.Context,
	compare CompareFunc,
	proof AlteredRows,
	table source.MaintainedTable,
	rows []source.Candidate,
	keep func(evidence.Reason),
) ([]source.Candidate, error) {
	name := table.Table().String()
	records := make([]evidence.Record, len(rows))
	if compare != nil && len(rows) > 0 {
		altered := make([]bool, len(rows))
		for i := range rows {
			altered[i] = proof.Altered(name, &rows[i]) == source.Member
		}
		var err error
		records, err = compare(ctx, table, rows, altered)
		if err != nil {
			return nil, err
		}
	}
	passed := rows[:0]
	for i := range rows {
		if reason := evidence.Objection(records[i], proof.Altered(name, &rows[i])); reason != "" {
			keep(reason)
		} else {
			passed = append(passed, rows[i])
		}
	}
	return passed, nil
}
