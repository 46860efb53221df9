package evidence_test

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// indexedDatabase is a fakeDatabase with an index on the ids.
type indexedDatabase struct {
	fakeDatabase
	*searcher
}

// searcher runs the searches of a connector's current instance.
type searcher struct {
	c        *connector
	recorder *evidence.Recorder // that watch is for
	watch    *evidence.UnloggedWatch

	filtered, unindexed bool
	waitingTenant       bool
	afterListing        func() // runs once
	listErr             error
	statements, rows    int // of the last search
}

func (d indexedDatabase) IDIndex(context.Context, database.IDQuery) (database.IDIndex, bool, error) {
	return database.IDIndex{List: d.list}, !d.unindexed, nil
}

// HasPassed lets the connector catch up while a search waits for it.
func (d indexedDatabase) HasPassed(at source.Position, logEnd string) (bool, error) {
	if d.watch != nil && d.watch.Awaited() {
		read(d.searcher.c)
	}
	return d.fakeDatabase.HasPassed(at, logEnd)
}

func (s *searcher) list(_ context.Context, ranges []database.KeyRange, limit int, visit func(*source.Row, bool)) error {
	s.statements++
	for _, row := range slices.Backward(s.c.rowsOf(s.c.table)) {
		if limit > 0 && slices.ContainsFunc(ranges, func(r database.KeyRange) bool { return r.First <= row.Rank && row.Rank <= r.Last }) {
			limit--
			s.rows++
			visit(&row.Row, false)
		}
	}
	if after := s.afterListing; after != nil {
		s.afterListing = nil
		after()
	}
	return s.listErr
}

func (s *searcher) tables() *evidence.IDTables {
	query := func(t *source.Table) (database.IDQuery, bool) {
		if s.filtered {
			return database.IDQuery{Table: t, Columns: []int{0, 2}}, true
		}
		return database.IDQuery{Table: t, Columns: []int{0}}, true
	}
	return &evidence.IDTables{DB: indexedDatabase{fakeDatabase{c: s.c}, s}, Counted: s.c.counted, Query: query, Selects: s.c.isEvent}
}

func (s *searcher) currentWatch() *evidence.UnloggedWatch {
	if s.recorder != s.c.recorder {
		s.recorder = s.c.recorder
		s.watch = evidence.NewUnloggedWatch(s.tables(), s.recorder, func() bool { return !s.waitingTenant })
	}
	return s.watch
}

func (s *searcher) search(c *connector) {
	s.c, s.statements, s.rows = c, 0, 0
	time.Sleep(5 * time.Minute)
	_ = s.currentWatch().Search(c.t.Context(), []*source.Table{c.table}) // the result is in the ledger
}

// alarm returns the numbers of the rows that the saved checkpoint has as a known loss, as in "7" or "3 rows from 1 to 5".
func alarm(c *connector) string {
	state := c.state()
	if !state.Unpublished().Any() {
		return ""
	}
	var ids []string
	gaps := state.Exclusions(outbox)
	for _, row := range c.rows {
		if gaps[len(gaps)-1].Rows.IDs.Contains(row.Values[0].Data) {
			ids = append(ids, strconv.FormatInt(row.Rank, 10))
		}
	}
	if len(ids) > 5 {
		return "a span"
	}
	return strings.Join(ids, " ")
}

// withHoles publishes enough ids with holes between them that the older spans are merged.
var withHoles = publish("1001-1999/2")

func TestSearchFindsUnloggedRows(t *testing.T) {
	s := new(searcher)
	search, filter := s.search, func(*connector) { s.filtered = true }
	suspect := func(id int64) step { return func(*connector) { s.currentWatch().Suspect(outbox, []int64{id}) } }
	for name, tc := range map[string]struct {
		history history
		want    string
	}{
		"the first row":             {history{bypass("1")}, "1"},
		"above the others":          {history{publish("1-5"), bypass("6-7")}, "6 7"},
		"in a hole":                 {history{publish("1-5"), bypass("6"), publish("7-9")}, "6"},
		"in an old hole":            {history{publish("1-5 7-9"), search, search, search, bypass("6")}, "6"},
		"below the others":          {history{publish("10-12"), bypass("3")}, "3"},
		"beside a pending row":      {history{publish("1-5"), bypass("6"), insert("7")}, "6"},
		"in a merged span":          {history{bypass("1100"), withHoles}, "a span"},
		"committed after a search":  {history{withHoles, search, bypass("1100")}, "a span"},
		"from before a restart":     {history{bypass("1100"), withHoles, restart}, "a span"},
		"among skipped rows":        {history{bypass("1100"), withHoles, skip("1001-1301/2")}, "1100"},
		"among parked rows":         {history{bypass("1100"), withHoles, park("1001-1301/2")}, "a span"},
		"after older rows are gone": {history{publish("1-1000"), search, search, remove("1-1000"), bypass("1002"), withHoles}, "1002"},
		"after left-out rows":       {history{leaveOutMany("1-50"), publish("51-52"), bypass("53")}, "53"},
		"after a cutover":           {history{takeOver("1-50"), search, publish("51"), bypass("52")}, "52"},
		"after an upgrade":          {history{publish("1-50"), upgrade, search, bypass("51")}, "51"},
		"after TRUNCATE":            {history{publish("1-5"), truncate, publish("1-6"), bypass("7")}, "7"},
		"with a filter":             {history{filter, search, addNoise("1-3"), bypass("4"), publish("5")}, "4"},
		"kept by purging":           {history{withHoles, search, search, bypass("1100"), suspect(1101)}, "a span"},
		"after a failed search":     {history{bypass("1"), func(c *connector) { s.listErr = errDenied; search(c); s.listErr = nil }}, "1"},
	} {
		*s = searcher{}
		scenario(t, name, serial, append(tc.history, search), func(t *testing.T, c *connector) {
			expect.Equal(t, "unpublished rows", alarm(c), tc.want)
			c.do(search, restart, search)
			expect.Equal(t, "unpublished rows after a restart", alarm(c), tc.want)
			expect.Equal(t, "statements during the alarm", s.statements, 0)
		})
	}
}

func TestSearchRaisesNoFalseAlarm(t *testing.T) {
	s := new(searcher)
	search, filter := s.search, func(*connector) { s.filtered = true }
	during := func(steps ...step) step { return func(c *connector) { s.afterListing = func() { c.do(steps...) } } }
	for name, h := range map[string]history{
		"pending rows":                 {publish("1-5"), insert("6-9")},
		"a pending row in a span":      {withHoles, insert("1100")},
		"late commits":                 {withHoles, search, publish("1100"), search, search, publish("1102"), insert("1104")},
		"deleted rows":                 {withHoles, search, remove("1001-1501"), publish("2001-2999/2")},
		"skipped rows":                 {withHoles, skip("1101 1999")},
		"a row that is read twice":     {publish("1-5"), publish("5"), withHoles},
		"left-out rows":                {leaveOut("1-50"), publish("51")},
		"left-out rows with a bound":   {leaveOutMany("1-50"), publish("51")},
		"a cutover":                    {takeOver("1-50 9000"), publish("51")},
		"an upgrade":                   {publish("1-50 9000"), upgrade, publish("51"), wait(day), publish("52")},
		"a part of the log was passed": {publish("1-5"), passOver("6-9"), publish("10")},
		"a gap that is not sealed":     {publish("1-5"), insert("6-9"), jump},
		"a suspected swap":             {publish("1-5"), bypass("6"), suspect},
		"a swap during the search":     {publish("1-5"), bypass("6"), during(suspect)},
		"an unfinished snapshot":       {bypass("1-5"), uncover(outbox)},
		"TRUNCATE":                     {withHoles, search, search, truncate, publish("1999"), publish("1001-1901/4 2001-2999/2")},
		"an id is used again":          {publish("1-50"), search, remove("50"), publish("50-51")},
		"a forgotten tally":            {publish("1-5"), search, func(c *connector) { c.recorder.Forget() }},
		"rows that are no events":      {filter, search, addNoise("1-3"), publish("4"), addNoise("5")},
		"a wider filter":               {filter, publish("1"), addNoise("2-3"), search, func(c *connector) { c.noise = nil }, restart},
		"an invalid position":          {bypass("1"), func(c *connector) { c.invalid = errDenied }},
		"a row of another server":      {bypass("1"), during(remove("1"))},
		"a tenant that waits":          {bypass("1"), during(func(*connector) { s.waitingTenant = true })},
		"a table without an index":     {bypass("1"), func(*connector) { s.unindexed = true }},
		"a failed listing":             {bypass("1"), func(*connector) { s.listErr = errDenied }},
	} {
		*s = searcher{}
		scenario(t, name, serial, h, func(t *testing.T, c *connector) {
			c.do(search, search, search)
			expect.Equal(t, "unpublished rows", alarm(c), "")
		})
	}

	*s = searcher{}
	scenario(t, "ids that are no integers", uuids, history{publish("1-5"), bypass("6"), search}, func(t *testing.T, c *connector) {
		expect.Equal(t, "unpublished rows", alarm(c), "")
		expect.Equal(t, "statements", s.statements, 0)
	})

	// A recovery may have published the row before the next stream began.
	*s = searcher{}
	reconnect := func(c *connector) { c.recorder.Load(c.saved, false); c.resume() }
	scenario(t, "the stream ends", serial, history{bypass("1"), during(reconnect), search}, func(t *testing.T, c *connector) {
		expect.Equal(t, "unpublished rows", alarm(c), "")
	})
}

func TestIdleSearchListsNoRow(t *testing.T) {
	s := new(searcher)
	for name, h := range map[string]history{
		"holes":         {withHoles},
		"left-out rows": {leaveOutMany("1-500")},
		"a filter":      {func(*connector) { s.filtered = true }, s.search, withHoles, addNoise("2000-2500")},
	} {
		*s = searcher{}
		scenario(t, name, serial, h, func(t *testing.T, c *connector) {
			c.do(s.search, s.search, s.search)
			expect.Equal(t, "statements", s.statements, 1)
			expect.Equal(t, "rows", s.rows, 0)
		})
	}
}

func TestCommandFindsOnlyCertainUnloggedRows(t *testing.T) {
	for name, tc := range map[string]struct {
		history history
		want    bool
	}{
		"outside the spans": {history{publish("1-5"), bypass("1100")}, true},
		"in a span":         {history{bypass("1100"), withHoles}, true},
		"pending":           {history{withHoles, insert("1100")}, false},
		"deleted since":     {history{bypass("1100"), withHoles, remove("1100")}, false},
		"left out":          {history{leaveOut("1100")}, false},
		"before the tally":  {history{publish("1100"), upgrade, publish("1"), wait(day), publish("2")}, false},
		"a swap in the log": {history{bypass("1100"), suspectInLog}, false},
	} {
		scenario(t, name, serial, tc.history, func(t *testing.T, c *connector) {
			found, _ := evidence.New(c.proverConfig()).FindsUnlogged(t.Context(), (&searcher{c: c}).tables(), c.table, []int64{1100})
			require.Equal(t, "the log certainly lacks a row", found, tc.want)
		})
	}
}
