package tally

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
)

// batch has rows of one table.
type batch = []source.Row

// ids returns the rows of the table with integer ids that a text such as "1-3 7 10-20/2" names, in which 2 is a stride.
func ids(text string) batch { return rowsOf(numbered, text) }

// rowsOf is ids for any table. Row n was created and committed n seconds after noon.
func rowsOf(t *source.Table, text string) (rows batch) {
	for field := range strings.FieldsSeq(text) {
		var first, last, stride int
		_, _ = fmt.Sscanf(field, "%d-%d/%d", &first, &last, &stride) // the later parts are optional
		rows = append(rows, series(t, first, max(first, last), max(stride, 1))...)
	}
	return rows
}

// other returns a row that has another payload than that of ids.
func other(id int, at time.Duration) batch { return batch{newRow(numbered, id, at, "other")} }

func join(rows ...batch) batch { return slices.Concat(rows...) }

// with returns copies of rows in which a column has another value.
func with(column int, value string, rows batch) (changed batch) {
	for _, row := range rows {
		row.Values = slices.Clone(row.Values)
		row.Values[column].Data = []byte(value)
		changed = append(changed, row)
	}
	return changed
}

// committed returns copies of rows that were committed that long after noon.
func committed(at time.Duration, rows batch) (changed batch) {
	for _, row := range rows {
		row.Tx = &source.Tx{CommitAt: noon.Add(at)}
		changed = append(changed, row)
	}
	return changed
}

// merged returns a tally whose spans from first to last have lost their detail, as old ones do.
func merged(t Tally, first, last int) Tally {
	t = count(t, timed) // a copy
	t.tables[0].merge(first, last)
	return t
}

func restarted(t Tally) Tally {
	t.Restart("outbox")
	return t
}

// A listing has the rows of a table, and what a caller knows about them.
type listing struct {
	columns     ColumnsFunc // timed, if it is nil
	rows        batch
	standings   map[string]Standing // by id
	commitTimes bool
	cutoff      time.Time
	skipped     batch
	erased      batch
	erasure     Erasure // what is known about the other rows
}

// listedCensus is a Census of a listing.
type listedCensus struct {
	*Census
	rows   batch
	traits []Traits
}

func (l listing) census(t Tally) listedCensus {
	if l.columns == nil {
		l.columns = timed
	}
	c := listedCensus{Census: NewCensus(t, l.columns), rows: l.rows}
	c.SetPurgeCutoff(l.cutoff)
	var skipped source.IDSet
	for _, row := range l.skipped {
		skipped.Add(row.Values[0].Data)
	}
	c.AddSkipped("outbox", skipped)
	if l.erased != nil {
		var rows []*source.Row
		for i := range l.erased {
			rows = append(rows, &l.erased[i])
		}
		e := NewErasure(rows, l.columns, noon.Add(time.Hour))
		e.Sole, e.Others = l.erasure.Sole, l.erasure.Others
		c.AddErasure("outbox", e)
	}
	for i := range l.rows {
		c.traits = append(c.traits, c.Add(&l.rows[i], l.standings[string(l.rows[i].Values[0].Data)], l.commitTimes))
	}
	for _, row := range l.skipped {
		c.NameSkipped("outbox", row.Values[0].Data)
	}
	return c
}

// recovered returns the tally of a recovery that has found every row delivered.
func (c listedCensus) recovered() Tally {
	b := c.Rebuild()
	for i, row := range c.rows {
		b.Add("outbox", row.Values[0].Data, c.traits[i])
	}
	return b.Tally()
}

// describe sums up an answer for each row as in "1-3 read, 4 never-read". It omits the rows whose answer is "".
func (c listedCensus) describe(answer func(id []byte, traits Traits) string) string {
	var ids, answers, runs []string
	for i, row := range c.rows {
		ids, answers = append(ids, string(row.Values[0].Data)), append(answers, answer(row.Values[0].Data, c.traits[i]))
	}
	for next := 0; next < len(ids); {
		first, last := next, next
		for last+1 < len(ids) && answers[last+1] == answers[first] {
			last++
		}
		next = last + 1
		if answers[first] != "" {
			runs = append(runs, ids[first]+when(last > first, "-"+ids[last])+" "+answers[first])
		}
	}
	return strings.Join(runs, ", ")
}

func (c listedCensus) findings() string {
	return c.describe(func(id []byte, traits Traits) string { return findingNames[c.Find("outbox", id, traits)] })
}

var findingNames = map[Finding]string{
	Inconclusive: "inconclusive", Read: "read", NeverRead: "never-read", Settled: "settled", Earlier: "earlier",
	Surplus: "surplus", Reused: "reused", MaybeReused: "maybe-reused", Aged: "aged",
}

func when(condition bool, word string) string {
	if condition {
		return word
	}
	return ""
}

// censusCase compares a listing with a tally.
type censusCase struct {
	name    string
	tally   Tally
	listing listing
	want    string
}

func testCensus(t *testing.T, what string, answer func(listedCensus) string, cases []censusCase) {
	t.Helper()
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			if got := answer(tc.listing.census(tc.tally)); got != tc.want {
				t.Errorf("%s: got %q, want %q", what, got, tc.want)
			}
		})
	}
}

// read returns the tally of a connector that has read rows since its start.
func read(rows ...batch) Tally { return count(Tally{}, timed, rows...) }

// readLate returns a tally that began after the connector.
func readLate(rows ...batch) Tally { return count(Tally{Partial: true}, timed, rows...) }

func standing(s Standing, id string) map[string]Standing { return map[string]Standing{id: s} }
