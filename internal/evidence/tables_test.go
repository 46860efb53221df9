package evidence

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// listedWorld is a world whose table has rows.
type listedWorld struct {
	*world
	rows []database.Listed
}

func (w listedWorld) List(_ context.Context, _ database.Listing, take func([]database.Listed) error) error {
	for batch := range slices.Chunk(w.rows, 1000) {
		if err := take(batch); err != nil {
			return err
		}
	}
	return nil
}

func (w listedWorld) ListFirst(ctx context.Context, _ func(*source.Table) (string, string, error), limit int, take func([]database.Listed) error) error {
	w.rows = w.rows[:min(limit, len(w.rows))]
	return w.List(ctx, database.Listing{}, take)
}

// A start with new settings must not read a large backlog twice, only to find that its rows are too many to list.
func TestPublishedReadsTheLogOnlyIfTheRowsFit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		rows, events int
		fits         bool
	}{
		{rows: maxListedRows, events: maxListedRows, fits: true},
		{rows: maxListedRows + 1, events: 1, fits: true},
		{rows: maxListedRows + 1, events: maxListedRows + 1},
	} {
		db := listedWorld{world: &world{}}
		for id := range c.rows {
			db.rows = append(db.rows, database.Listed{Row: source.Row{Table: outbox, Tx: &source.Tx{}, Values: []source.Value{{Data: []byte(strconv.Itoa(id))}}}})
		}
		tables := Tables{
			DB:      db,
			Counted: func(*source.Table) tally.Columns { return tally.Columns{ID: "id"} },
			Columns: func(*source.Table) (id, created string, err error) { return "id", "", nil },
			Selects: func(r *source.Row) bool {
				id, _ := strconv.Atoi(string(r.Values[0].Data))
				return id < c.events
			},
		}
		_, err := tables.published(t.Context(), savedAt(0))
		name := fmt.Sprintf("%d events in %d rows", c.events, c.rows)
		expect.Equal(t, name+": listed", err == nil, c.fits)
		expect.Equal(t, name+": the log was read", slices.Contains(db.calls, "unread"), c.fits)
	}
}

// Only a row that nothing else explains makes a loss certain, because that makes the connector unready.
func TestUnaccountedIsCertainOnlyOfUnexplainedRows(t *testing.T) {
	t.Parallel()
	table := &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}}}
	rowsOf := func(ids string) (rows []source.Row) {
		for id := range strings.FieldsSeq(ids) {
			rows = append(rows, source.Row{Table: table, Tx: &source.Tx{CommitAt: time.Now()}, Values: []source.Value{{Data: []byte(id)}}})
		}
		return rows
	}
	columns := func(*source.Table) tally.Columns { return tally.Columns{ID: "id"} }
	var even []string // so many that spans are merged, and an odd id lies within one
	for id := 2; id <= 200; id += 2 {
		even = append(even, strconv.Itoa(id))
	}
	sparse := strings.Join(even, " ")
	for name, c := range map[string]struct {
		read, present string
		excluded      string
		kind          ledger.Kind
		partial       bool
		certain       bool
	}{
		"the same rows":                 {read: "1 2 3", present: "1 2 3"},
		"old rows were purged":          {read: "1 2 3", present: "2 3"},
		"the newest row was deleted":    {read: "1 2 3", present: "1 2"},
		"a row was deleted in a span":   {read: sparse, present: strings.Join(even[1:], " ")},
		"a later row":                   {read: "1 2 3", present: "1 2 3 4", certain: true},
		"a row within a span":           {read: sparse, present: sparse + " 3", certain: true},
		"a later row after a purge":     {read: "1 2 3", present: "3 4", certain: true},
		"a row was left out":            {read: "2 3", present: "1 2 3", excluded: "1", kind: ledger.LeftOut},
		"an operator's gap":             {read: "1 3", present: "1 2 3", excluded: "2", kind: ledger.Gap},
		"an operator's gap in a span":   {read: sparse, present: sparse + " 3", excluded: "3", kind: ledger.Gap},
		"a row besides such a gap":      {read: "1 3", present: "1 2 3 4", excluded: "2", kind: ledger.Gap, certain: true},
		"a row older than the ledger":   {read: "2 3", present: "1 2 3", excluded: "1", kind: ledger.Unverified},
		"a row older than the tally":    {read: "2 3", present: "1 2 3", partial: true},
		"ids that were read are reused": {read: "1 2 3 1", present: "1 2 3"},
	} {
		var l ledger.Ledger
		l.Start(database.TableStart{Table: "outbox"})
		if c.excluded != "" {
			var set source.RowSet
			set.Add([]byte(c.excluded), time.Time{})
			l.Exclude("outbox", c.kind, "", set)
		}
		l.Start(database.TableStart{Table: "outbox", Unknown: true, Supplement: true})
		counter := tally.NewCounter(tally.Tally{Partial: c.partial}, columns)
		counter.Add(rowsOf(c.read))
		at, read := savedAt(0), counter.Copy()
		at.Ledger = l.EncodeFor(nil)
		at.Tally = read.Encode(at.Ledger)
		db := listedWorld{world: &world{}}
		for _, row := range rowsOf(c.present) {
			db.rows = append(db.rows, database.Listed{Row: row})
		}
		tables := Tables{
			DB: db, Counted: columns, Selects: func(*source.Row) bool { return true },
			Columns: func(*source.Table) (id, created string, err error) { return "id", "", nil },
		}
		unaccounted, err := tables.unaccounted(t.Context(), at)
		if err != nil {
			t.Fatal(err)
		}
		l.SealGaps(unaccounted)
		if got := l.Unpublished().Any(); got != c.certain {
			t.Errorf("%s: unpublished = %v, want %v: %s", name, got, c.certain, l.EncodeFor(nil))
		}
	}
}
