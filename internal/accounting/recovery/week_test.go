package recovery

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
)

// week is a connector that has published a week of rows, and has purged the oldest.
type week struct {
	*accountingtest.World
	accountingtest.Week
	recentRows int64
	added      []string // the ids of the rows that were not read
}

func newWeek(t *testing.T, events accountingtest.Week, purged int, env ...string) *week {
	t.Helper()
	w := &week{World: accountingtest.NewWorld(t, append(env, "OUTBOXD_ON_LOST_POSITION=recover")...), Week: events}
	w.recentRows = int64(events.Events / 30)
	w.Fill(w.World)
	cutoff := w.Event(purged).Created
	w.DeleteFunc(func(row database.Listed) bool { return row.Made.Before(cutoff) })
	must(t, w.Store.SavePurgeNote(t.Context(), checkpoint.PurgeNote{At: time.Now(), Cutoff: cutoff}))
	w.LoseLog()
	return w
}

const purging = "OUTBOXD_PURGE_AFTER=72h"

func (w *week) plant(e accountingtest.Event) {
	e.Unlogged = true
	w.Add(e)
	w.added = append(w.added, e.ID)
}

func (w *week) addGap(events int) {
	for n := range events {
		w.plant(w.Event(w.Events + n))
	}
}

// planner diagnoses the connector, as an automatic recovery does.
func (w *week) planner(t *testing.T) *planner {
	t.Helper()
	j := automaticJob(w.World)
	stored, err := command.InspectStore(t.Context(), w.Store, w.Config)
	must(t, err)
	d, err := diagnose(t.Context(), j, stored)
	must(t, err)
	p := newPlanner(j, d)
	p.recentRows = w.recentRows
	return p
}

// plan returns what an automatic recovery would publish, or the reasons for which it would stop. With whole, it compares all
// rows and records.
func (w *week) plan(t *testing.T, whole bool) string {
	t.Helper()
	p := w.planner(t)
	w.RowsListed, w.RecordsRead = 0, 0
	var reviewed *review
	var err error
	if whole {
		p.consultLosses(t.Context())
		g, findErr := p.findGap(t.Context(), fullScope)
		must(t, findErr)
		reviewed = newReview(p.job, g)
		err = reviewed.run(t.Context())
	} else {
		reviewed, err = decide(t.Context(), p)
	}
	if reviewed == nil {
		t.Fatal(err)
	}
	g := reviewed.gap
	defer g.plan.Close()
	if fault.Is(err, fault.CodeDecisionNeeded) {
		return fmt.Sprintf("stops: overtaken %d, doubtful %d, losses %d", g.Overtaken.Count, g.selector.Counts.Doubtful(), len(reviewed.losses.obstacles))
	}
	must(t, err)
	published := slices.DeleteFunc(slices.Clone(w.added), func(id string) bool {
		action, err := g.plan.Lookup(w.Table.String(), []byte(id))
		return err != nil || action != FromTable
	})
	expect.Equal(t, "rows to publish", g.selector.Counts.FromTable, int64(len(published)))
	return fmt.Sprint("publishes ", published)
}

//test:tier norace
func TestRecoveryComparesOnlyTheRecentRowsAndThePurgedSpan(t *testing.T) {
	t.Parallel()
	const events, purged, gap = 90_000, 22_000, 100
	for name, c := range map[string]struct {
		shape    accountingtest.Shape
		snapshot bool
		expired  int
		env      []string
	}{
		"serial":                {shape: accountingtest.Serial, env: []string{purging}},
		"purged by the command": {shape: accountingtest.Serial},
		"pooled, expired":       {shape: accountingtest.Pooled, expired: 24_000, env: []string{purging}},
		"random, snapshot":      {shape: accountingtest.Random, snapshot: true, env: []string{purging}},
		"serial, both":          {shape: accountingtest.Serial, snapshot: true, expired: 24_000, env: []string{purging}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWeek(t, accountingtest.Week{Shape: c.shape, Events: events, Snapshot: c.snapshot}, purged, c.env...)
			w.ExpireFirst(c.expired)
			w.addGap(gap)
			expect.Equal(t, "plan", w.plan(t, false), fmt.Sprint("publishes ", w.added))
			expect.AtMost(t, "listed rows", w.RowsListed, events/3)
			expect.AtMost(t, "records", w.RecordsRead, events/3)
		})
	}
}

//test:tier norace
func TestLateRowWidensOnlyFromItself(t *testing.T) {
	t.Parallel()
	for _, shape := range accountingtest.Shapes {
		t.Run(string(shape), func(t *testing.T) {
			t.Parallel()
			const events = 60_000
			w := newWeek(t, accountingtest.Week{Shape: shape, Events: events}, 0, purging)
			late := w.Event(events - 4005)
			late.Aggregate = "another"
			w.plant(late)
			w.addGap(10)
			expect.Equal(t, "plan", w.plan(t, false), fmt.Sprint("publishes ", w.added))
			expect.AtMost(t, "listed rows", w.RowsListed, events/3)
		})
	}
}

// A delivered event that committed after a later id of its aggregate shows that the ids do not follow the commits.
func TestLongGapTestsTheOrderOnMoreRows(t *testing.T) {
	t.Parallel()
	for gap, want := range map[int]string{10: "publishes", 70: "stops"} {
		w := &week{World: accountingtest.NewWorld(t, purging, "OUTBOXD_ON_LOST_POSITION=recover"), recentRows: 100}
		w.Week = accountingtest.Week{Shape: accountingtest.Serial, Events: 3000}
		w.Fill(w.World)
		late := w.Event(2205)
		late.Created = w.Event(w.Events - 1).Created.Add(time.Second)
		late.Committed = late.Created
		w.Add(late)
		w.Deliver()
		w.LoseLog()
		w.addGap(gap)
		expect.Contains(t, fmt.Sprint("the plan for ", gap), w.plan(t, false), want)
	}
}

// Rows that committed late, were backdated or bypassed the log are planted in old and in partly purged spans, with and
// without later events of their keys, and beside deleted rows.
//
//test:tier norace
func TestShortcutDecidesLikeAWholeComparison(t *testing.T) {
	t.Parallel()
	outcomes := map[string]int{}
	seeds := 240
	if testing.Short() {
		seeds = 45
	}
	for seed := range uint64(seeds) {
		random := rand.New(rand.NewPCG(seed, 0))
		events := 600
		if seed%80 == 1 { // only a large topic is searched in parts
			events = 27_000
		}
		purged := random.IntN(events / 3)
		w := newWeek(t, accountingtest.Week{Shape: accountingtest.Shapes[seed%3], Events: events, Snapshot: random.IntN(4) == 0}, purged, purging)
		w.ExpireFirst([]int{0, 0, purged / 2, purged + random.IntN(events/10)}[random.IntN(4)])
		for range random.IntN(3) {
			w.plantSomewhere(random, purged)
		}
		w.addGap(random.IntN(4))

		whole, got := w.plan(t, true), w.plan(t, false)
		if got != whole {
			t.Errorf("seed %d: the recovery %s, but with all rows and records it %s", seed, got, whole)
		}
		outcomes[strings.Fields(whole)[0]]++
	}
	expect.AtLeast(t, "histories that stop", outcomes["stops:"], seeds/6)
	expect.AtLeast(t, "histories that publish", outcomes["publishes"], seeds/6)
}

// plantSomewhere adds a row with an unused number.
func (w *week) plantSomewhere(random *rand.Rand, purged int) {
	n := random.IntN(w.Events)
	if random.IntN(2) == 0 {
		n = purged + random.IntN(w.Events/20)
	}
	n = n/10*10 + 5
	e := w.Event(n)
	if slices.Contains(w.added, e.ID) {
		return
	}
	if random.IntN(2) == 0 {
		e.Aggregate = "only-" + e.ID
	}
	if random.IntN(3) == 0 { // its time does not fit its id
		e.Created = w.Event(random.IntN(w.Events)/10*10 + 5).Created.Add(time.Duration(len(w.added)+1) * time.Microsecond)
	}
	if random.IntN(3) == 0 {
		neighbor := w.Event(n + 1).ID
		w.DeleteFunc(func(row database.Listed) bool { return string(row.Values[0].Data) == neighbor })
	}
	w.plant(e)
}

func TestRecoveredTallyHasTheSkimmedRows(t *testing.T) {
	t.Parallel()
	for _, shape := range accountingtest.Shapes {
		w := newWeek(t, accountingtest.Week{Shape: shape, Events: 3000}, 500, purging)
		w.recentRows = 100
		reviewed, err := decide(t.Context(), w.planner(t))
		must(t, err)
		g := reviewed.gap
		g.plan.Close()
		expect.AtLeast(t, "skimmed rows", g.selector.SkimmedRows(), 2000)
		saved := g.diagnosis.stored.Checkpoint
		g.diagnosis.state.Apply(g.selector.Result(""))
		g.diagnosis.state.SaveTo(&saved, w.Store)
		must(t, w.Store.Save(t.Context(), saved))
		state, err := evidence.Load(saved)
		must(t, err)
		expect.Equal(t, "rows in the new tally", state.RowsRead(w.Table.String()), 2250)

		// Only the tally can now account for the rows.
		w.Expire()
		w.addGap(2)
		expect.Equal(t, "the next plan", w.plan(t, true), fmt.Sprint("publishes ", w.added))
	}
}

func TestForecastSaysWhatARecoveryWouldCost(t *testing.T) {
	w := newWeek(t, accountingtest.Week{Shape: accountingtest.Serial, Events: 1000}, 0, purging, "OUTBOXD_SNAPSHOT_ORDER_BY=id + 0")
	forecast := func(rows int64) Forecast {
		conn := connectorOf(w.World)
		conn.DB = overestimated{w.World, rows}
		f, err := predict(t.Context(), w.Config, conn, ForecastOptions{ScanBytes: 1 << 20})
		must(t, err)
		return f
	}
	expect.Equal(t, "what is slow about a small table", forecast(10_000).Slow.Found, "")
	expect.Contains(t, "what is slow", forecast(1_000_000).Slow.Found, "about 1.0 million rows", "300 MB", "OUTBOXD_SNAPSHOT_ORDER_BY")

	w.Config.Snapshot.OrderBy, w.Key.Basis = "aggregate_id, id", sortkey.Custom
	expect.Contains(t, "what is slow by a column that does not grow", forecast(1_000_000).Slow.Found, "OUTBOXD_SNAPSHOT_ORDER_BY")

	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	expect.Contains(t, "the obstacles", strings.Join(obstacles(forecast(1e13).Obstacles).texts(), "\n"), dir+" has ")
	w.Config.Snapshot.OrderBy = "id"
	expect.Equal(t, "the obstacles with a column", len(forecast(1e13).Obstacles), 0)
}

// overestimated is a World whose statistics show a number of rows.
type overestimated struct {
	*accountingtest.World
	rows int64
}

func (o overestimated) EstimateRows(context.Context) (map[string]int64, error) {
	return map[string]int64{o.Table.String(): o.rows}, nil
}
