package evidence

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// suspiciousWorld is a listedWorld whose log has a statement-logged change.
type suspiciousWorld struct{ listedWorld }

func (suspiciousWorld) TakeStarts() []database.TableStart {
	return []database.TableStart{{Table: "outbox", Unknown: true, Supplement: true}}
}

func TestBaselineClearsOnlyRowsThatPrecedeIt(t *testing.T) {
	t.Parallel()
	table := &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}}}
	rowsOf := func(ids []int) (rows []source.Row) {
		for _, id := range ids {
			commit := time.Now().Add(time.Duration(id-1000) * time.Minute)
			rows = append(rows, source.Row{Table: table, Tx: &source.Tx{CommitAt: commit}, Values: []source.Value{{Data: []byte(strconv.Itoa(id)), State: source.Present}}})
		}
		return rows
	}
	holding := func(ids, inLog []int) listedWorld {
		db := listedWorld{world: &world{extra: rowsOf(inLog)}}
		for _, row := range rowsOf(ids) {
			db.rows = append(db.rows, database.Listed{Row: row})
		}
		return db
	}
	var even []int // so many that spans are merged
	for id := 2; id <= 400; id += 2 {
		even = append(even, id)
	}
	for name, c := range map[string]struct {
		upgraded, pending []int // in the table when the tally began, and those of them in the log
		suspected         bool  // already then
		read, present     []int // since then, and now
		cleared, kept     []int
	}{
		"nothing was read":        {upgraded: []int{1, 2}, present: []int{1, 2}, cleared: []int{1, 2}},
		"later rows were read":    {upgraded: []int{1, 2}, read: []int{3}, present: []int{1, 2, 3}, cleared: []int{1, 2, 3}},
		"a row was pending":       {upgraded: []int{1, 2, 3}, pending: []int{2}, read: []int{2}, present: []int{1, 2, 3}, cleared: []int{1, 2, 3}},
		"a late commit in a span": {upgraded: even, read: []int{3}, present: slices.Concat(even, []int{3}), cleared: even},
		"old rows were purged":    {upgraded: even, read: []int{401}, present: slices.Concat(even[1:], []int{401}), cleared: even[1:]},

		"a bypass before any row was read": {upgraded: []int{1, 2}, read: []int{4}, present: []int{1, 2, 3, 4}, cleared: []int{1, 2, 4}, kept: []int{3}},
		"a bypass with an old id":          {upgraded: []int{1, 3}, present: []int{1, 2, 3}, cleared: []int{1, 3}, kept: []int{2}},
		"a bypass within a span":           {upgraded: even, present: slices.Concat(even, []int{3}), cleared: []int{400}, kept: []int{3}},
		"a bypass before the count":        {upgraded: []int{1, 2}, suspected: true, present: []int{1, 2}, kept: []int{1, 2}},
		"a pending row was passed over":    {upgraded: []int{1, 2}, pending: []int{2}, present: []int{1, 2}, cleared: []int{1}, kept: []int{2}},
		"ids were used again":              {upgraded: []int{1, 2, 3}, read: []int{1}, present: []int{1, 2, 3}, kept: []int{2, 3}},
		"the table was emptied":            {upgraded: []int{1, 2, 3}, present: []int{1}, kept: []int{1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tables := Tables{
				DB: holding(c.upgraded, c.pending), Selects: func(*source.Row) bool { return true },
				Counted: func(*source.Table) tally.Columns { return tally.Columns{ID: "id"} },
				Columns: func(*source.Table) (id, created string, err error) { return "id", "", nil },
			}
			if c.suspected {
				tables.DB = suspiciousWorld{listedWorld: holding(c.upgraded, c.pending)}
			}
			at := savedAt(0)
			baseline, err := tables.baseline(t.Context(), at)
			if err != nil {
				t.Fatal(err)
			}
			counter := tally.NewCounter(tally.Tally{Partial: true, Baseline: baseline}, tables.Counted)
			counter.Add(rowsOf(c.read))
			at.Tally = counter.Encode(at.Ledger)

			tables.DB = holding(c.present, nil)
			unaccounted, err := tables.unaccounted(t.Context(), at)
			if err != nil {
				t.Fatal(err)
			}
			gap := unaccounted["outbox"]
			for _, id := range slices.Concat(c.cleared, c.kept) {
				inGap := gap.Rows.Contains([]byte(strconv.Itoa(id)), time.Time{}) != source.NotMember
				if inGap != slices.Contains(c.kept, id) {
					t.Errorf("row %d is in the gap: %t", id, inGap)
				}
			}
			if gap.Certain && len(c.kept) == 0 {
				t.Error("a loss is reported")
			}
		})
	}
}
