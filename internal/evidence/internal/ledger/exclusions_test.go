package ledger

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

var monday = time.Date(2026, 3, 2, 0, 0, 0, 0, time.UTC)

// listing returns a set that lists ids.
func listing(ids ...string) (rows source.RowSet) {
	for _, id := range ids {
		rows.Add([]byte(id), time.Time{})
	}
	return rows
}

// scattered lists n ids, no two of which are consecutive.
func scattered(prefix string, n int) (rows source.RowSet) {
	for i := range n {
		rows.Add([]byte(prefix+strconv.Itoa(2*i)), time.Time{})
	}
	return rows
}

func within(highest int64) source.RowSet { return source.RowSet{Partial: true, MaxID: &highest} }

func anyRow() source.RowSet { return source.RowSet{Partial: true} }

func anyRowBut(id string) source.RowSet {
	return source.RowSet{Partial: true, Except: listing(id).IDs}
}

func ledgerWith(exclusions ...Exclusion) *Ledger {
	return &Ledger{Tables: map[string]*Table{"t": {Recorded: true, Exclusions: exclusions}}}
}

func lookUpID(l *Ledger, id string) Match { return l.Lookup("t", []byte(id), time.Time{}) }

func reparsed(t *testing.T, l *Ledger) *Ledger {
	t.Helper()
	parsed, err := Parse(l.EncodeFor(nil))
	require.NoError(t, "parse", err)
	return parsed
}

// storeOf is a store with room for a ledger of that many bytes.
type storeOf struct {
	checkpoint.Store
	bytes int
}

func (s storeOf) LedgerLimit() int { return s.bytes }

// shrinkByAByte makes a ledger give up as little as it can.
func shrinkByAByte(l *Ledger) { l.EncodeFor(storeOf{bytes: len(l.EncodeFor(nil)) - 1}) }

func TestFirmestExclusionDescribesARow(t *testing.T) {
	t.Parallel()
	weakestFirst := []Exclusion{
		{Kind: Unverified, Rows: anyRow()},
		{Kind: Unverified, Rows: listing("1")},
		{Kind: Gap, Rows: anyRow()},
		{Kind: Unverified, Rows: within(1), Accepted: true},
		{Kind: Gap, Rows: listing("1"), Accepted: true},
		{Kind: Skipped, Rows: listing("1")},
	}
	for i, weaker := range weakestFirst {
		for _, firmer := range weakestFirst[i+1:] {
			want := lookUpID(ledgerWith(firmer), "1")
			want.InGap = want.InGap || (weaker.Kind == Gap && !weaker.Accepted)
			expect.Equal(t, "match with the firmer one last", lookUpID(ledgerWith(weaker, firmer), "1"), want)
			expect.Equal(t, "match with the firmer one first", lookUpID(ledgerWith(firmer, weaker), "1"), want)
		}
	}
}

func TestEarlierOfTwoEquallyFirmExclusionsDescribesARow(t *testing.T) {
	t.Parallel()
	l := ledgerWith(Exclusion{Kind: LeftOut, Rows: within(5)}, Exclusion{Kind: Skipped, Rows: within(5)})
	expect.Equal(t, "match", lookUpID(l, "1"), Match{Kind: LeftOut, LeftOutAtStart: true})
}

func TestAnyRowOfAnUnknownTableIsUnverified(t *testing.T) {
	t.Parallel()
	expect.Equal(t, "match", lookUpID(&Ledger{}, "1"), Match{Kind: Unverified, Unbounded: true})
}

func TestGapIsAddedUnlessAnEqualOneIsOpen(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name     string
		existing Exclusion
		reason   string
		added    bool
	}{
		{"only the text differs", Exclusion{Kind: Gap, Rows: anyRow(), Reason: "a"}, "b", false},
		{"the kind differs", Exclusion{Kind: Unverified, Rows: anyRow()}, "", true},
		{"the rows differ", Exclusion{Kind: Gap, Rows: within(1)}, "", true},
		{"the other was accepted", Exclusion{Kind: Gap, Rows: anyRow(), Accepted: true}, "", true},
		{"the other is a suspicion", Exclusion{Kind: Gap, Rows: anyRow(), Reason: suspectedReason}, "", true},
		{"the other is about a child", Exclusion{Kind: Gap, Rows: anyRow(), Reason: childReason}, "", true},
		{"both are suspicions", Exclusion{Kind: Gap, Rows: anyRow(), Reason: unexaminedReason}, suspectedReason, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := ledgerWith(tc.existing)
			l.Exclude("t", Gap, tc.reason, source.RowSet{Partial: true, Count: 7})
			expect.Equal(t, "it is added", len(l.Tables["t"].Exclusions) == 2, tc.added)
		})
	}
}

func TestLongReasonIsCutBeforeACharacter(t *testing.T) {
	t.Parallel()
	l := ledgerWith()
	l.AddGap("x" + strings.Repeat("é", 200))
	expect.Equal(t, "reason", l.Tables["t"].Exclusions[0].Reason, "x"+strings.Repeat("é", 99))
}

func TestSkipJoinsAListThatHasRoom(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name       string
		skipped    source.RowSet
		exclusions int
		listed     bool
	}{
		{"the list has room for one", scattered("", source.MaxRowSetSize-1), 1, true},
		{"it is full", scattered("", source.MaxRowSetSize), 2, true},
		{"there is only a bound", within(9), 2, true},
		{"a set with a bound lists it", source.RowSet{Partial: true, MaxID: new(int64(9)), IDs: listing("99999").IDs}, 1, true},
		{"any row counts as skipped", anyRow(), 1, false},
		{"any other row does", anyRowBut("99999"), 2, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := ledgerWith(Exclusion{Kind: Skipped, Rows: tc.skipped})
			l.Skip("t", []byte("99999"))
			expect.Equal(t, "exclusions", len(l.Tables["t"].Exclusions), tc.exclusions)
			expect.Equal(t, "kind", lookUpID(l, "99999").Kind, Skipped)
			expect.Equal(t, "the id is listed", lookUpID(l, "99999").Listed, tc.listed)
		})
	}
}

func TestWhatEachReportExcludes(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		report database.TableStart
		want   Kind
	}{
		{"left-out rows without a list", database.TableStart{LeftOut: anyRow()}, LeftOut},
		{"more of them", database.TableStart{Supplement: true, LeftOut: anyRow()}, LeftOut},
		{"an adopted table", database.TableStart{Unknown: true, LeftOut: anyRow()}, Unverified},
		{"a swapped table", database.TableStart{Unknown: true, Supplement: true}, Gap},
	} {
		l := ledgerWith()
		tc.report.Table = "t"
		l.Start(tc.report)
		expect.Equal(t, "kind after "+tc.name, lookUpID(l, "1").Kind, tc.want)
	}
}

func TestOnlyAnOpenGapCountsAsOne(t *testing.T) {
	t.Parallel()
	l := ledgerWith(
		Exclusion{Kind: Skipped, Rows: listing("1")},
		Exclusion{Kind: Gap, Rows: listing("2"), Accepted: true, Reason: confirmedReason},
		Exclusion{Kind: Gap, Rows: listing("3"), Accepted: true, Reason: childReason},
		Exclusion{Kind: Gap, Rows: listing("4"), Accepted: true, Reason: suspectedReason},
	)
	l.ForgetSuspicions()
	expect.Equal(t, "it has a gap", l.HasGapSince("t", time.Time{}), false)
	expect.Equal(t, "a loss is known", l.Unpublished().Any(), false)
	expect.Equal(t, "exclusions", len(l.Tables["t"].Exclusions), 4)
}

func TestCensusConfirmsOnlyASuspicion(t *testing.T) {
	t.Parallel()
	for reason, want := range map[string]bool{suspectedReason: true, unexaminedReason: true, "checkpoint set": false} {
		l := ledgerWith(Exclusion{Kind: Gap, Rows: anyRow(), Reason: reason})
		l.SealGaps(map[string]Unaccounted{"t": {Rows: listing("1"), Certain: true}})
		expect.Equal(t, "a loss is known for the reason "+reason, l.Unpublished().Any(), want)
		expect.Equal(t, "a census is awaited", l.AwaitsComparison(), false)
	}
}

func TestSealedSuspicionAwaitsNoCensus(t *testing.T) {
	t.Parallel()
	expect.Equal(t, "a census is awaited", ledgerWith(Exclusion{Kind: Gap, Rows: listing("1"), Reason: suspectedReason}).AwaitsComparison(), false)
}

func TestClosingGapsStartsTheRecordOfATable(t *testing.T) {
	t.Parallel()
	l := &Ledger{}
	l.CloseGaps([]string{"t"})
	expect.Equal(t, "match", lookUpID(l, "1"), Match{})
}

func TestHighestLeftOutIDIsThatOfAStart(t *testing.T) {
	t.Parallel()
	l := ledgerWith(Exclusion{Kind: LeftOut, Rows: listing("3")}, Exclusion{Kind: LeftOut, Rows: within(5), Reason: "a filter"}, Exclusion{Kind: Skipped, Rows: listing("7")})
	expect.Equal(t, "id", l.HighestLeftOut()["t"], 3)
}

func TestSealClaimsNoMoreThanIsKnown(t *testing.T) {
	t.Parallel()
	byTime := source.RowSet{Partial: true, MaxCreated: monday}
	for _, tc := range []struct {
		name       string
		exclusions []Exclusion
		current    source.RowSet
		want       Match // of row 1, which was created after monday
		remaining  int
	}{
		{"a gap lists the current rows", []Exclusion{{Kind: Gap, Rows: anyRow()}}, listing("1"), Match{Kind: Gap, Listed: true, InGap: true}, 1},
		{"a skip gets only their bound", []Exclusion{{Kind: Skipped, Rows: anyRow()}}, listing("1"), Match{Kind: Skipped}, 1},
		{"that bound may be a time", []Exclusion{{Kind: Skipped, Rows: anyRow()}}, byTime, Match{}, 1},
		{"an exception stays one", []Exclusion{{Kind: Gap, Rows: anyRowBut("1")}}, listing("1", "2"), Match{}, 1},
		{"without a bound, the list replaces it", []Exclusion{{Kind: Gap, Rows: anyRowBut("x")}}, listing("y"), Match{}, 1},
		{"a sealed exclusion stays as it is", []Exclusion{{Kind: Gap, Rows: listing("1")}, {Kind: Unverified, Rows: anyRow()}}, listing("2"), Match{Kind: Gap, Listed: true, InGap: true}, 2},
		{"an empty table keeps only its gap", []Exclusion{{Kind: Gap, Rows: anyRow()}, {Kind: LeftOut, Rows: anyRow()}}, source.RowSet{}, Match{}, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := ledgerWith(tc.exclusions...)
			l.Seal(map[string]source.RowSet{"t": tc.current})
			expect.Equal(t, "match", l.Lookup("t", []byte("1"), monday.Add(time.Second)), tc.want)
			expect.Equal(t, "exclusions", len(l.Tables["t"].Exclusions), tc.remaining)
			expect.Equal(t, "unsealed tables", len(l.Unsealed()), 0)
		})
	}
}

func TestWhatARemapPutsInDoubt(t *testing.T) {
	t.Parallel()
	id, uuid, filtered := Mapping{RowID: "id"}, Mapping{RowID: "uuid"}, Mapping{RowID: "id", Filtered: true}
	for _, tc := range []struct {
		name       string
		from, to   Mapping
		exclusions []Exclusion
		want       Kind // of any row
	}{
		{"no id is in use", id, uuid, nil, ""},
		{"an accepted gap has ids", id, uuid, []Exclusion{{Kind: Gap, Rows: listing("1"), Accepted: true}}, LeftOut},
		{"an open gap has ids", id, uuid, []Exclusion{{Kind: Gap, Rows: listing("1")}}, Gap},
		{"the filter stays", filtered, filtered, nil, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := ledgerWith(tc.exclusions...)
			l.Tables["t"].Mapping = tc.from
			excluded := l.Remap(map[string]Mapping{"t": tc.to}, false)
			expect.Equal(t, "the table is reported", len(excluded) == 1, tc.want != "")
			expect.Equal(t, "kind", lookUpID(l, "x").Kind, tc.want)
			expect.Equal(t, "altered", l.LookupAltered("t", []byte("x"), time.Time{}), source.NotMember)
		})
	}
}

func TestOnlyAFilterGivesATableARecord(t *testing.T) {
	t.Parallel()
	l := ledgerWith()
	l.Remap(map[string]Mapping{"plain": {RowID: "id"}, "filtered": {RowID: "id", Filtered: true}}, false)
	l.FillMappings(map[string]Mapping{"t": {RowID: "id"}, "filtered": {RowID: "other"}})
	require.Equal(t, "tables", len(l.Tables), 2)
	expect.Equal(t, "the filtered table's mapping", l.Tables["filtered"].Mapping, Mapping{RowID: "id", Filtered: true})
	expect.Equal(t, "the mapping that was unknown", l.Tables["t"].Mapping, Mapping{RowID: "id"})
}

func TestAThousandAlteredRowsAreListed(t *testing.T) {
	t.Parallel()
	for rows, want := range map[int]source.Membership{1000: source.NotMember, 1001: source.MaybeMember} {
		l := ledgerWith()
		l.Tables["t"].Altered = scattered("", rows)
		changed := l.BoundAltered(func(string) source.RowSet { return within(9999) })
		expect.Equal(t, fmt.Sprint("the ledger changes with ", rows), changed, rows > 1000)
		expect.Equal(t, fmt.Sprint("a row among ", rows), l.LookupAltered("t", []byte("1"), time.Time{}), want)
		expect.Equal(t, "a later row", l.LookupAltered("t", []byte("2001"), time.Time{}), source.NotMember)
	}
}

func TestBoundOfAlteredRowsStays(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]time.Time{"an earlier row": monday.Add(-time.Hour), "a later row": monday.Add(time.Hour), "no row": {}} {
		l := ledgerWith()
		l.Tables["t"].Altered = source.RowSet{Partial: true, MaxCreated: monday}
		changed := l.BoundAltered(func(string) source.RowSet { return source.RowSet{Partial: true, MaxCreated: read} })
		expect.Equal(t, "the bound after "+name, l.Tables["t"].Altered.MaxCreated, monday)
		expect.Equal(t, "the ledger changes after "+name, changed, false)
	}
}

func TestAlteredRowsGiveWayFirst(t *testing.T) {
	t.Parallel()
	l := ledgerWith(Exclusion{Kind: Skipped, Rows: scattered("", 100)})
	l.Tables["t"].Altered = scattered("", 50)
	shrinkByAByte(l)
	expect.Equal(t, "the altered row", l.LookupAltered("t", []byte("2"), time.Time{}), source.MaybeMember)
	expect.Equal(t, "the skipped row is listed", lookUpID(l, "2").Listed, true)
}

func TestLargestListWithABoundIsWidenedFirst(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		kept, widened source.RowSet
	}{
		{"the larger one", scattered("", 50), scattered("", 100)},
		{"the one with a bound", scattered("x", 25), scattered("", 50)},
		{"a far larger one without a bound", scattered("", 50), scattered("x", 100)},
		{"a list of exceptions", scattered("", 50), source.RowSet{Partial: true, Except: scattered("x", 100).IDs}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := ledgerWith(Exclusion{Kind: Skipped, Rows: tc.kept}, Exclusion{Kind: Gap, Rows: tc.widened})
			shrinkByAByte(l)
			kept, widened := l.Tables["t"].Exclusions[0].Rows, l.Tables["t"].Exclusions[1].Rows
			expect.Equal(t, "the other is still a list", kept.Partial, false)
			expect.Equal(t, "it has only bounds", widened.IDs.IsZero() && widened.Except.IsZero(), true)
		})
	}
}

func TestLedgerThatJustFitsKeepsItsLists(t *testing.T) {
	t.Parallel()
	l := ledgerWith(Exclusion{Kind: Skipped, Rows: scattered("", 50)})
	text := l.EncodeFor(nil)
	expect.Equal(t, "ledger", l.EncodeFor(storeOf{bytes: len(text)}), text)
}

func TestExclusionsBeyondThirtyTwoAreMergedWithTheirLike(t *testing.T) {
	t.Parallel()
	for _, total := range []int{32, 33} {
		l := ledgerWith(Exclusion{Kind: Gap, Reason: childReason}, Exclusion{Kind: Gap, Rows: within(0)}, Exclusion{Kind: Gap, Rows: listing("1"), Reason: "first"})
		for id := 4; id <= total; id++ {
			l.Exclude("t", Gap, "", listing(strconv.Itoa(id)))
		}
		exclusions := reparsed(t, l).Tables["t"].Exclusions
		require.Equal(t, "exclusions", len(exclusions), 32)
		expect.Equal(t, "the child's reason", exclusions[0].Reason, childReason)
		expect.Equal(t, "the first list's reason", exclusions[2].Reason, "first")
		expect.Equal(t, "its rows", exclusions[2].Rows.IDs.Len(), int64(total-31))
	}
}

func TestOnlyATimeThatJSONCannotHoldIsDropped(t *testing.T) {
	t.Parallel()
	for year, kept := range map[int]bool{-1: false, 0: true, 9999: true, 10000: false} {
		rows := source.RowSet{Partial: true, MaxCreated: time.Date(year, 6, 1, 0, 0, 0, 0, time.FixedZone("", 3600))}
		l := ledgerWith()
		l.Tables["t"].Altered, l.Tables["t"].Periods = rows, []Period{{Rows: rows}}
		var want time.Time
		if kept {
			want = rows.MaxCreated.UTC()
		}
		table := reparsed(t, l).Tables["t"]
		expect.Equal(t, "the bound of the altered rows", table.Altered.MaxCreated, want)
		require.Equal(t, "periods", len(table.Periods), 1)
		expect.Equal(t, "the bound of the period", table.Periods[0].Rows.MaxCreated, want)
	}
}
