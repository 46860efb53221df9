package lookup

import (
	"slices"
	"strconv"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
)

func candidates(first, count int) (rows []database.Candidate) {
	for row := first; row < first+count; row++ {
		rows = append(rows, database.Candidate{ID: []byte(strconv.Itoa(row)), Created: createdAt(row), Fingerprint: uint64(row)})
	}
	return rows
}

// The odd row is in the second of four parts. A comparer that never takes the short way must agree on every row.
func TestShortWayDecidesLikeAComparison(t *testing.T) {
	t.Parallel()
	const odd = fewRows + 500
	for name, c := range map[string]struct {
		record  string // of the odd row; "" if it is lost
		payload string
		twice   bool // the table has the odd row twice
		want    evidence.Record
		reads   int // of parts
	}{
		"all equal":      {record: "first", payload: "first", want: present, reads: 4},
		"altered":        {record: "first", payload: "second", want: differs, reads: 5},
		"lost":           {payload: "first", want: absent, reads: 5},
		"rewritten JSON": {record: `{"a": 1, "b": 2}`, payload: `{"b":2,"a":1.0}`, want: present, reads: 5},
		"a twin":         {record: "first", payload: "first", twice: true, want: present, reads: 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			compareAll := func(shortWay bool) (seen []evidence.Sighting, parts int) {
				o := newOutbox(t)
				o.batch, o.payloads[odd] = 200, c.payload
				o.publish(0, odd, createdAt)
				if c.record != "" {
					o.produce(odd, createdAt(odd), c.record)
				}
				o.publish(odd+1, 5*fewRows, createdAt)
				table := &countedReads{outbox: o}
				for first := 0; first < 4*fewRows; first += fewRows {
					rows := candidates(first, fewRows)
					if c.twice && first == fewRows {
						rows[odd-first-1] = rows[odd-first]
					}
					some, err := o.comparer.Compare(t.Context(), table, rows, nil)
					require.NoError(t, "compare", err)
					seen = append(seen, some...)
					if !shortWay {
						o.comparer.tables[plainTable.String()].allEqual = false
					}
				}
				return seen, table.rows / fewRows
			}
			want, _ := compareAll(false)
			got, parts := compareAll(true)
			expect.Equal(t, "the odd row", got[odd].Record, c.want)
			expect.Equal(t, "both ways agree", slices.Equal(got, want), true)
			expect.Equal(t, "parts that were read", parts, c.reads)
		})
	}
}

// The short way has only glimpsed the rest of its last batches.
func TestGlimpsedRecordIsFetchedForAComparison(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.batch = 200
	o.publish(0, 3*fewRows, createdAt)
	for _, first := range []int{0, fewRows} {
		o.expect("the backlog", first, slices.Repeat([]evidence.Record{present}, fewRows)...)
	}
	o.payloads[2*fewRows+1] = "second"
	o.expect("a few more rows", 2*fewRows, present, differs, present)
	o.expect("a row that was locked", fewRows+5, present)
}

func TestHealthyBacklogAllocatesLittleForARow(t *testing.T) {
	const rows, calls = 5000, 4
	o := newOutbox(t)
	o.batch = 200
	o.publish(0, (calls+1)*rows, createdAt)
	parts := slices.Collect(slices.Chunk(candidates(0, (calls+1)*rows), rows))
	allocations := testing.AllocsPerRun(calls, func() {
		_, err := o.comparer.Compare(t.Context(), o, parts[0], nil)
		require.NoError(t, "compare", err)
		parts = parts[1:]
	})
	expect.AtMost(t, "allocations for a row, with those of the fakes", allocations/rows, 17)
}
