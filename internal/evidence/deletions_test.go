package evidence

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// week is a table of which 2,000 rows were read, one every five minutes. Rows are named by their numbers, from 1.
type week struct {
	ids     func(n int) string
	kind    source.Kind
	cleanup string // "purge" or "job" has deleted the first 300 rows
	skipped []int
	deleted []int
}

const weekRows = 2000

func numbers(first, last, step int) (all []int) {
	for n := first; n <= last; n += step {
		all = append(all, n)
	}
	return all
}

// examine returns what a recovery concludes. Kafka has a record of every row that was not skipped.
func (w week) examine(t *testing.T) (signs []Deletion, erased int64, audit *Audit) {
	t.Helper()
	table := &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: w.kind}, {Name: "created_at", Kind: source.Time}}}
	counted := func(*source.Table) Columns { return Columns{ID: "id", Created: "created_at"} }
	now := time.Now().UTC()
	at := func(n int) time.Time { return now.Add(-time.Duration(weekRows-n) * 5 * time.Minute) }
	row := func(n int) source.Row {
		values := []source.Value{{Data: []byte(w.ids(n))}, {Data: []byte(at(n).Format(time.DateTime))}}
		return source.Row{Table: table, Tx: &source.Tx{CommitAt: at(n)}, Values: values}
	}

	var state State
	state.Apply(Started{Table: "outbox"})
	counter := tally.NewCounter(state.tally, counted)
	for n := 1; n <= weekRows; n++ {
		counter.Add([]source.Row{row(n)})
	}
	state.tally = counter.Tally
	for _, n := range w.skipped {
		state.Apply(Skipped{Table: "outbox", ID: []byte(w.ids(n))})
	}

	var cleanup Cleanup
	first := 1
	if w.cleanup != "" {
		first = 301
	}
	if w.cleanup == "purge" {
		cleanup = Cleanup{PurgeAfter: new(now.Sub(at(first))), Purged: checkpoint.PurgeNote{At: now, Cutoff: at(first)}}
	}
	audit = NewAudit(newProof(checkpoint.Checkpoint{}, &state, counted), cleanup)
	audit.AddTable(table)
	orphans := Orphans{OldestKept: at(first)}
	for n := 1; n <= weekRows; n++ {
		switch {
		case n >= first && !slices.Contains(w.deleted, n):
			audit.AddRow(&Row{Table: "outbox", ID: []byte(w.ids(n)), Created: at(n)}, new(row(n)))
		case !slices.Contains(w.skipped, n):
			orphans.Newest = at(n).Truncate(time.Millisecond)
			if n > (first+weekRows)/2 {
				orphans.AmongKept++
			}
		}
	}
	for _, n := range slices.Concat(w.skipped, w.deleted) { // a released event has a letter too
		audit.NameSkipped("outbox", []byte(w.ids(n)))
	}

	app := Application{
		SavedAt:    now,
		Entries:    1,
		EntryOf:    func(table string) string { return table },
		IDsInOrder: func(string) bool { return true },
	}
	signs, _ = audit.Deletions(app, orphans)
	return signs, audit.Erased(orphans), audit
}

func TestOnlyAHabitOfDeletingIsASign(t *testing.T) {
	t.Parallel()
	tables := map[string]week{
		"serial":     {kind: source.Number, ids: func(n int) string { return fmt.Sprint(n) }},
		"with holes": {kind: source.Number, ids: func(n int) string { return fmt.Sprint(n + n/7) }},
		"text":       {kind: source.Text, ids: func(n int) string { return fmt.Sprint("event-", n) }},
	}
	newest, spread := numbers(1961, 2000, 1), numbers(1700, 1799, 10)
	for name, c := range map[string]struct {
		skipped, deleted []int
		sign             bool
		erased           int64
	}{
		"a skipped row":                {skipped: []int{1950}, deleted: []int{1950}},
		"the newest row was skipped":   {skipped: []int{2000}, deleted: []int{2000}},
		"many skipped rows":            {skipped: newest, deleted: newest},
		"ten erased rows":              {deleted: spread, erased: 10},
		"eleven erased rows":           {deleted: append(spread, 1650), sign: true},
		"one of the newest rows":       {deleted: []int{1901}, sign: true},
		"a new habit":                  {deleted: []int{1999, 2000}, sign: true},
		"a rare type of event":         {deleted: numbers(10, 1850, 20), sign: true},
		"a row before a skipped one":   {skipped: []int{2000}, deleted: []int{1999, 2000}, sign: true},
		"a skipped row that is kept":   {skipped: []int{1999}, deleted: []int{2000}, sign: true},
		"a habit beside skipped rows":  {skipped: spread, deleted: append(spread, 2000), sign: true},
		"a habit before a skipped row": {skipped: []int{2000}, deleted: numbers(1700, 1799, 5), sign: true},
	} {
		for ids, w := range tables {
			for _, w.cleanup = range []string{"", "purge", "job"} {
				w.skipped, w.deleted = c.skipped, c.deleted
				what := fmt.Sprintf("%s, ids %s, clean-up %q", name, ids, w.cleanup)
				signs, erased, _ := w.examine(t)
				expect.Equal(t, what+": a sign", len(signs) > 0, c.sign)
				if !c.sign {
					expect.Equal(t, what+": erased rows", erased, c.erased)
				}
			}
		}
	}
}

// The newest row is the witness. Without it, the table normally looks as if it had been emptied and filled again.
func TestDeletedSkippedRowDoesNotPutOtherIDsInDoubt(t *testing.T) {
	t.Parallel()
	w := week{kind: source.Number, ids: func(n int) string { return fmt.Sprint(n) }, skipped: []int{2000}, deleted: []int{2000}}
	_, _, audit := w.examine(t)
	expect.Equal(t, "doubt without the skipped row", audit.census.IDsMayBeReused("outbox"), false)

	w.deleted = numbers(21, 2000, 1)
	_, _, audit = w.examine(t)
	expect.Equal(t, "doubt with only the first ids", audit.census.IDsMayBeReused("outbox"), true)
}
