package sourcesuite

import (
	"fmt"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// SummariesAgreeWithListings changes a table step by step. After each step, the set of the current rows and a skimmer's scan
// must describe the rows that a listing returns.
func SummariesAgreeWithListings(t *testing.T, backend Backend) {
	const n = 10_500 // more than a source examines to choose its query
	d := backend(t, "id BIGINT PRIMARY KEY, published INT, created_at TIMESTAMP(6) NULL")
	created := func(id int) time.Time { return time.Date(2026, 1, 1, 0, 0, id, 1000, time.UTC) }
	literal := func(id int) string { return created(id).Format("'2006-01-02 15:04:05.000000'") }
	Fill(t, d.SQL, "INSERT INTO outbox VALUES ", n, func(i int) string { return fmt.Sprintf("(%d, 0, %s)", i, literal(i)) })
	s := d.New(t, Options{Columns: EventColumns, Aggregate: func(*source.Table) ([]string, bool) { return nil, true }})

	for _, change := range []string{
		"DELETE FROM outbox WHERE id < 3",
		"UPDATE outbox SET created_at = " + literal(n) + " WHERE id = 63", // a young row among the old
		"DELETE FROM outbox WHERE id = 10400",
		"DELETE FROM outbox WHERE id % 100 = 0 OR id BETWEEN 128 AND 300",
		"INSERT INTO outbox VALUES (-1, 0, " + literal(0) + ")",
		"UPDATE outbox SET id = 1, created_at = NULL WHERE id = -1",
	} {
		exec(t, d.SQL, change)
		all, err := List(t, s, database.Listing{Ordered: true})
		require.NoError(t, "list", err)

		var want source.RowSet
		for _, row := range all {
			want.Add(row.Values[0].Data, row.Made)
		}
		current, err := s.CurrentRows(t.Context())
		require.NoError(t, "describe the current rows", err)
		if got := current[all[0].Table.String()]; !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the current rows are %+v, want %+v", change, got, want)
		}

		var scanned source.RowSet
		listed := skim(t, s, func(_ *source.Table, scan database.Scan) (database.Selection, error) {
			return database.SelectNone, scan([]int{0}, func(row *database.Listed) error {
				scanned.Add(row.Values[0].Data, row.Made)
				return nil
			})
		})
		expect.Equal(t, change+": rows of no selection", len(listed), 0)
		if !reflect.DeepEqual(scanned, want) {
			t.Errorf("%s: the scanned rows are %+v, want %+v", change, scanned, want)
		}
	}

	micros := func(id int) int64 { return created(id).UnixMicro() }
	for _, selection := range []database.Selection{
		{Column: "id", Ranges: []database.KeyRange{{First: 7, Last: 8}, {First: 63, Last: 63}, {First: n - 1, Last: math.MaxInt64}}},
		{Column: "created_at", Times: true, Ranges: []database.KeyRange{{First: micros(7), Last: micros(8)}, {First: micros(n - 1), Last: math.MaxInt64}}},
	} {
		listed := skim(t, s, func(*source.Table, database.Scan) (database.Selection, error) { return selection, nil })
		Same(t, "the rows that are selected by "+selection.Column, listed, []string{"7", "8", "63", "10499"})
	}

	estimates, err := s.EstimateRows(t.Context())
	require.NoError(t, "estimate the rows", err)
	all := listAll(t, s, database.Listing{IDs: []string{"7"}}, 1)
	rows, ok := estimates[all[0].Table.String()]
	expect.Equal(t, "the table has an estimate", ok, true)
	expect.AtMost(t, "the estimate", rows, 2*n)
}

// SkimmedListingRecognizesPooledIDs lists recent rows of which no two have one aggregate. Their ids alone would order
// them, but a recovery must also sort them against the rows that it has skimmed.
func SkimmedListingRecognizesPooledIDs(t *testing.T, backend Backend) {
	d := backend(t, "id BIGINT PRIMARY KEY, aggregate_id INT, created_at TIMESTAMP(6) NULL")
	ids := []int{1, 51, 2, 101, 151, 102, 152}
	Fill(t, d.SQL, "INSERT INTO outbox VALUES ", len(ids), func(i int) string { return fmt.Sprintf("(%d, %d, '2026-01-01 00:00:0%[2]d')", ids[i-1], i) })
	s := d.New(t, Options{Columns: EventColumns, Aggregate: Aggregate})

	recent := database.Selection{Column: "id", Ranges: []database.KeyRange{{First: 100, Last: math.MaxInt64}}}
	listed := skim(t, s, func(*source.Table, database.Scan) (database.Selection, error) { return recent, nil })
	expect.Equal(t, "the order after skimming", fmt.Sprint(listed), "[101 151 102 152]")
}

// skim returns the ids of an ordered listing.
func skim(t *testing.T, s database.Database, skimmer database.Skimmer) (ids []string) {
	t.Helper()
	what := database.Listing{Ordered: true, Skim: skimmer, Columns: EventColumns}
	err := s.List(t.Context(), what, func(rows []database.Listed) error {
		for _, row := range rows {
			ids = append(ids, string(row.Values[0].Data))
		}
		return nil
	})
	require.NoError(t, "list with a skimmer", err)
	return ids
}
