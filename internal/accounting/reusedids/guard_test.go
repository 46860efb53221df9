package reusedids

import (
	"context"
	"strconv"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// rowAt returns a row that was created and committed that many milliseconds into a day.
func rowAt(id, millisecond int) source.Row {
	at := time.Date(2026, 3, 5, 0, 0, 0, 1000, time.UTC).Add(time.Duration(millisecond) * time.Millisecond)
	row := source.Row{Table: accountingtest.Outbox, Tx: &source.Tx{CommitAt: at}}
	for _, text := range []string{strconv.Itoa(id), "order", "a", "{}", at.Format("2006-01-02 15:04:05.999999")} {
		row.Values = append(row.Values, source.Value{Data: []byte(text), State: source.Present})
	}
	return row
}

// guardAfterGaps returns a Guard of a connector that has read the ids up to 999, except for every tenth. lookups counts
// its calls of Counter.
func guardAfterGaps(t *testing.T, counter database.IDCounter) (g *Guard, read *evidence.Recorder, lookups *int) {
	t.Helper()
	cfg := configtest.Load(t)
	read = evidence.NewRecorder(evidence.RecorderConfig{Counted: routing.CountedColumns(cfg), Log: zap.NewNop()})
	read.Begin("first")
	read.Resume(t.Context(), "first", false, false)
	for id := range 1000 {
		if id%10 != 0 {
			read.Count(t.Context(), []source.Row{rowAt(id, id)}, source.Position(strconv.Itoa(id)))
		}
	}
	lookups = new(int)
	return &Guard{Config: cfg, Counter: func(context.Context, database.IDColumn) (database.IDCounter, error) {
		*lookups++
		return counter, nil
	}}, read, lookups
}

func counterAt(reached int64) database.IDCounter {
	return database.IDCounter{Reached: reached, Hidden: reached == 0, Raise: func(int64) string { return "" }}
}

func TestGuardStopsOnlyAtAnIDThatACounterHasGivenOutTwice(t *testing.T) {
	t.Parallel()
	pool := counterAt(951)
	pool.Pooled, pool.Reserved = true, 49
	stoppedAt := func(id string) *checkpoint.Refused {
		return &checkpoint.Refused{Table: "public.outbox", ID: id, Reason: checkpoint.ReasonReusedID}
	}
	for name, c := range map[string]struct {
		id      int
		late    bool // it comes two hours after the others
		counter database.IDCounter
		stopped *checkpoint.Refused
		stops   bool
	}{
		"the id was read, and the counter has moved on": {id: 995, counter: counterAt(5000), stops: true},
		"the ids start over, and the counter is hidden": {id: 1, counter: counterAt(0), stops: true},
		"it may have been read, behind its counter":     {id: 25, counter: counterAt(25), stops: true},
		"an old id, and the counter has moved on":       {id: 25, late: true, counter: counterAt(5000), stops: true},
		"the counter was raised after a stop":           {id: 25, counter: counterAt(5000), stopped: stoppedAt("25"), stops: true},
		"the stop is one that 0.9.0 has stored":         {id: 25, counter: counterAt(5000), stopped: stoppedAt("public.outbox:25"), stops: true},

		"no counter gives the ids":          {id: 995},
		"a late commit fills an old gap":    {id: 20, counter: counterAt(999)},
		"the counter is behind a stray id":  {id: 20, counter: counterAt(900)},
		"a pool fills it":                   {id: 20, late: true, counter: pool},
		"the counter is hidden":             {id: 20, late: true, counter: counterAt(0)},
		"the ids come from another counter": {id: 20, late: true, counter: counterAt(1)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g, read, _ := guardAfterGaps(t, c.counter)
			at := 2000
			if c.late {
				at = int(2 * time.Hour.Milliseconds())
			}
			reused, err := g.FirstReused(t.Context(), []source.Row{rowAt(c.id, at)}, read, c.stopped)
			require.NoError(t, "the guard", err)
			expect.Equal(t, "it stops", reused != nil, c.stops)
		})
	}
}

func TestIDsFromPoolsRarelyCostALookup(t *testing.T) {
	t.Parallel()
	g, read, lookups := guardAfterGaps(t, counterAt(999))
	for id := 10; id < 200; id += 10 {
		_, err := g.FirstReused(t.Context(), []source.Row{rowAt(id, 2000+id)}, read, nil)
		require.NoError(t, "the guard", err)
	}
	expect.Equal(t, "lookups", *lookups, 1)
}
