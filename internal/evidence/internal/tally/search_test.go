package tally

import (
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/database"
)

// searchModel is a table whose writers take ids from pools, roll back and commit late, and its stream.
type searchModel struct {
	random  *rand.Rand
	counter *table
	limit   budget
	next    int64
	open    []int64        // ids that are taken, but not committed
	pending []int64        // committed, but not read
	rows    map[int64]bool // the table: whether each row is in the log
	now     int64
}

func (m *searchModel) work(unlogged, deleting bool) {
	for range m.random.IntN(300) {
		switch n := m.random.IntN(100); {
		case n < 45:
			m.next += 1 + int64(m.random.IntN(20)/19)
			m.open = append(m.open, m.next)
		case n < 88 && len(m.open) > 0:
			i := max(0, len(m.open)-1-int(m.random.ExpFloat64()*3))
			id, logged := m.open[i], !unlogged || m.random.IntN(200) > 0
			if m.open, m.rows[id] = slices.Delete(m.open, i, i+1), logged; logged {
				m.pending = append(m.pending, id)
			}
		case n < 94 && deleting:
			delete(m.rows, m.random.Int64N(m.next+1))
		case n >= 94:
			m.catchUp()
		}
	}
}

func (m *searchModel) catchUp() {
	for _, id := range m.pending {
		m.now += time.Second.Microseconds() + 1
		m.counter.add(integerRow(id, 0), m.now, m.limit)
	}
	m.counter.reduce(m.limit)
	m.pending = nil
}

func (m *searchModel) ids() IDs { return IDs{m.counter.clone()} }

func (m *searchModel) list(ranges []database.KeyRange) []int64 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.rows)), func(id int64) bool {
		return !slices.ContainsFunc(ranges, func(r database.KeyRange) bool { return r.First <= id && id <= r.Last })
	})
}

// Whatever happens between the tallies, a result has a row that was not logged. If nothing is deleted or read meanwhile,
// a search around such a row finds it.
func TestSearchIsCertain(t *testing.T) {
	found := 0
	for seed := range uint64(300) {
		m := &searchModel{random: rand.New(rand.NewPCG(seed, 0)), counter: emptyTable("outbox", keying{integerIDs: true}, false), rows: map[int64]bool{}}
		m.limit = budget{narrow: []int{2, 5, narrowSpans}[seed%3]}
		unlogged, deleting := seed%2 == 0, seed%5 < 2
		earlier := []IDs{m.ids()}
		for range 12 {
			m.work(unlogged, deleting)
			now := m.ids()
			base := &Tally{tables: []*table{earlier[m.random.IntN(len(earlier))].t}}
			search := now.SearchSince(IDs{base.WithoutRecent(time.Minute, m.random.Int64N(100)).tables[0]}, math.MinInt64)
			m.work(unlogged, deleting)
			listed := m.list(search.Ranges)
			bypassed := slices.DeleteFunc(slices.Clone(listed), func(id int64) bool { return m.rows[id] })
			m.work(unlogged, deleting)
			m.catchUp()
			if unread := search.Unread(m.ids(), listed); len(unread) > 0 {
				found++
				if !slices.ContainsFunc(unread, func(id int64) bool { return slices.Contains(bypassed, id) }) {
					t.Fatalf("seed %d: all of %v were read", seed, unread)
				}
			}
			earlier = append(earlier, now)

			around := m.ids().SearchAround(bypassed, math.MinInt64)
			unread := around.Unread(m.ids(), m.list(around.Ranges))
			if i := slices.IndexFunc(bypassed, func(id int64) bool { return !slices.Contains(unread, id) }); i >= 0 && !deleting {
				t.Fatalf("seed %d: row %d is not found", seed, bypassed[i])
			}
		}
	}
	expect.AtLeast(t, "searches with a result", found, 100)
}
