package evidence

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/summary"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

var serialTable = &source.Table{Name: "outbox", Columns: []source.Column{
	{Name: "id", Kind: source.Number}, {Name: "created_at", Kind: source.Time}, {Name: "payload"},
}}

// history is a connector and its table at the moment when a recovery begins.
type history struct {
	*rand.Rand
	counted ColumnsFunc
	dated   bool
	saved   checkpoint.Checkpoint
	cleanup Cleanup
	parked  []int64
	table   map[int64]source.Listed
	logged  []source.Listed // the rows in what is left of the log
}

func (h *history) sometimes() bool { return h.IntN(5) == 0 }

func (h *history) insert(id int64, at time.Time) source.Listed {
	row := source.Listed{Row: source.Row{Table: serialTable, Tx: &source.Tx{CommitAt: at}}}
	for _, text := range []string{strconv.FormatInt(id, 10), at.Format(time.DateTime), strconv.Itoa(h.Int())} {
		row.Values = append(row.Values, source.Value{Data: []byte(text), State: source.Present})
	}
	if h.dated {
		row.Made = at
	}
	h.table[id] = row
	return row
}

// newHistory leaves some rows out, reads others, and then changes the table in random ways.
func newHistory(seed uint64) *history {
	h := &history{Rand: rand.New(rand.NewPCG(seed, 0)), table: map[int64]source.Listed{}}
	h.dated = !h.sometimes()
	columns := Columns{ID: "id", Content: []string{"payload"}}
	if h.dated {
		columns.Created = "created_at"
	}
	h.counted = func(*source.Table) Columns { return columns }

	// Rows are up to an hour apart, and the last are written in early March, so that ages span the end of a month.
	now := time.Now().UTC()
	step := []time.Duration{0, time.Second, time.Hour}[h.IntN(3)]
	lastID := int64(h.IntN(250))
	holeRate := []int{0, 0, 2, 30}[h.IntN(4)]
	skew := h.IntN(2) * 3
	var holes []int64
	var rows []source.Listed
	for id := int64(1); id <= lastID; id++ {
		if h.IntN(100) < holeRate {
			holes = append(holes, id)
			continue
		}
		rows = append(rows, h.insert(id, now.Add(-time.Minute-time.Duration(int(lastID-id)+h.IntN(skew+1))*step)))
	}

	var state State
	read := h.start(&state, rows)
	counter := tally.NewCounter(state.tally, h.counted)
	for _, row := range read {
		counter.Add([]source.Row{row.Row})
	}
	state.tally = counter.Tally
	anyID := func() int64 { return 1 + h.Int64N(lastID+1) }
	if h.sometimes() {
		state.Apply(Skipped{Table: "outbox", ID: fmt.Append(nil, anyID())})
	}
	if h.sometimes() {
		h.parked = []int64{anyID(), anyID()}
	}
	if h.IntN(10) == 0 {
		accepted := Exclusion{Kind: "gap", Accepted: true}
		accepted.Rows.Add(fmt.Append(nil, anyID()), now.Add(-time.Duration(h.IntN(100))*step))
		if h.dated && h.IntN(2) == 0 {
			accepted.Rows = source.RowSet{Partial: true, MaxCreated: accepted.Rows.MaxCreated}
		}
		record := state.ledger.EnsureTable("outbox")
		record.Exclusions = append(record.Exclusions, accepted)
	}
	state.SaveTo(&h.saved, nil)

	if h.IntN(2) == 0 {
		age := time.Duration(h.IntN(300)) * step
		h.cleanup = Cleanup{PurgeAfter: &age, Purged: capability.PurgeNote{At: now, Cutoff: now.Add(-age)}}
		maps.DeleteFunc(h.table, func(_ int64, row source.Listed) bool { return now.Sub(row.Tx.CommitAt) > age+time.Minute })
	}
	h.disturb(anyID, holes)
	for id := range h.Int64N(4) {
		h.insert(lastID+1+id, now)
	}
	return h
}

// start may leave out the first rows, as OUTBOXD_START=now does. It returns the others.
func (h *history) start(state *State, rows []source.Listed) (read []source.Listed) {
	count := h.IntN(2) * h.IntN(len(rows)+1)
	listed := count
	if h.sometimes() {
		listed = h.IntN(count + 1)
	}
	var leftOut, all source.RowSet
	for i, row := range rows[:count] {
		if i+1 < count && h.IntN(100) == 0 { // it commits after the start
			read = append(read, row)
			continue
		}
		all.Add(row.Values[0].Data, row.Made)
		if i < listed {
			leftOut.Add(row.Values[0].Data, row.Made)
		}
	}
	if listed < count {
		leftOut = source.RowSet{IDs: leftOut.IDs, Partial: true, MaxID: all.MaxID, MaxCreated: all.MaxCreated, Count: all.IDs.Len()}
	}
	state.Apply(Started{Table: "outbox", LeftOut: leftOut})
	if count > 0 {
		described := state.tally.LeftOut["outbox"]
		described.Witness = tally.WitnessOf(&rows[count-1].Row, h.counted)
		state.tally.LeftOut = tally.SetLeftOut(state.tally.LeftOut, "outbox", described)
	}
	return append(read, rows[count:]...)
}

// disturb does what a recovery has to notice.
func (h *history) disturb(anyID func() int64, holes []int64) {
	anyTime := func() time.Time { return time.Now().UTC().Add(-time.Duration(h.IntN(2)) * 1000 * time.Hour) }
	if len(holes) > 0 && h.sometimes() { // a row commits late, or bypasses the log
		if row := h.insert(holes[h.IntN(len(holes))], anyTime()); h.sometimes() {
			h.logged = append(h.logged, row)
		}
	}
	switch h.IntN(12) {
	case 0:
		h.insert(anyID(), anyTime()) // an id is used again
	case 1:
		delete(h.table, anyID())
	case 2:
		from := anyID()
		maps.DeleteFunc(h.table, func(id int64, _ source.Listed) bool { return id >= from })
	case 3: // the table is truncated and filled again
		clear(h.table)
		at := anyTime()
		for id := range anyID() {
			h.insert(id+1, at)
		}
	}
}

func (h *history) summarize(q summary.Query) (rows summary.Rows, _ bool) {
	for _, id := range slices.Sorted(maps.Keys(h.table)) {
		if id < q.First || id > q.Last {
			continue
		}
		created := h.table[id].Made
		rows.IDs.AddRange(id, id)
		if !q.OldUntil.IsZero() && !created.After(q.OldUntil) {
			rows.Old.AddRange(id, id)
		}
		rows.Oldest = earliest(rows.Oldest, created)
		if created.After(rows.Newest) {
			rows.Newest = created
		}
	}
	return rows, true
}

// conclude returns everything that a recovery in the narrowest scope takes from the evidence, and how many rows it has
// not listed. Kafka has no records.
func (h *history) conclude(t *testing.T, useSummaries bool) (conclusions string, summarized int64) {
	t.Helper()
	state, err := Load(h.saved)
	if err != nil {
		t.Fatal(err)
	}
	proof := newProof(h.saved, state, h.counted)
	proof.assumedSide = PositionLost
	for _, id := range h.parked {
		proof.parked.add("outbox", fmt.Append(nil, id))
	}
	audit := NewAudit(proof, h.cleanup)
	audit.AddTable(serialTable)
	r := NewRecovery(audit, RecoveryRules{})
	r.recentRows = 10

	var skimmed summary.IDs
	var rest summary.Rest
	if useSummaries {
		skimmed, rest = r.SkimSummaries(serialTable, h.summarize)
	}
	var compared []Row
	for _, id := range slices.Sorted(maps.Keys(h.table)) {
		if id < rest.From && !slices.Contains(rest.Also, id) {
			if !skimmed.Contains(id) {
				t.Errorf("row %d is neither skimmed nor listed", id)
			}
			continue
		}
		listed := h.table[id]
		row := Row{Table: "outbox", ID: listed.Values[0].Data, Created: listed.Made, Rank: id}
		if !r.Skim(row, &listed.Row) {
			audit.AddRow(&row, &listed.Row)
			compared = append(compared, row)
		}
	}
	for _, listed := range h.logged {
		row := Row{Table: "outbox", ID: listed.Values[0].Data, Created: listed.Made}
		audit.AddLogRow(&row, &listed.Row)
		r.NoteLogRow(row)
	}

	app := Application{
		SavedAt:    time.Now(),
		Entries:    1,
		EntryOf:    func(table string) string { return table },
		IDsInOrder: func(string) bool { return true },
	}
	if _, orphansMatter := audit.OrphansMatterSince(app); orphansMatter || !r.SkimHolds() {
		return "a wider scope is needed", skimmed.Len()
	}
	var out strings.Builder
	for _, row := range compared {
		found := r.Examine(row, MayBeGone)
		fate := map[Status]Fate{Missing: Published, Unknown: ExcludedAsUnverified}
		if f, changes := fate[found.Status]; changes {
			r.Settle(row, found, f)
		} else {
			r.Settle(row, found, Unchanged)
		}
		fmt.Fprintf(&out, "row %s: %+v\n", row.ID, found)
	}
	signs, byAge := audit.Deletions(app, Orphans{})
	state.Apply(r.Result("test"))
	var next checkpoint.Checkpoint
	state.SaveTo(&next, nil)
	fmt.Fprintf(&out, "deletions: %+v, by age: %t\nledger: %s\ntally: %s", signs, byAge, next.Ledger, next.Tally)
	return out.String(), skimmed.Len()
}

func TestSummariesLeadToTheSameConclusionsAsListing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2026, time.March, 3, 0, 0, 0, 0, time.UTC)))
		const histories = 400
		shortened := 0
		for seed := range uint64(histories) {
			h := newHistory(seed)
			want, _ := h.conclude(t, false)
			got, summarized := h.conclude(t, true)
			if got != want {
				t.Fatalf("seed %d: with %d rows summarized:\n%s\n\nwith all rows listed:\n%s", seed, summarized, got, want)
			}
			if summarized > 0 {
				shortened++
			}
		}
		if shortened < histories/2 {
			t.Errorf("only %d of %d histories have used a summary", shortened, histories)
		}
	})
}
