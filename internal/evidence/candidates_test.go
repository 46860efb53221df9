package evidence

import (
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
)

// candidateTable lists its rows on one page.
type candidateTable struct {
	source.MaintainedTable
	table  *source.Table
	rows   []source.Candidate
	counts int
}

func (c *candidateTable) Table() *source.Table { return c.table }

func (c *candidateTable) Candidates(context.Context, source.CandidateQuery) (source.CandidatePage, error) {
	c.counts++
	return source.CandidatePage{Rows: c.rows, Done: true}, nil
}

func (c *candidateTable) rowOf(row source.Candidate) source.Row {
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
		bypassed source.Candidate
	}{
		"a text id with a later time":        {source.Text, source.Candidate{ID: []byte("x"), Created: at(201)}},
		"a text id among the delivered rows": {source.Text, source.Candidate{ID: []byte("x"), Created: at(3)}},
		"an id in a hole of a merged span":   {source.Number, source.Candidate{ID: []byte("3"), Created: at(3)}},
		"a reused id with a new time":        {source.Number, source.Candidate{ID: []byte("200"), Created: at(201)}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := &candidateTable{table: &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: c.kind}, {Name: "created", Kind: source.Time}}}}
			counter := tally.NewCounter(tally.Tally{}, counted)
			for id := 2; id <= 200; id += 2 {
				row := source.Candidate{ID: []byte(strconv.Itoa(id)), Created: at(id)}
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
			row := source.Candidate{ID: []byte(strconv.Itoa(id)), Created: time.Now().Add(time.Duration(id) * time.Second)}
			counter.Add([]source.Row{db.rowOf(row)})
			db.rows = append(db.rows, row)
		}
		saved := savedAt(0)
		saved.Tally = counter.Encode(saved.Ledger)
		cfg := (&world{loads: []checkpoint.Checkpoint{saved}}).config()
		cfg.Counted = counted
		prover := New(cfg)
		isDelivered := func(row source.Candidate) bool {
			p, err := prover.Prove(t.Context(), Candidates{Table: db, Rows: []source.Candidate{row}})
			require.NoError(t, "prove", err)
			return p.VerdictFor(db.table, &row).Status == Delivered
		}

		for _, row := range db.rows[:10] {
			expect.Equal(t, "a row that was read is delivered", isDelivered(row), true)
		}
		expect.Equal(t, "counts", db.counts, 1)

		bypassed := source.Candidate{ID: []byte("21"), Created: db.rows[9].Created}
		db.rows = append(db.rows, bypassed)
		expect.Equal(t, "a row that has bypassed the log since is delivered", isDelivered(bypassed), false)
		expect.Equal(t, "its neighbor is delivered", isDelivered(db.rows[10]), false)
	})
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

func (withoutFreeSlot) Unread(context.Context, source.Position, string, func([]source.Row) error) error {
	return fault.Config(fault.CodeServerSetting, "", nil, "no replication slot is free")
}
