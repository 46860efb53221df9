package evidence

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// candidateTable lists its rows on one page.
type candidateTable struct {
	sourcetest.PlainTable
	table  *source.Table
	rows   []database.Candidate
	counts int
}

func (c *candidateTable) Table() *source.Table { return c.table }

func (c *candidateTable) Candidates(context.Context, database.CandidateQuery) (database.CandidatePage, error) {
	c.counts++
	return database.CandidatePage{Rows: c.rows, Done: true}, nil
}

func (c *candidateTable) rowOf(row database.Candidate) source.Row {
	return source.Row{Table: c.table, Tx: &source.Tx{CommitAt: row.Created}, Values: []source.Value{
		{Data: row.ID, State: source.Present}, {Data: []byte(row.Created.Format(time.DateTime)), State: source.Present},
	}}
}

// The connector has read the even ids up to 200, a minute apart. One further row has bypassed the log.
func TestPurgeAndVerifyAgreeOnABypassedRow(t *testing.T) {
	t.Parallel()
	began := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)
	at := func(id int) time.Time { return began.Add(time.Duration(id) * 30 * time.Second) }
	counted := func(*source.Table) Columns { return Columns{ID: "id", Created: "created"} }
	for name, c := range map[string]struct {
		kind     source.Kind
		bypassed database.Candidate
	}{
		"a text id with a later time":        {source.Text, database.Candidate{ID: []byte("x"), Created: at(201)}},
		"a text id among the delivered rows": {source.Text, database.Candidate{ID: []byte("x"), Created: at(3)}},
		"an id in a hole of a merged span":   {source.Number, database.Candidate{ID: []byte("3"), Created: at(3)}},
		"a reused id with a new time":        {source.Number, database.Candidate{ID: []byte("200"), Created: at(201)}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := &candidateTable{table: &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: c.kind}, {Name: "created", Kind: source.Time}}}}
			counter := tally.NewCounter(tally.Tally{}, counted)
			for id := 2; id <= 200; id += 2 {
				row := database.Candidate{ID: []byte(strconv.Itoa(id)), Created: at(id)}
				counter.Add([]source.Row{db.rowOf(row)})
				if string(row.ID) != string(c.bypassed.ID) {
					db.rows = append(db.rows, row)
				}
			}
			db.rows = append(db.rows, c.bypassed)
			saved := savedAt(0)
			saved.Tally = counter.Encode(saved.Ledger)
			cfg := (&world{loads: []checkpoint.Checkpoint{saved}}).config()
			cfg.Counted = counted
			p, err := New(cfg).Prove(t.Context(), Candidates{Table: db, Rows: db.rows})
			if err != nil {
				t.Fatal(err)
			}

			if v := p.VerdictFor(db.table, &c.bypassed); v.Status == Delivered {
				t.Error("purge takes the row for delivered")
			}
			if v := p.VerdictFor(db.table, &db.rows[90]); v.Status != Delivered {
				t.Errorf("purge keeps a delivered row: %+v", v)
			}
			audit := NewAudit(p, Cleanup{})
			var last Row
			for _, row := range db.rows {
				last = Row{Table: "outbox", ID: row.ID, Created: row.Created}
				audit.AddRow(&last, new(db.rowOf(row)))
			}
			if v := audit.VerdictFor(p, last, MayBeGone); v.Status == Delivered {
				t.Error("verify takes the row for delivered")
			}
		})
	}
}

// The connector has read the even ids up to 2000, so that the tally's early spans have holes.
func TestCountIsRepeatedOnlyForARowThatItLacks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // in which no count is slow
		db := &candidateTable{table: &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}, {Name: "created", Kind: source.Time}}}}
		counted := func(*source.Table) Columns { return Columns{ID: "id", Created: "created"} }
		counter := tally.NewCounter(tally.Tally{}, counted)
		for id := 2; id <= 2000; id += 2 {
			row := database.Candidate{ID: []byte(strconv.Itoa(id)), Created: time.Now().Add(time.Duration(id) * time.Second)}
			counter.Add([]source.Row{db.rowOf(row)})
			db.rows = append(db.rows, row)
		}
		saved := savedAt(0)
		saved.Tally = counter.Encode(saved.Ledger)
		cfg := (&world{loads: []checkpoint.Checkpoint{saved}}).config()
		cfg.Counted = counted
		prover := New(cfg)
		isDelivered := func(row database.Candidate) bool {
			p, err := prover.Prove(t.Context(), Candidates{Table: db, Rows: []database.Candidate{row}})
			require.NoError(t, "prove", err)
			return p.VerdictFor(db.table, &row).Status == Delivered
		}

		for _, row := range db.rows[:10] {
			expect.Equal(t, "a row that was read is delivered", isDelivered(row), true)
		}
		expect.Equal(t, "counts", db.counts, 1)

		bypassed := database.Candidate{ID: []byte("21"), Created: db.rows[9].Created}
		db.rows = append(db.rows, bypassed)
		expect.Equal(t, "a row that has bypassed the log since is delivered", isDelivered(bypassed), false)
		expect.Equal(t, "its neighbor is delivered", isDelivered(db.rows[10]), false)
	})
}

// indexedTable has an index on the tally's key. Its rows are in that order.
type indexedTable struct {
	candidateTable
	counter *tally.Counter
	saved   checkpoint.Checkpoint
	sent    int    // rows of ranges
	onRead  func() // may be nil
}

func byIDAndCreated(*source.Table) Columns { return Columns{ID: "id", Created: "created"} }

// rowNumber returns row n of an indexedTable. Six consecutive numbers have the same creation time.
func rowNumber(n int) database.Candidate {
	return database.Candidate{ID: []byte(strconv.Itoa(n)), Created: time.Date(1999, 1, 2, 12, 0, 10*(n/6), 0, time.UTC)}
}

// newIndexedTable returns a table with the even numbers below 2*rows. The connector has read them all.
func newIndexedTable(id source.Kind, rows int) *indexedTable {
	db := &indexedTable{counter: tally.NewCounter(tally.Tally{}, byIDAndCreated)}
	db.table = &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: id}, {Name: "created", Kind: source.Time}}}
	for i := range rows {
		db.rows = append(db.rows, rowNumber(2*i))
	}
	db.stream(db.rows...)
	return db
}

func (db *indexedTable) stream(rows ...database.Candidate) {
	for _, row := range rows {
		db.counter.Add([]source.Row{db.rowOf(row)})
	}
	db.saved = savedAt(0)
	db.saved.Tally = db.counter.Encode(db.saved.Ledger)
}

func (db *indexedTable) ReadRange(_ context.Context, r database.ColumnRange, limit int) (rows []database.Candidate, ok bool, _ error) {
	if db.onRead != nil {
		db.onRead()
	}
	compare := func(row database.Candidate, value string) int {
		if r.Column == "id" {
			return cmp.Or(cmp.Compare(len(row.ID), len(value)), cmp.Compare(string(row.ID), value))
		}
		return cmp.Compare(row.Created.Format(time.DateTime), value)
	}
	first, _ := slices.BinarySearchFunc(db.rows, r.First, compare)
	for _, row := range db.rows[first:] {
		if len(rows) == limit || compare(row, r.Last) > 0 {
			break
		}
		rows = append(rows, row)
	}
	db.sent += len(rows)
	return rows, true, nil
}

// delivered returns a function that proves some rows with the same Prover each time, and counts the delivered ones.
func (db *indexedTable) delivered(t *testing.T) func(rows ...database.Candidate) int {
	cfg := (&world{}).config()
	cfg.Counted, cfg.Store = byIDAndCreated, nil
	cfg.Next = func(context.Context, checkpoint.Checkpoint) (checkpoint.Checkpoint, error) { return db.saved, nil }
	prover := New(cfg)
	return func(rows ...database.Candidate) (n int) {
		p, err := prover.Prove(t.Context(), Candidates{Table: db, Rows: rows})
		require.NoError(t, "prove", err)
		for i := range rows {
			if p.VerdictFor(db.table, &rows[i]).Status == Delivered {
				n++
			}
		}
		return n
	}
}

// forEachKey runs a test with each kind of key, on a clock by which no count is slow.
func forEachKey(t *testing.T, name string, rows int, test func(*testing.T, *indexedTable)) {
	for key, kind := range map[string]source.Kind{"ids": source.Number, "times": source.Text} {
		t.Run(name+" with "+key, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newIndexedTable(kind, rows)) })
		})
	}
}

func TestCountCoversOnlyTheSpansOfTheCandidates(t *testing.T) {
	t.Parallel()
	const rows, perPass = 120_000, 3000
	forEachKey(t, "purging", rows, func(t *testing.T, db *indexedTable) {
		delivered := db.delivered(t)
		expect.Equal(t, "delivered rows of the first pass", delivered(db.rows[:perPass]...), perPass)
		expect.AtMost(t, "rows counted for the first pass", db.sent, rows/2)
		for len(db.rows) > 0 {
			require.Equal(t, "delivered rows", delivered(db.rows[:perPass]...), perPass)
			db.rows = db.rows[perPass:]
		}
		expect.AtMost(t, "rows counted for all passes", db.sent, rows*5/4)
		expect.Equal(t, "counts of the table", db.counts, 0)
	})
}

func TestCountOfSpansKeepsABypassedRow(t *testing.T) {
	t.Parallel()
	const rows = 2000
	bypassed := rowNumber(21)
	plant := func(db *indexedTable) { db.rows = slices.Insert(db.rows, 11, bypassed) }

	forEachKey(t, "beside a deleted row", rows, func(t *testing.T, db *indexedTable) {
		db.rows[10] = bypassed
		expect.Equal(t, "delivered rows", db.delivered(t)(bypassed, db.rows[9]), 0)
	})
	forEachKey(t, "after its span was counted", rows, func(t *testing.T, db *indexedTable) {
		delivered := db.delivered(t)
		expect.Equal(t, "delivered rows before", delivered(db.rows[0]), 1)
		plant(db)
		expect.Equal(t, "delivered rows", delivered(bypassed), 0)
	})
	forEachKey(t, "after a slow count of other spans", rows, func(t *testing.T, db *indexedTable) {
		plant(db)
		db.onRead = func() { time.Sleep(time.Second) }
		delivered := db.delivered(t)
		expect.Equal(t, "delivered rows of a later span", delivered(db.rows[rows-100]), 1)
		expect.Equal(t, "counts of the table for those", db.counts, 0)
		expect.Equal(t, "delivered rows", delivered(bypassed), 0)
	})
	forEachKey(t, "that the range omits", rows, func(t *testing.T, db *indexedTable) {
		db.rows = append(db.rows, bypassed)
		expect.Equal(t, "delivered rows", db.delivered(t)(bypassed), 0)
	})
	forEachKey(t, "in no span", rows, func(t *testing.T, db *indexedTable) {
		db.rows = append(db.rows, rowNumber(3*rows))
		expect.Equal(t, "delivered rows", db.delivered(t)(db.rows[0], db.rows[rows]), 1)
	})
}

func TestCommitDuringACountOfSpansCausesNoCountOfTheTable(t *testing.T) {
	t.Parallel()
	forEachKey(t, "a late commit", 2000, func(t *testing.T, db *indexedTable) {
		db.onRead = func() {
			db.rows = slices.Insert(db.rows, 11, rowNumber(21))
			db.stream(rowNumber(21))
		}
		expect.Equal(t, "delivered rows", db.delivered(t)(db.rows[10]), 1)
		expect.Equal(t, "counts of the table", db.counts, 0)
	})
}

// The newest span of a busy table often gains a row during a count. Each pass of purging would then count again.
func TestCountServesForTheSpansBeforeASurplus(t *testing.T) {
	t.Parallel()
	const rows = 2000
	forEachKey(t, "a row of a later span", rows, func(t *testing.T, db *indexedTable) {
		unread := rowNumber(rows + 1)
		db.rows = slices.Insert(db.rows, rows/2+1, unread)
		delivered := db.delivered(t)
		expect.Equal(t, "delivered rows of the first pass", delivered(db.rows[0]), 1)
		db.sent = 0
		expect.Equal(t, "delivered rows of the second pass", delivered(db.rows[1]), 1)
		expect.Equal(t, "rows counted for the second pass", db.sent, 0)
		expect.Equal(t, "delivered rows of the surplus", delivered(unread), 0)
	})
}

func TestTableIsCountedIfAWholePageHasOneKey(t *testing.T) {
	t.Parallel()
	db := newIndexedTable(source.Text, 0)
	for n := range countPageSize + 1 {
		db.rows = append(db.rows, database.Candidate{ID: []byte(strconv.Itoa(n)), Created: rowNumber(0).Created})
	}
	db.stream(db.rows[:countPageSize]...)
	expect.Equal(t, "delivered rows", db.delivered(t)(db.rows[0]), 0)
	expect.Equal(t, "counts of the table", db.counts, 1)
}

func TestCommandWaitsForTheCheckpointIfTheServerHasNoRoomForAScan(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{end: 2, loads: append(slices.Repeat([]checkpoint.Checkpoint{savedAt(1)}, 100), savedAt(2))}
		cfg := w.config()
		cfg.Log = withoutFreeSlot{w}
		cfg.Wait, cfg.LongWait = time.Second, time.Minute
		requireStatus(t, prove(t, New(cfg)), "outbox", delivered, delivered)
	})
}

type withoutFreeSlot struct{ *world }

func (withoutFreeSlot) ScanLog(context.Context, source.Position, string, func([]source.Row) error) error {
	return fault.Config(fault.CodeServerSetting, "", nil, "no replication slot is free")
}
