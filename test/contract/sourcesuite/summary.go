package sourcesuite

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/summary"
	"github.com/outboxd/outboxd/source"
)

// SummariesAgreeWithListings changes a table step by step. After each step, a summary must either describe the rows that
// a listing returns, or be refused. The set of the current rows must be the same in both cases.
func SummariesAgreeWithListings(t *testing.T, backend Backend) {
	const n = 10_500 // more than a source examines to choose its query
	d := backend(t, "id BIGINT PRIMARY KEY, published INT, created_at TIMESTAMP(6) NULL")
	created := func(id int) time.Time { return time.Date(2026, 1, 1, 0, 0, id, 1000, time.UTC) }
	literal := func(id int) string { return created(id).Format("'2006-01-02 15:04:05.000000'") }
	Fill(t, d.SQL, "INSERT INTO outbox VALUES ", n, func(i int) string { return fmt.Sprintf("(%d, 0, %s)", i, literal(i)) })
	s := d.New(t, Options{Columns: EventColumns, Aggregate: func(*source.Table) ([]string, bool) { return nil, true }})

	for _, step := range []struct {
		change     string
		summarized bool
	}{
		{"DELETE FROM outbox WHERE id < 3", true},
		{"UPDATE outbox SET created_at = " + literal(n) + " WHERE id = 63", true}, // a young row among the old
		{"DELETE FROM outbox WHERE id = 10400", true},
		{"DELETE FROM outbox WHERE id % 100 = 0 OR id BETWEEN 128 AND 300", true},
		{"INSERT INTO outbox VALUES (-1, 0, " + literal(0) + ")", false},
		{"UPDATE outbox SET id = 1, created_at = NULL WHERE id = -1", false},
	} {
		exec(t, d.SQL, step.change)
		all, err := List(t, s, source.Listing{Ordered: true})
		require.NoError(t, "list", err)

		var want source.RowSet
		for _, row := range all {
			want.Add(row.Values[0].Data, row.Made)
		}
		current, err := s.(source.StartReporter).CurrentRows(t.Context())
		require.NoError(t, "describe the current rows", err)
		if got := current[all[0].Table.String()]; !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the current rows are %+v, want %+v", step.change, got, want)
		}

		query := summary.Query{First: summary.NoFirst, Last: n - 2, OldUntil: created(5000)}
		var listed []string
		skim := func(_ *source.Table, summarize summary.Func) summary.Rest {
			rows, ok := summarize(query)
			expect.Equal(t, step.change+": summarized", ok, step.summarized)
			if ok {
				expectSummaryOf(t, step.change, all, query, rows)
			}
			return summary.Rest{From: n - 2, Also: []int64{7}}
		}
		list := s.(interface{ Capabilities() capability.Source }).Capabilities().ListSkimming
		err = list(t.Context(), source.Listing{Ordered: true, Columns: EventColumns}, skim, func(rows []source.Listed) error {
			for _, row := range rows {
				listed = append(listed, string(row.Values[0].Data))
			}
			return nil
		})
		require.NoError(t, "list with a skimmer", err)
		Same(t, step.change+": the listed rows", listed[:min(3, len(listed))], []string{"7", "10498", "10499"})
	}
}

// expectSummaryOf requires got to be the summary of the rows of all that the query selects.
func expectSummaryOf(t *testing.T, label string, all []source.Listed, q summary.Query, got summary.Rows) {
	t.Helper()
	var times []time.Time
	for _, row := range all {
		id, _ := strconv.ParseInt(string(row.Values[0].Data), 10, 64)
		if id > q.Last {
			continue
		}
		times = append(times, row.Made)
		if !got.IDs.Contains(id) {
			t.Fatalf("%s: the summary lacks row %d", label, id)
		}
		if old := !row.Made.After(q.OldUntil); got.Old.Contains(id) != old {
			t.Fatalf("%s: row %d is old: %t, but the summary disagrees", label, id, old)
		}
	}
	expect.Equal(t, label+": rows", got.IDs.Len(), int64(len(times)))
	expect.Equal(t, label+": oldest", got.Oldest, slices.MinFunc(times, time.Time.Compare))
	expect.Equal(t, label+": newest", got.Newest, slices.MaxFunc(times, time.Time.Compare))
}
