package ledger

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
)

func TestSettingsDifferOnlyInWhatBothKnow(t *testing.T) {
	t.Parallel()
	all := Settings{Cluster: "x", Place: "a", IDAt: "header", Format: "raw", Payload: "json"}
	for _, tc := range []struct {
		name                                    string
		a, b                                    Settings
		otherPlace, samePlace, differ, disagree bool
	}{
		{"they are equal", all, all, false, true, false, false},
		{"the cluster", all, Settings{Cluster: "y", Place: "a"}, true, false, true, true},
		{"the topic", all, Settings{Place: "b"}, true, false, true, true},
		{"the id's location", all, Settings{Place: "a", IDAt: "key"}, true, false, true, true},
		{"the format", all, Settings{Place: "a", Format: "envelope"}, false, true, true, true},
		{"the payload's type", all, Settings{Place: "a", Payload: "text"}, false, true, true, false},
		{"one is unknown", all, Settings{}, false, false, false, false},
		{"both are of merged periods", Settings{Place: Other}, Settings{Place: Other}, false, false, false, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			for _, pair := range [][2]Settings{{tc.a, tc.b}, {tc.b, tc.a}} {
				expect.Equal(t, "OtherPlace", pair[0].OtherPlace(pair[1]), tc.otherPlace)
				expect.Equal(t, "SamePlace", pair[0].SamePlace(pair[1]), tc.samePlace)
				expect.Equal(t, "Differ", pair[0].Differ(pair[1]), tc.differ)
				expect.Equal(t, "Disagree", pair[0].Disagree(pair[1]), tc.disagree)
			}
		})
	}
}

func TestPeriodHasRowsIfAnythingHasMoved(t *testing.T) {
	t.Parallel()
	a := Settings{Place: "a"}
	for _, tc := range []struct {
		name          string
		first, second Period
		want          bool
	}{
		{"the lists are equal", Period{Rows: listing("1")}, Period{Rows: listing("1"), Until: monday}, false},
		{"the list has a lower id", Period{Rows: listing("2")}, Period{Rows: listing("1", "2")}, true},
		{"the table has no rows", Period{Rows: within(1)}, Period{Until: monday}, false},
		{"a younger row has the id", Period{Rows: listing("1")}, Period{Rows: source.RowSet{IDs: listing("1").IDs, MaxCreated: monday}}, true},
		{"the bounds are equal", Period{Rows: within(1)}, Period{Rows: within(1)}, false},
		{"the highest id has moved", Period{Rows: listing("1")}, Period{Rows: within(2)}, true},
		{"only the time has", Period{Rows: within(1)}, Period{Rows: within(1), Until: monday}, true},
		{"a list follows the same bounds", Period{Rows: within(1)}, Period{Rows: listing("1")}, false},
	} {
		tc.first.Settings = a
		table := Table{Periods: []Period{tc.first, tc.second}}
		expect.Equal(t, "it has rows if "+tc.name, table.HasRowsIn(1), tc.want)
	}
}

// goThrough gives a table settings such as "a a2 b+", one after the other. The letter is the place, and the digit the
// payload's type. A row was published with those that have a plus sign.
func goThrough(table *Table, history string) *Table {
	var rows []string
	for i, field := range strings.Fields(history) {
		name, hasRow := strings.CutSuffix(field, "+")
		next := Settings{Place: name[:1], Payload: "type" + name[1:]}
		if i == 0 {
			table.Settings = next
		} else {
			table.Change(next, listing(rows...), time.Time{})
		}
		if hasRow {
			rows = []string{strconv.Itoa(i)} // the earlier ones were purged
		}
	}
	return table
}

// describePeriods gives each period's settings as for goThrough, and the number of rows that it lists.
func describePeriods(table *Table) string {
	var periods []string
	for _, p := range table.Periods {
		periods = append(periods, fmt.Sprint(p.Settings.Place, strings.TrimPrefix(p.Settings.Payload, "type"), ":", p.Rows.IDs.Len()))
	}
	return strings.Join(periods, " ")
}

func TestWhichPeriodsAreKept(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, history, want string }{
		{"a format without rows is not", "a a2", ""},
		{"a place without rows is, once", "a b a c", "a:0 b:0"},
		{"four are", "a+ b+ c+ d+ e", "a:1 b:1 c:1 d:1"},
		{"a fifth merges the oldest", "a+ b+ c+ d+ e+ f", "other:2 c:1 d:1 e:1"},
		{"it replaces a first one without rows", "a b+ c+ d+ e+ f", "b:1 c:1 d:1 e:1"},
		{"two of one place are merged first", "a b+ b2+ c+ d+ e", "a:0 bother:2 c:1 d:1"},
	} {
		expect.Equal(t, "periods if "+tc.name, describePeriods(goThrough(&Table{}, tc.history)), tc.want)
	}
}

func TestUnverifiedRowsCountTowardsTheFirstPeriod(t *testing.T) {
	t.Parallel()
	table := &Table{Exclusions: []Exclusion{{Kind: Unverified, Rows: listing("1")}}}
	table.Change(Settings{Place: "a"}, source.RowSet{}, time.Time{})
	require.Equal(t, "periods", describePeriods(goThrough(table, "a a2")), "a:0")
	expect.Equal(t, "it has rows", table.HasRowsIn(0), true)
}

func TestPeriodsGiveWayStepByStep(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, history string
		steps         int
		want          string
	}{
		{"two are merged", "a+ b+ c", 1, "other:51"},
		{"a list becomes a bound", "a+ a2", 1, "a:0"},
		{"a period of the same place is dropped", "a+ a2", 2, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := ledgerWith(Exclusion{Kind: Skipped, Rows: listing("1")})
			goThrough(l.Tables["t"], tc.history)
			l.Tables["t"].Periods[0].Rows.IDs = scattered("", 50).IDs
			for range tc.steps {
				shrinkByAByte(l)
			}
			expect.Equal(t, "periods", describePeriods(l.Tables["t"]), tc.want)
			expect.Equal(t, "the skipped row is listed", lookUpID(l, "1").Listed, true)
		})
	}
}

func TestSharedPeriodHasOneKeyAndTheLatestEnd(t *testing.T) {
	t.Parallel()
	l := &Ledger{}
	for i, name := range []string{"first", "second"} {
		end := monday.Add(time.Duration(i) * time.Hour)
		l.EnsureTable(name).Settings = Settings{Place: "b"}
		l.Tables[name].Periods = []Period{{Settings: Settings{Place: "a"}, Rows: source.RowSet{Partial: true, MaxCreated: end}, Until: end}}
	}
	shrinkByAByte(l)
	l = reparsed(t, l)
	first, second := l.Tables["first"].Periods[0], l.Tables["second"].Periods[0]
	expect.Equal(t, "its end", first.Until, monday.Add(time.Hour))
	expect.Equal(t, "its newest row", first.Rows.MaxCreated, monday.Add(time.Hour))
	expect.Equal(t, "the first table's key", first.Key("first"), second.Key("second"))
}

func TestKeyOfAPeriodHasItsListOnlyIfItLacksBounds(t *testing.T) {
	t.Parallel()
	key := func(rows source.RowSet) string { return (&Period{Rows: rows}).Key("t") }
	expect.Equal(t, "widening changes it", key(listing("1", "3")) != key(within(3)), false)
	expect.Equal(t, "another text id changes it", key(listing("x")) != key(listing("x", "y")), true)
}

func TestPeriodKeepsOnlyItsTimeAfterTheRowIDChanges(t *testing.T) {
	t.Parallel()
	l := ledgerWith()
	var rows source.RowSet
	rows.Add([]byte("1"), monday)
	table := l.Tables["t"]
	table.Mapping, table.Periods = Mapping{RowID: "id"}, []Period{{Rows: rows}}
	l.Remap(map[string]Mapping{"t": {RowID: "seq"}}, false)
	expect.Equal(t, "an old row", table.Periods[0].Contains([]byte("9"), monday), source.MaybeMember)
	expect.Equal(t, "a later row", table.Periods[0].Contains([]byte("1"), monday.Add(time.Second)), source.NotMember)
}

func TestClusterIsGivenToKnownSettingsWithoutOne(t *testing.T) {
	t.Parallel()
	l := ledgerWith()
	table := l.Tables["t"]
	table.Periods = []Period{{}, {Settings: Settings{Place: "a"}}, {Settings: Settings{Place: "a", Cluster: "old"}}}
	l.SetCluster(Cluster{ID: "new"})
	for i, want := range []string{"", "new", "old"} {
		expect.Equal(t, fmt.Sprint("the cluster of period ", i), table.Periods[i].Settings.Cluster, want)
	}
}

func TestSettingsFromBeforeARecoveryAreStoredWithTodaysPayload(t *testing.T) {
	t.Parallel()
	l := ledgerWith()
	l.Tables["t"].Settings, l.Tables["t"].BeforeRecovery = Settings{Place: "b", Payload: "jsonb"}, Settings{Place: "a", Payload: "json"}
	expect.Equal(t, "settings", reparsed(t, l).Tables["t"].Current(Settings{Place: "a"}), Settings{Place: "a", Payload: "jsonb"})
}
