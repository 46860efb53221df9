package alteration

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
)

var outbox = &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{{Name: "id"}, {Name: "payload"}, {Name: "type"}}}

// application writes an outbox that a running Sampler watches.
type application struct {
	sampler *Sampler

	mu              sync.Mutex
	lastID          int
	updatedAt       map[string]time.Time // by id; it may be in the future
	reads, rowsRead int
	recorded        map[string]bool
	doubtedUntil    int // the last id when a doubt was recorded
}

func runApplication(t *testing.T, test func(*testing.T, *application)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := &application{updatedAt: map[string]time.Time{}, recorded: map[string]bool{}}
		a.sampler = NewSampler(&Watcher{Log: zap.NewNop(), Record: a.record}, a.reread, func(*source.Table) Columns {
			return Columns{ID: "id", Kind: []string{"type"}, Compared: []string{"payload"}}
		})
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go a.sampler.Run(ctx)
		test(t, a)
	})
}

func rowOf(t *source.Table, texts ...string) source.Row {
	row := source.Row{Table: t, Tx: &source.Tx{}}
	for _, text := range texts {
		row.Values = append(row.Values, source.Value{State: source.Present, Data: []byte(text)})
	}
	return row
}

// write inserts n events.
func (a *application) write(n int, eventType string) (ids []string) {
	for range n {
		a.mu.Lock()
		a.lastID++
		ids = append(ids, strconv.Itoa(a.lastID))
		a.mu.Unlock()
		a.sampler.Sent([]source.Row{rowOf(outbox, ids[len(ids)-1], "inserted", eventType)})
	}
	return ids
}

// writeFor inserts 50 ordinary events a second, and calls also after those of each second.
func (a *application) writeFor(d time.Duration, also func()) {
	for range d / time.Second {
		a.write(50, "created")
		also()
		time.Sleep(time.Second)
	}
}

func (a *application) updateAfter(delay time.Duration, ids []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range ids {
		a.updatedAt[id] = time.Now().Add(delay)
	}
}

func (a *application) reread(_ context.Context, t *source.Table, ids [][]byte) (rows []source.Row, _ error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.reads++
	a.rowsRead += len(ids)
	for _, id := range ids {
		payload := "inserted"
		if at, ok := a.updatedAt[string(id)]; ok && !time.Now().Before(at) {
			payload = "updated"
		}
		rows = append(rows, rowOf(t, string(id), payload))
	}
	return rows, nil
}

func (a *application) counts() (reads, rows int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.reads, a.rowsRead
}

func (a *application) record(_ string, ids [][]byte) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range ids {
		if id == nil {
			a.doubtedUntil = a.lastID
		} else {
			a.recorded[string(id)] = true
		}
	}
}

// rest waits until the sampler has nothing left to do.
func rest() {
	time.Sleep(time.Hour)
	synctest.Wait()
}

// purgeable counts the updated rows that the ledger would not keep.
func (a *application) purgeable() (n int) {
	for id := range a.updatedAt {
		if number, _ := strconv.Atoi(id); !a.recorded[id] && number > a.doubtedUntil {
			n++
		}
	}
	return n
}

func TestHealthyApplicationCostsAFewRows(t *testing.T) {
	runApplication(t, func(t *testing.T, a *application) {
		rest()
		expect.Equal(t, "reads before the first event", a.reads, 0)

		const minutes = 10
		a.writeFor(minutes*time.Minute, func() {})
		synctest.Wait()
		reads, rows := a.counts()
		expect.AtMost(t, "reads", reads, 4*minutes)
		expect.AtMost(t, "rows read", rows, 50*minutes)

		rest()
		before, _ := a.counts()
		rest()
		after, _ := a.counts()
		expect.Equal(t, "reads while idle", after-before, 0)
	})
}

func TestHabitOfOneEventTypeKeepsItsRows(t *testing.T) {
	for _, delay := range []time.Duration{0, 10 * time.Second} {
		t.Run(delay.String(), func(t *testing.T) {
			runApplication(t, func(t *testing.T, a *application) {
				a.writeFor(time.Minute, func() {})
				a.writeFor(5*time.Minute, func() { a.updateAfter(delay, a.write(1, "rare")) })
				rest()
				expect.Equal(t, "updated rows that may be purged", a.purgeable(), 0)
			})
		})
	}
}

func TestRareEventIsChecked(t *testing.T) {
	runApplication(t, func(t *testing.T, a *application) {
		a.writeFor(time.Minute, func() {})
		a.updateAfter(0, a.write(1, "rare"))
		a.writeFor(time.Minute, func() {})
		rest()
		expect.Equal(t, "recorded rows", len(a.recorded), 1)
		expect.Equal(t, "rows in doubt", a.doubtedUntil, 0)

		_, before := a.counts()
		a.writeFor(time.Minute, func() {})
		synctest.Wait()
		_, after := a.counts()
		expect.AtMost(t, "rows read in a later minute", after-before, 60)
	})
}

func TestEveryAlteredRowOfABurstIsListed(t *testing.T) {
	runApplication(t, func(t *testing.T, a *application) {
		a.updateAfter(40*time.Second, a.write(500, "created"))
		rest()
		expect.Equal(t, "recorded rows", len(a.recorded), 500)
		expect.Equal(t, "rows in doubt", a.doubtedUntil, 0)
	})
}

func TestAlteredRowsOfABacklogStandForOthers(t *testing.T) {
	runApplication(t, func(t *testing.T, a *application) {
		a.updateAfter(0, a.write(5000, "created"))
		rest()
		expect.Equal(t, "updated rows that may be purged", a.purgeable(), 0)
	})
}

func TestSentAllocatesNothingOnceTheSampleIsFull(t *testing.T) {
	s := NewSampler(nil, nil, func(*source.Table) Columns { return Columns{ID: "id"} })
	rows := []source.Row{rowOf(outbox, "100", "inserted", "created")}
	for range maxRows {
		s.Sent(rows)
	}
	expect.Equal(t, "allocations", testing.AllocsPerRun(100, func() { s.Sent(rows) }), 0)
}
