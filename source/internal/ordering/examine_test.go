package ordering

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/creation"
)

var winterNoon = time.Date(2026, 1, 15, 12, 0, 0, 0, time.UTC)

// writtenInTurn returns a table whose rows got the ids in that order, a second apart and all for one aggregate.
func writtenInTurn(ids ...int64) *fakeTable {
	f := &fakeTable{}
	for i, id := range ids {
		f.rows = append(f.rows, fakeRow{id: id, created: winterNoon.Add(time.Duration(i) * time.Second), aggregate: "a"})
	}
	slices.SortFunc(f.rows, func(a, b fakeRow) int { return cmp.Compare(a.id, b.id) })
	return f
}

// fromPools returns n ids, a multiple of 100, that two sessions draw in turn from blocks of 50: 1, 51, 2, 52 and so on.
func fromPools(n int64) (ids []int64) {
	for i := range n / 2 {
		id := i/50*100 + i%50 + 1
		ids = append(ids, id, id+50)
	}
	return ids
}

// counting returns n ids that are step apart.
func counting(first, step, n int64) (ids []int64) {
	for i := range n {
		ids = append(ids, first+i*step)
	}
	return ids
}

func (f *fakeTable) with(change func(*fakeRow)) *fakeTable {
	for i := range f.rows {
		change(&f.rows[i])
	}
	return f
}

func ownAggregates(r *fakeRow) { r.aggregate = fmt.Sprint(r.id) }

func oldUpTo(last int64) func(*fakeRow) { return func(r *fakeRow) { r.old = r.id <= last } }

func backdated(ids ...int64) func(*fakeRow) {
	return func(r *fakeRow) {
		if slices.Contains(ids, r.id) {
			r.created = r.created.Add(-time.Minute)
		}
	}
}

// outboxInfo describes a fakeTable.
func outboxInfo() TableInfo {
	id := Column{Name: "id", Expr: "id", Type: Integer}
	return TableInfo{
		Name:      "outbox",
		Columns:   []Column{id, {Name: "created_at", Expr: "created_at", Type: Timestamp}},
		Key:       []Column{id},
		Aggregate: func() ([]string, bool) { return []string{"aggregate"}, true },
	}
}

func aggregateInJSON(t *TableInfo) { t.Aggregate = func() ([]string, bool) { return nil, false } }

func examine(t *testing.T, info TableInfo, f *fakeTable, where string) IDOrder {
	t.Helper()
	order, err := info.ExamineIDs("outbox", where, f.query)
	require.NoError(t, "examine the ids", err)
	return order
}

func TestIDsAreComparedWithCreationTimes(t *testing.T) {
	summerTimeEnds := func(r *fakeRow) { // 02:30, 02:50, 02:10 in central Europe
		r.created = time.Date(2025, 10, 26, 2, []int{30, 50, 10}[r.id-1], 0, 0, time.UTC)
	}
	for name, c := range map[string]struct {
		table  *fakeTable
		change func(*TableInfo)
		want   IDOrder
	}{
		"a counter":                           {table: writtenInTurn(1, 2, 3, 7)},
		"blocks that are partly used":         {table: writtenInTurn(1, 51, 2, 52, 3), want: IDsPooled},
		"full blocks":                         {table: writtenInTurn(fromPools(300)...), want: IDsPooled},
		"too few full blocks":                 {table: writtenInTurn(fromPools(200)...), want: IDsDisputed},
		"full blocks and a backdated row":     {table: writtenInTurn(fromPools(300)...).with(backdated(17)), want: IDsDisputed},
		"blocks, but no aggregate has two":    {table: writtenInTurn(fromPools(300)...).with(ownAggregates)},
		"blocks, and an aggregate in JSON":    {table: writtenInTurn(fromPools(300)...), change: aggregateInJSON, want: IDsPooled},
		"two rows are swapped":                {table: writtenInTurn(1, 3, 2, 4), want: IDsDisputed},
		"those may be of two aggregates":      {table: writtenInTurn(1, 3, 2, 4), change: aggregateInJSON},
		"negative ids":                        {table: writtenInTurn(-100, -50, -99), want: IDsDisputed},
		"ids that begin with a time":          {table: writtenInTurn(1<<50, 1<<50+9000, 1<<50+4000)},
		"the repeated hour":                   {table: writtenInTurn(1, 2, 3).with(summerTimeEnds)},
		"the repeated hour and a later error": {table: &fakeTable{rows: append(writtenInTurn(1, 2, 3).with(summerTimeEnds).rows, writtenInTurn(5, 4).rows...)}, want: IDsDisputed},
		"no creation time":                    {table: writtenInTurn(1, 51, 2), change: func(t *TableInfo) { t.Columns = t.Key }},
		"each row is its own aggregate": {table: writtenInTurn(1, 51, 2),
			change: func(t *TableInfo) { t.Aggregate = func() ([]string, bool) { return nil, true } }},
	} {
		info := outboxInfo()
		if c.change != nil {
			c.change(&info)
		}
		expect.Equal(t, name, examine(t, info, c.table, ""), c.want)
	}
}

// The recent rows have no conflict inside an aggregate. But a missing one must also be sorted against the old rows, so
// it matters whether the ids are pooled.
func TestSkimmedTableShowsPoolsWithoutAConflict(t *testing.T) {
	pooled := writtenInTurn(fromPools(600)...).with(ownAggregates).with(oldUpTo(300))
	concurrent := writtenInTurn(counting(1, 1, 600)...).with(ownAggregates).with(oldUpTo(300)).with(backdated(417, 433))
	info := outboxInfo()
	expect.Equal(t, "pooled ids in a plain selection", examine(t, info, pooled, selection), IDsInOrder)
	info.Skimmed = true
	expect.Equal(t, "pooled ids after skimming", examine(t, info, pooled, selection), IDsPooled)
	expect.Equal(t, "concurrent transactions after skimming", examine(t, info, concurrent, selection), IDsInOrder)
	expect.Equal(t, "scans of the whole table", pooled.wholeScans+concurrent.wholeScans, 0)
}

func TestConflictInSelectionReadsWholeTableOnlyInDoubt(t *testing.T) {
	const rows = 4 * stretchRows
	for name, c := range map[string]struct {
		table      *fakeTable
		want       IDOrder
		wholeScans int
	}{
		"many blocks begin nearby":       {writtenInTurn(fromPools(rows)...).with(oldUpTo(rows - 200)), IDsPooled, 0},
		"the oldest rows rule pools out": {writtenInTurn(fromPools(rows)...).with(oldUpTo(rows - 200)).with(backdated(17)), IDsDisputed, 0},
		"a selected row is backdated":    {writtenInTurn(fromPools(rows)...).with(oldUpTo(rows - 200)).with(backdated(rows - 13)), IDsDisputed, 1},
		"few blocks begin nearby":        {writtenInTurn(fromPools(500)...).with(oldUpTo(400)), IDsPooled, 1},
	} {
		expect.Equal(t, name, examine(t, outboxInfo(), c.table, selection), c.want)
		expect.Equal(t, name+": scans of the whole table", c.table.wholeScans, c.wholeScans)
	}
}

func TestIDsBetweenTheStepsOfASequenceShowPools(t *testing.T) {
	steps := counting(1, 50, 3*sampleSize)
	last := steps[len(steps)-1]
	hidden := slices.Insert(slices.Clone(steps), len(steps)/2, steps[len(steps)/2-1]+1) // far from both ends
	for name, c := range map[string]struct {
		table      *fakeTable
		where      string
		want       IDOrder
		wholeScans int
	}{
		"only steps":                      {writtenInTurn(steps...), "", IDsInOrder, 1},
		"one other id":                    {writtenInTurn(hidden...), "", IDsPooled, 1},
		"it is among the first rows":      {writtenInTurn(slices.Insert(slices.Clone(steps), 1, 2)...).with(oldUpTo(last - 500)), selection, IDsPooled, 0},
		"the selected rows are in order":  {writtenInTurn(hidden...).with(oldUpTo(last - 500)), selection, IDsInOrder, 0},
		"the selected rows are in doubt":  {writtenInTurn(hidden...).with(oldUpTo(last - 500)).with(backdated(last)), selection, IDsPooled, 1},
		"in doubt, but no id is in a gap": {writtenInTurn(steps...).with(oldUpTo(last - 500)).with(backdated(last)), selection, IDsInOrder, 1},
	} {
		order, err := outboxInfo().ExamineIncrement("outbox", c.where, 50, c.table.query)
		expect.NoError(t, name, err)
		expect.Equal(t, name, order, c.want)
		expect.Equal(t, name+": scans of the whole table", c.table.wholeScans, c.wholeScans)
	}
}

func TestIDsThatBeginWithAHost(t *testing.T) {
	const low, high = 3*idsPerHost + 1<<50, 700*idsPerHost + 1<<50
	atOnce := func(r *fakeRow) { r.created = winterNoon }
	for name, c := range map[string]struct {
		table *fakeTable
		want  IDOrder
	}{
		"two hosts in turn":               {writtenInTurn(low, high, low+1, high+1), IDsPooled},
		"and a descent within one":        {writtenInTurn(low, high+1, high, low+1), IDsPooled},
		"the higher host first":           {writtenInTurn(high, high+1, low, low+1), IDsPooled},
		"the lower host first":            {writtenInTurn(low, low+1, high, high+1), IDsInOrder},
		"one host whose clock went back":  {writtenInTurn(high+1, high), IDsInOrder},
		"two hosts at one time":           {writtenInTurn(low, high).with(atOnce), IDsTied},
		"that, but for other aggregates":  {writtenInTurn(low, high).with(atOnce).with(ownAggregates), IDsInOrder},
		"that, but one is not selected":   {writtenInTurn(low, high).with(atOnce).with(oldUpTo(low)), IDsInOrder},
		"one host at one time":            {writtenInTurn(low, low+1).with(atOnce), IDsInOrder},
		"small ids are examined as usual": {writtenInTurn(1, 3, 2), IDsDisputed},
	} {
		info := outboxInfo()
		info.HostIDs = true
		expect.Equal(t, name, examine(t, info, c.table, selection), c.want)
	}
	expect.Equal(t, "two hosts in turn, if nothing says that they are hosts", examine(t, outboxInfo(), writtenInTurn(low, high, low+1), ""), IDsInOrder)
}

// An order that was found from incomplete results would be a guess.
func TestFailureOfAnyQueryIsReported(t *testing.T) {
	failure := errors.New("connection reset")
	info := outboxInfo()
	info.HostIDs = true
	table := writtenInTurn(fromPools(500)...).with(oldUpTo(400))
	for failAt := 1; ; failAt++ {
		queries := 0
		_, err := info.ExamineIDs("outbox", selection, func(sql string) ([][2]string, error) {
			if queries++; queries == failAt {
				return nil, failure
			}
			return table.query(sql)
		})
		if queries < failAt {
			expect.NoError(t, "without a failure", err)
			return
		}
		expect.ErrorIs(t, err, failure)
	}
}

func TestDisputedIDsOfferBothOrders(t *testing.T) {
	info := outboxInfo()
	info.IDs = IDsDisputed
	info.Columns[1] = Column{Name: "CreatedAt", Expr: `"CreatedAt"`, Type: Timestamp}
	_, err := ForListing(info, "", `"`)
	expect.Equal(t, "it asks for an order", fault.Is(err, fault.CodeSnapshotOrder), true)
	conflict, ok := errors.AsType[*creation.OrderConflict](err)
	require.Equal(t, "it names the conflict", ok, true)
	expect.Equal(t, "the orders", *conflict, creation.OrderConflict{Time: `"CreatedAt"`, ID: "id"})
}
