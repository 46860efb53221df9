package ledger

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const table = "public.outbox"

var noon = time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)

func rows(created time.Time, ids ...string) (s source.RowSet) {
	for _, id := range ids {
		s.Add([]byte(id), created)
	}
	return s
}

func started() *Ledger {
	l := &Ledger{}
	l.Start(database.TableStart{Table: table})
	return l
}

// reload returns what the next process would see.
func reload(t *testing.T, text string) *Ledger {
	t.Helper()
	l, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// expectMatch compares the strongest exclusion of each row.
func expectMatch(t *testing.T, l *Ledger, created time.Time, want map[string]Match) {
	t.Helper()
	for id, m := range want {
		got := l.Lookup(table, []byte(id), created)
		if got = (Match{Kind: got.Kind, Listed: got.Listed, Accepted: got.Accepted}); got != m {
			t.Errorf("row %s: got %+v, want %+v", id, got, m)
		}
	}
}

func TestFormatIsStable(t *testing.T) {
	t.Parallel()
	stored, err := os.ReadFile("testdata/ledger.json")
	if err != nil {
		t.Fatal(err)
	}
	want := &Ledger{Tables: map[string]*Table{
		table: {Recorded: true, Exclusions: []Exclusion{
			{Kind: Unverified, At: noon, Rows: source.RowSet{Partial: true, MaxID: new(int64(20)), Except: rows(noon, "19").IDs}},
			{Kind: LeftOut, At: noon, Rows: rows(noon, "1", "2", "3")},
			{Kind: Gap, At: noon, Reason: "checkpoint set: restored", Rows: rows(noon, "3", "4", "30"), Accepted: true},
			{Kind: Skipped, At: noon, Rows: rows(time.Time{}, "30", "abc", "\xff\x00")},
		}},
		"public.clean": {Recorded: true},
		"public.older": {Exclusions: []Exclusion{{Kind: Gap, At: noon, Rows: unknownRows()}}},
	}}
	got := reload(t, string(stored))
	text := want.EncodeFor(nil)
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("the stored ledger is read as\n%s\nwant\n%s", got.EncodeFor(nil), text)
	}
	if text != strings.TrimSpace(string(stored)) {
		t.Fatalf("the stored format has changed; encoded as\n%s", text)
	}
	expectMatch(t, got, noon, map[string]Match{
		"1": {Kind: LeftOut, Listed: true}, "4": {Kind: Gap, Listed: true, Accepted: true}, "5": {Kind: Unverified}, "19": {}, "21": {},
		"30": {Kind: Skipped, Listed: true}, "0xff00": {Kind: Skipped, Listed: true},
	})
}

func TestUnrecordedTableIsUnverified(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"", `{"tables":{"public.outbox":null}}`, `{"tables":{"other":{"recorded":true}}}`} {
		l := reload(t, text)
		l.AddGap("")
		expectMatch(t, l, noon, map[string]Match{"1": {Kind: Unverified}})
		l.Skip(table, []byte("2"))
		expectMatch(t, reload(t, l.EncodeFor(nil)), noon, map[string]Match{"1": {Kind: Unverified}, "2": {Kind: Skipped, Listed: true}})
	}
}

func TestUnknownContentIsRejected(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"{", `{"tables":{"t":{"recorded":true,"held":[1]}}}`, `{"tables":{"t":{"exclusions":[{"rows":{"ids":"!"}}]}}}`} {
		if _, err := Parse(text); err == nil {
			t.Errorf("%s was accepted", text)
		}
	}
}

func TestTableAddedAgainKeepsExclusions(t *testing.T) {
	t.Parallel()
	l := &Ledger{}
	l.Start(database.TableStart{Table: table, LeftOut: rows(noon, "1")})
	l.Skip(table, []byte("2"))
	l.Start(database.TableStart{Table: table, LeftOut: rows(noon, "4")})
	l.Start(database.TableStart{Table: table})
	expectMatch(t, l, noon, map[string]Match{"1": {Kind: LeftOut, Listed: true}, "2": {Kind: Skipped, Listed: true}, "3": {}, "4": {Kind: LeftOut, Listed: true}})
}

func TestSeal(t *testing.T) {
	t.Parallel()
	leftOut := func(l *Ledger) {
		l.Start(database.TableStart{Table: table, LeftOut: source.RowSet{Partial: true, IDs: rows(noon, "1").IDs, Except: rows(noon, "2").IDs}})
	}
	gap := func(l *Ledger) { l.AddGap("") }
	for name, c := range map[string]struct {
		record  func(*Ledger)
		current source.RowSet
		want    map[string]Match
	}{
		"gap":                      {gap, rows(noon, "1", "3"), map[string]Match{"1": {Kind: Gap, Listed: true}, "2": {}, "4": {}}},
		"empty table":              {gap, source.RowSet{}, map[string]Match{"1": {}}},
		"unknown id":               {func(l *Ledger) { l.Skip(table, nil) }, rows(noon, "1"), map[string]Match{"1": {Kind: Gap, Listed: true}, "2": {}}},
		"unknown start":            {func(l *Ledger) { l.Start(database.TableStart{Table: table, Unknown: true}) }, rows(noon, "1"), map[string]Match{"1": {Kind: Unverified, Listed: true}, "2": {}}},
		"left out":                 {leftOut, rows(noon, "1", "2", "3"), map[string]Match{"1": {Kind: LeftOut, Listed: true}, "2": {}, "3": {Kind: LeftOut}, "4": {}}},
		"left out, without bounds": {leftOut, rows(time.Time{}, "1", "a"), map[string]Match{"1": {Kind: LeftOut, Listed: true}, "a": {Kind: Unverified, Listed: true}, "b": {}}},
	} {
		t.Run(name, func(t *testing.T) {
			l := started()
			c.record(l)
			l.Seal(nil)
			l.Seal(map[string]source.RowSet{table: unknownRows()})
			l = reload(t, l.EncodeFor(nil))
			if got := l.Unsealed(); !slices.Equal(got, []string{table}) {
				t.Fatalf("unsealed tables: got %v, want %s: %s", got, table, l.EncodeFor(nil))
			}
			if l.Lookup(table, []byte("999"), noon).Kind == "" {
				t.Fatalf("a later row is not excluded before sealing: %s", l.EncodeFor(nil))
			}
			if l.Seal(map[string]source.RowSet{table: c.current}); len(l.Unsealed()) > 0 {
				t.Errorf("not sealed: %s", l.EncodeFor(nil))
			}
			expectMatch(t, reload(t, l.EncodeFor(nil)), noon, c.want)
		})
	}
}

func TestManySkipsStayBoundedAndExcluded(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		id           func(int) []byte
		n            int
		laterCovered bool
	}{
		"integers": {func(i int) []byte { return fmt.Append(nil, int64(i)<<30) }, 50_000, false},
		"text":     {func(i int) []byte { return fmt.Append(nil, "e", i) }, 40_000, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := started()
			for i := range c.n {
				l.Skip(table, c.id(i))
			}
			text := l.EncodeFor(nil)
			l = reload(t, text)
			if len(text) > MaxBytes {
				t.Errorf("the ledger has %d bytes, want at most %d", len(text), MaxBytes)
			}
			if !strings.Contains(text, `"partial"`) {
				t.Errorf("no set was widened: %.200s", text)
			}
			for i := range c.n {
				if l.Lookup(table, c.id(i), noon).Kind != Skipped {
					t.Fatalf("row %d is not excluded", i)
				}
			}
			l.Skip(table, c.id(c.n))
			further := l.EncodeFor(nil)
			expect.Equal(t, "a further skip changed the ledger", further != text, !c.laterCovered)
			l.Skip(table, c.id(c.n))
			expect.Equal(t, "repeating it changed the ledger", l.EncodeFor(nil) != further, false)
			l.Seal(map[string]source.RowSet{table: {Partial: true, MaxCreated: noon}})
			if m := l.Lookup(table, c.id(c.n+1), noon.Add(time.Second)); m.Kind != "" {
				t.Errorf("a later row is excluded: %+v", m)
			}
		})
	}
}

func TestExclusionsAreMerged(t *testing.T) {
	t.Parallel()
	l, want := started(), map[string]Match{}
	for i := range 300 {
		kind, id := []Kind{LeftOut, Skipped, Gap}[i%3], fmt.Sprint(2*i)
		l.Exclude(table, kind, "", rows(noon, id))
		all := l.Tables[table].Exclusions
		all[len(all)-1].Accepted = i%2 == 0
		want[id], want[fmt.Sprint(2*i+1)] = Match{Kind: kind, Listed: true, Accepted: i%2 == 0}, Match{}
	}
	if l = reload(t, l.EncodeFor(nil)); len(l.Tables[table].Exclusions) != maxExclusions {
		t.Errorf("%d exclusions", len(l.Tables[table].Exclusions))
	}
	expectMatch(t, l, noon, want)
}

type smallStore struct {
	checkpoint.Store
	limit int
}

func (s smallStore) LedgerLimit() int { return s.limit }

func TestEncodeForSmallStore(t *testing.T) {
	t.Parallel()
	l := started()
	var large source.RowSet
	for i := range 2000 {
		large.Add(fmt.Append(nil, "e", i), noon)
	}
	l.Exclude(table, LeftOut, "", large)
	l.Skip(table, []byte("s"))
	for i := range 20 {
		l.Exclude(table, Gap, "a reason", rows(noon.Add(-time.Hour), fmt.Sprint("g", i)))
	}
	later := noon.Add(time.Second)
	if text := l.EncodeFor(smallStore{}); len(text) < 2000*8 {
		t.Errorf("an unknown limit reduced the ledger to %d bytes", len(text))
	}
	text := l.EncodeFor(smallStore{limit: 5000})
	if len(text) > 5000 {
		t.Errorf("%d bytes", len(text))
	}
	expectMatch(t, reload(t, text), noon, map[string]Match{"e7": {Kind: LeftOut}})
	expectMatch(t, reload(t, text), later, map[string]Match{"s": {Kind: Skipped, Listed: true}, "g3": {Kind: Gap, Listed: true}, "new": {}})
	text = l.EncodeFor(smallStore{limit: 500})
	if len(text) > 500 {
		t.Errorf("the ledger has %d bytes, want at most 500: %s", len(text), text)
	}
	expect.Equal(t, "the skipped row at 500 bytes", reload(t, text).Lookup(table, []byte("s"), later).Kind, Skipped)
}

func TestTimeBeyondJSONDoesNotLoseLedger(t *testing.T) {
	t.Parallel()
	l := started()
	l.Exclude(table, LeftOut, strings.Repeat("ü", 1000), rows(noon.AddDate(10_000, 0, 0), "1"))
	expectMatch(t, reload(t, l.EncodeFor(nil)), noon, map[string]Match{"1": {Kind: LeftOut, Listed: true}, "2": {}})
}

func TestDecisionIsNotAboutAYoungerRowWithTheSameID(t *testing.T) {
	t.Parallel()
	var l Ledger
	l.Start(database.TableStart{Table: table, LeftOut: rows(noon, "1", "2")})
	if m := l.Lookup(table, []byte("1"), noon); m != (Match{Kind: LeftOut, Listed: true, LeftOutAtStart: true}) {
		t.Errorf("the row itself: %+v", m)
	}
	if m := l.Lookup(table, []byte("1"), noon.Add(time.Microsecond)); m != (Match{ReusesExcludedID: true}) {
		t.Errorf("a younger row: %+v", m)
	}
}

func TestSuspectedGapIsNarrowedOrRemoved(t *testing.T) {
	t.Parallel()
	for _, unaccounted := range []source.RowSet{{}, rows(noon, "2")} {
		var l Ledger
		l.Start(database.TableStart{Table: table})
		l.Start(database.TableStart{Table: table, Unknown: true, Supplement: true})
		if !l.HasUnsealedGaps() {
			t.Fatalf("the gap is sealed already: %s", l.EncodeFor(nil))
		}
		if !l.Lookup(table, []byte("1"), noon).InGap {
			t.Fatalf("the gap does not apply to row 1: %s", l.EncodeFor(nil))
		}
		l.SealGaps(map[string]Unaccounted{table: {Rows: unaccounted}})
		expect.Equal(t, "row 1 is in a gap", l.Lookup(table, []byte("1"), noon).InGap, false)
		expect.Equal(t, "row 2 is in a gap", l.Lookup(table, []byte("2"), noon).InGap, !unaccounted.Empty())
		expect.Equal(t, "a gap remains", l.HasGapSince(table, time.Time{}), !unaccounted.Empty())
	}
}
