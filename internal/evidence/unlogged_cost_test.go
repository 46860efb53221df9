package evidence_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// largeTable has every id up to highest, except the multiples of unused. One of those may be unlogged. It stores no rows.
type largeTable struct {
	fakeDatabase
	highest, unused, unlogged int64
	perSecond                 int64
	statements, rows          int
}

func (l *largeTable) IDIndex(context.Context, database.IDQuery) (database.IDIndex, bool, error) {
	return database.IDIndex{List: l.list}, true, nil
}

func (l *largeTable) list(_ context.Context, ranges []database.KeyRange, limit int, visit func(*source.Row, bool)) error {
	l.statements++
	row := source.Row{Values: make([]source.Value, 1)}
	for _, r := range ranges {
		for id := min(r.Last, l.highest); id >= max(r.First, 1) && limit > 0; id-- {
			if id%l.unused != 0 || id == l.unlogged {
				row.Values[0].Data = strconv.AppendInt(row.Values[0].Data[:0], id, 10)
				visit(&row, false)
				l.rows++
				limit--
			}
		}
	}
	return nil
}

func (l *largeTable) watch() *evidence.UnloggedWatch {
	ids := (&searcher{c: l.c}).tables()
	ids.DB = l
	return evidence.NewUnloggedWatch(ids, l.c.recorder, func() bool { return true })
}

// publish lets the connector read the next n ids.
func (l *largeTable) publish(n int64) {
	c := l.c
	tx := &source.Tx{}
	batch := make([]source.Row, 1000)
	for i := range batch {
		batch[i] = source.Row{Table: c.table, Tx: tx, Values: make([]source.Value, len(c.table.Columns))}
	}
	for end := l.highest + n; l.highest < end; {
		rows := batch[:0]
		for len(rows) < len(batch) && l.highest < end {
			if l.highest++; l.highest%l.unused != 0 {
				rows = batch[:len(rows)+1]
				id := &rows[len(rows)-1].Values[0]
				id.Data = strconv.AppendInt(id.Data[:0], l.highest, 10)
			}
		}
		tx.CommitAt = time.Now().Add(time.Duration(l.highest/l.perSecond) * time.Second)
		c.recorder.Count(c.t.Context(), rows, "")
	}
	c.position++
	c.recorder.Count(c.t.Context(), nil, c.at())
	c.save()
}

// docs/operate/performance.md has these figures.
func TestSearchesOfADayStayWithinBudget(t *testing.T) {
	const searches, newRows = 24 * 12, 50 * 300
	for name, tc := range map[string]struct {
		earlier, unused  int64
		statements, rows int
	}{
		"consecutive ids":        {100_000, 1 << 62, searches, 0},
		"one id in 50 is unused": {30_000_000, 50, 3 * searches, 2*searches*newRows + 200_000},
	} {
		scenario(t, name, untimed, nil, func(t *testing.T, c *connector) {
			table := &largeTable{fakeDatabase: fakeDatabase{c: c}, unused: tc.unused, perSecond: 50}
			table.publish(tc.earlier)
			restart(c)
			watch := table.watch()
			for range searches {
				table.publish(newRows)
				require.NoError(t, "search", watch.Search(t.Context(), c.tables))
			}
			t.Logf("%d statements list %d ids", table.statements, table.rows)
			expect.AtLeast(t, "statements", table.statements, searches)
			expect.AtMost(t, "statements", table.statements, tc.statements+10)
			expect.AtMost(t, "ids listed", table.rows, tc.rows)
			expect.Equal(t, "alarm", c.recorder.Unpublished().Any(), false)
		})
	}
}

// The stream ends before its next search, after five minutes of many events.
func TestNextStreamSearchesTheLastMinutes(t *testing.T) {
	idleTenants := func(c *connector) {
		for i := range 100 {
			c.do(in(fmt.Sprint("tenant", i), publish("1")))
		}
	}
	for name, h := range map[string]history{"one table": nil, "beside idle tenants": {idleTenants}} {
		scenario(t, name, untimed, h, func(t *testing.T, c *connector) {
			table := &largeTable{fakeDatabase: fakeDatabase{c: c}, unused: 100, unlogged: 2100, perSecond: 200}
			table.publish(62_000)
			restart(c)
			require.NoError(t, "search", table.watch().Search(t.Context(), []*source.Table{c.table}))
			expect.Equal(t, "alarm", c.recorder.Unpublished().Any(), true)
		})
	}
}
