package evidence_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
)

var (
	byCounter    = sortkey.Key{Basis: sortkey.Counter, Name: `"id"`}
	byAssignedID = sortkey.Key{Basis: sortkey.AssignedID, Name: `"id"`}
	byTime       = sortkey.Key{Basis: sortkey.Time, Name: `"created"`}
)

// A skimPlan is a plan for a recovery that compares only the two newest rows that were read.
type skimPlan struct {
	key      sortkey.Key
	orderBy  string
	missing  string // the rows without a record
	inLog    string
	unlisted string // the rows that are deleted after the scan
	byCommit bool   // the listing has commit times
}

// skimming is one attempt of such a recovery.
type skimming struct {
	*recovery
	skimmed     string
	unconfirmed string // the skimmed rows whose records had to be sought
	err         error
}

// skim does what package recovery does.
func (c *connector) skim(p skimPlan, limits evidence.SkimLimits) *skimming {
	rules := evidence.RecoveryRules{SkimLimits: limits, RecentRows: 2, OrderBy: p.orderBy, SortKey: func(string) sortkey.Key { return p.key }}
	s := &skimming{recovery: c.newRecovery(plan{rules: rules})}
	s.Audit.ByCommit = func(evidence.Row) bool { return p.byCommit }
	selection, err := s.Skim(c.table, c.scan, nil, nil)
	require.NoError(c.t, "skim", err)
	s.skimmed = c.describe(func(row database.Listed) string { return when(s.WasSkimmed(outbox, &row), "skimmed") })
	skimmed := slices.DeleteFunc(slices.Clone(c.rows), func(row database.Listed) bool { return !s.WasSkimmed(outbox, &row) })
	expect.Equal(c.t, "the number of skimmed rows", s.SkimmedRows(), int64(len(skimmed)))
	isAmong := func(rows string, row database.Listed) bool { return slices.Contains(numbers(rows), int(row.Rank)) }

	for _, listed := range c.rows {
		isListed := selects(selection, listed) && !s.WasSkimmed(outbox, &listed) && !isAmong(p.unlisted, listed)
		if isListed {
			s.add(listed, false)
		}
	}
	for _, listed := range c.selected(p.inLog) {
		s.add(listed, true)
	}
	for _, row := range s.rows {
		if slices.Contains(numbers(p.missing), int(row.Rank)) {
			s.rest = append(s.rest, row)
		} else {
			s.Found(row)
		}
	}
	s.settle()

	s.err = s.ConfirmSkim(func(u *evidence.Unconfirmed) error {
		var rows int64
		s.unconfirmed = c.describe(func(listed database.Listed) string {
			traits, ok := u.TraitsOf(outbox, &listed)
			expect.Equal(c.t, fmt.Sprint("row ", listed.Rank, " is selected for the search"), selects(u.Tables[outbox], listed), ok)
			if !ok {
				return ""
			}
			rows++
			if isAmong(p.missing, listed) {
				row := c.rowOf(listed)
				row.Traits = traits
				u.NoteMissing(row)
			}
			return words("unconfirmed", when(u.Surplus, "surplus"))
		})
		expect.Equal(c.t, "the number of unconfirmed rows", u.Rows, rows)
		return nil
	})
	return s
}

// scan passes the rows in reverse order, with only some of their columns.
func (c *connector) scan(columns []int, take func(*database.Listed) error) error {
	for _, row := range slices.Backward(c.rows) {
		values := make([]source.Value, len(row.Values))
		for _, i := range columns {
			values[i] = row.Values[i]
		}
		row.Values, row.Rank = values, 0
		if err := take(&row); err != nil {
			return err
		}
	}
	return nil
}

func selects(s database.Selection, row database.Listed) bool {
	key := row.Rank
	if s.Times {
		key = row.Made.UnixMicro()
	}
	return s.Column == "" || slices.ContainsFunc(s.Ranges, func(r database.KeyRange) bool { return r.First <= key && key <= r.Last })
}

// String describes the attempt as in "1-8 skimmed; too far".
func (s *skimming) String() string {
	parts := []string{s.skimmed, s.unconfirmed, when(errors.Is(s.err, evidence.ErrCannotSkim), "cannot skim"), when(errors.Is(s.err, evidence.ErrSkimmedTooFar), "too far")}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "; ")
}

func TestWhichRowsAreSkimmed(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		shape   shape
		history history
		plan    skimPlan
		want    string
	}{
		{name: "all but the newest", history: history{publish("1-10"), insert("11")}, plan: skimPlan{missing: "11"}, want: "1-8 skimmed"},
		{name: "their keys are times", shape: uuids, history: history{publish("1-10"), insert("11")}, plan: skimPlan{missing: "11"}, want: "1-8 skimmed"},
		{name: "there are only new ones", history: history{publish("1-2")}},
		{name: "an old row was never read", history: history{publish("1-3"), bypass("4"), publish("5-10")}, want: "1-3 skimmed, 5-8 skimmed"},
		{name: "an old id has a younger row", history: history{publish("1-10"), remove("4"), bypass("4")}, want: "1-3 skimmed, 5-8 skimmed"},
		{name: "an old row was skipped", history: history{publish("1-10"), skip("4")}, want: "1-8 skimmed"},
		{name: "old rows are unverified", history: history{publish("1-3"), takeOver(""), publish("4-10")}, want: "4-8 skimmed"},
		{name: "old rows are in a gap", history: history{publish("1-3"), jump, sealAll, publish("4-10")}, want: "4-8 skimmed"},
		{name: "a gap has held the witness", history: history{publish("1-3"), passOver(""), publish("4-10")}, want: "1-2 skimmed, 4-8 skimmed"},
		{name: "rows were left out, and the last is their witness", history: history{leaveOut("1-4")}, want: "1-3 skimmed"},
		{name: "a row within their bounds was read", history: history{leaveOutMany("1 3-4"), publish("2 5")}, want: "1 skimmed, 3 skimmed"},
		{name: "a listed one lies in a span", history: history{publish("1-2"), func(c *connector) { c.do(apply(evidence.Started{Table: outbox, LeftOut: setOf(c.rows)})) }}, want: "1 skimmed"},
		{name: "a younger row has a left-out id", history: history{leaveOut("1-4"), remove("2"), insert("2")}, want: "1 skimmed, 3 skimmed"},
		{name: "an old row may have been skipped", history: history{publish("1-10"), skip("4"), rewrite(func(t *ledger.Table) { t.Exclusions[0].Rows = ledger.BoundsOf(&t.Exclusions[0].Rows) })}, want: "5-8 skimmed"},
		{name: "a row has no usable id", history: history{publish("1-4 6-10"), insert("5"), func(c *connector) { c.rows[4].Values[0].Data = []byte("x") }}, want: "1-4 skimmed, 6-8 skimmed"},
		{name: "the ids have become text", history: history{publish("1-10"), func(c *connector) { c.table.Columns[0].Kind = source.Text }}},
		{name: "the settings have changed", history: history{publish("1-10"), configure("b")}},
		{name: "the order is by an expression", history: history{publish("1-10")}, plan: skimPlan{orderBy: "lower(id)"}},
		{name: "the order is by a column", history: history{publish("1-10")}, plan: skimPlan{orderBy: `"id", payload`}, want: "1-8 skimmed"},

		{name: "a selected row is not listed", history: history{publish("1-10"), insert("11")}, plan: skimPlan{unlisted: "11"}, want: "1-8 skimmed; cannot skim"},
		{name: "any row may be parked", history: history{publish("1-10"), loseLetter}, want: "1-8 skimmed; cannot skim"},
		{name: "the ids may be reused", shape: untimed, history: history{publish("1-10"), truncate, insert("1-10")}, want: "1-8 skimmed; cannot skim"},
		{name: "a lost row may be among the left-out ones", history: history{leaveOutMany("1 3-4"), insert("2")}, plan: skimPlan{missing: "1-4"}, want: "1-3 skimmed; cannot skim"},
		{name: "the log has a skimmed row", history: history{leaveOutMany("1 3-5"), remove("1"), insert("2")}, plan: skimPlan{inLog: "2"}, want: "2-4 skimmed; too far"},
		{name: "the log has a later row", history: history{publish("1-10"), insert("11")}, plan: skimPlan{inLog: "11", missing: "11"}, want: "1-8 skimmed"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			tc.plan.key = byCounter
			if tc.shape == uuids {
				tc.plan.key = byTime
			}
			expect.Equal(t, "attempt", c.skim(tc.plan, evidence.SkimLimits{}).String(), tc.want)
		})
	}
}

// Whether publishing a missing row reorders depends on the records of the rows that follow it.
func TestRowsAfterAMissingOneAreNotSkimmed(t *testing.T) {
	t.Parallel()
	among := history{publish("1-4"), bypass("5"), publish("6-10")}
	late := func(age time.Duration) history { return history{publish("1-10"), backdate("11", age)} }
	for _, tc := range []struct {
		name          string
		history       history
		plan          skimPlan
		first, second string // attempts
	}{
		{"it is among the old rows", among, skimPlan{key: byCounter, missing: "5"}, "1-4 skimmed, 6-8 skimmed; too far", "1-4 skimmed"},
		{"it precedes them by its time", among, skimPlan{key: byTime, missing: "5"}, "1-4 skimmed, 6-8 skimmed; too far", "1-4 skimmed"},
		{"no key orders the rows", among, skimPlan{missing: "5"}, "1-4 skimmed, 6-8 skimmed", ""},
		{"it is the first recent row", history{publish("1-10")}, skimPlan{key: byCounter, missing: "9"}, "1-8 skimmed", ""},
		{"its time does not matter to a counter", late(time.Hour), skimPlan{key: byCounter, missing: "11"}, "1-8 skimmed", ""},
		{"its time follows the skimmed ones", late(2 * time.Second), skimPlan{key: byTime, missing: "11"}, "1-8 skimmed", ""},
		{"its time is that of the last skimmed one", late(3 * time.Second), skimPlan{key: byTime, missing: "11"}, "1-8 skimmed; too far", "1-7 skimmed"},
		{
			"its time is that of its transaction's start", late(5 * time.Second),
			skimPlan{key: sortkey.Key{Basis: sortkey.TransactionStart, Name: `"created"`}, missing: "11"}, "1-8 skimmed; too far", "1-5 skimmed",
		},
		{
			"a custom order begins with its time", late(5 * time.Second),
			skimPlan{key: sortkey.Key{Basis: sortkey.Custom, ByCreation: true}, orderBy: "created", missing: "11"}, "1-8 skimmed; too far", "1-5 skimmed",
		},
		{"its assigned id and its time follow them", late(0), skimPlan{key: byAssignedID, missing: "11"}, "1-8 skimmed", ""},
		{"its id may come from a pool", late(5 * time.Second), skimPlan{key: byAssignedID, missing: "11"}, "1-8 skimmed; too far", "1-5 skimmed"},
		{"only its assigned id precedes them", history{publish("1-4 6-10"), insert("5")}, skimPlan{key: byAssignedID, missing: "5"}, "1-4 skimmed, 6-8 skimmed; too far", "1-4 skimmed"},
		{"its id has fewer digits", history{publish("1-8 10-13"), insert("9")}, skimPlan{key: byCounter, missing: "9"}, "1-8 skimmed, 10-11 skimmed; too far", "1-8 skimmed"},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			limits := evidence.SkimLimits{}
			expect.Equal(t, "the first attempt", c.skim(tc.plan, limits).String(), tc.first)
			if tc.second != "" {
				expect.Equal(t, "the second attempt", c.skim(tc.plan, limits).String(), tc.second)
			}
		})
	}
}

// The first span of the tally has holes, so only its count and its sum can confirm its rows.
func TestSkimmedRowsOfASpanThatDiffersNeedTheirRecords(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		history       history
		missing       string
		unconfirmed   string // the first such row, and what is known
		skimmedTooFar bool
	}{
		{name: "the span is intact"},
		{name: "purging is working through it", history: history{remove("2")}, unconfirmed: "4 unconfirmed"},
		{name: "a row hides behind a purged one", history: history{remove("2"), backdate("5", time.Hour)}, missing: "5", unconfirmed: "4 unconfirmed", skimmedTooFar: true},
		{name: "it has a surplus", history: history{backdate("5", time.Hour)}, missing: "5", unconfirmed: "2 unconfirmed surplus", skimmedTooFar: true},
	} {
		scenario(t, tc.name, serial, append(history{publish(sparse)}, tc.history...), func(t *testing.T, c *connector) {
			s := c.skim(skimPlan{key: byCounter, missing: tc.missing}, evidence.SkimLimits{})
			first, rest, _ := strings.Cut(s.unconfirmed, "-")
			expect.Equal(t, "unconfirmed rows", words(first, strings.TrimLeft(rest, "0123456789")), tc.unconfirmed)
			expect.Equal(t, "skimmed too far", errors.Is(s.err, evidence.ErrSkimmedTooFar), tc.skimmedTooFar)
		})
	}
}

func TestSkimmedRowsStayDeliveredOrLeftOut(t *testing.T) {
	t.Parallel()
	for name, s := range map[string]shape{"ids": serial, "times": uuids} {
		scenario(t, name, s, history{leaveOut("1-3"), publish("4-10"), insert("11")}, func(t *testing.T, c *connector) {
			key := map[shape]sortkey.Key{serial: byCounter, uuids: byTime}[s]
			attempt := c.skim(skimPlan{key: key, missing: "1-3 11"}, evidence.SkimLimits{})
			require.NoError(t, "skim", attempt.err)
			toPublish := attempt.RowsToPublish(outbox)
			expect.Equal(t, "rows to publish", c.describe(func(row database.Listed) string { return when(selects(toPublish, row), "selected") }), "11 selected")

			attempt.finish()
			c.do(insert("12"))
			got := c.audit(c.proofWithoutLog(), evidence.Cleanup{}).verdicts("", evidence.MayBeGone)
			expect.Equal(t, "verdicts", got, "1-3 excluded/left_out at-start, 4-11 delivered, 12 missing/unlogged")
		})
	}
}

func TestRowThatIsCommittedAfterTheScanIsPublished(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		shape         shape
		tenRows       string
		skimmed, late source.Membership
	}{
		{"the skimmed ids are known", serial, "1-10", source.NotMember, source.Member},
		{"they are not integers", uuids, "1-10", source.MaybeMember, source.Member},
		{"they cannot be remembered", serial, "-5--5 2-10", source.MaybeMember, source.Member}, // as with very many sparse ids
	} {
		scenario(t, tc.name, tc.shape, history{publish(tc.tenRows)}, func(t *testing.T, c *connector) {
			s := c.skim(skimPlan{key: byTime}, evidence.SkimLimits{})
			c.do(insert("11"))
			expect.Equal(t, "a skimmed row is late", s.AddIfLate(outbox, &c.rows[0]), tc.skimmed)
			expect.Equal(t, "the new row is late", s.AddIfLate(outbox, &c.rows[10]), tc.late)
			expect.Equal(t, "it is selected", selects(s.RowsToPublish(outbox), c.rows[10]), true)
		})
	}
}

func TestSkimmedRowsExplainOnlyTheRecordsOfTheirTime(t *testing.T) {
	t.Parallel()
	scenario(t, "one span", serial, history{publish("1-10")}, func(t *testing.T, c *connector) {
		s := c.skim(skimPlan{key: byCounter}, evidence.SkimLimits{})
		for after, want := range map[time.Duration]int64{0: 0, time.Second: 3} {
			got := s.WithoutSkimmed(evidence.Orphans{Newest: time.Now().Add(after), AmongKept: 3, OldestKept: time.Unix(1, 0)})
			expect.Equal(t, "the oldest kept record", got.OldestKept, time.Unix(1, 0))
			expect.Equal(t, fmt.Sprint("orphans until ", after, " after the last commit"), got.AmongKept, want)
		}
	})
}

func TestSkimmingNeedsAnOrderInWhichNewRowsComeLast(t *testing.T) {
	t.Parallel()
	table := &source.Table{Name: outbox, Columns: []source.Column{{Name: "id"}, {Name: "created"}, {Name: "version"}}}
	custom := sortkey.Key{Basis: sortkey.Custom}
	for _, tc := range []struct {
		key     sortkey.Key
		orderBy string
		want    bool
	}{
		{byCounter, "", true},
		{custom, "id", true},
		{custom, "version, id", false},
		{sortkey.Key{Basis: sortkey.Custom, ByCreation: true}, "created", true},
		{sortkey.Key{Basis: sortkey.Custom, ByCreation: true}, "date(created)", false},
	} {
		rules := evidence.RecoveryRules{OrderBy: tc.orderBy, SortKey: func(string) sortkey.Key { return tc.key }}
		expect.Equal(t, fmt.Sprintf("skimming with the order %q", tc.orderBy), rules.MayFollowSkimmed(table, "id"), tc.want)
	}
}

// The table is sorted by its payload column. The skimmed rows have one value there, and the missing row another.
func TestMissingRowMustSortAfterTheSkimmedOnes(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		kind             source.Kind
		skimmed, missing string
		follows          bool
	}{
		{source.Number, "9", "10", true},
		{source.Number, "10", "9", false},
		{source.Number, "10", "9.5", false},
		{source.Number, "9.5", "10", true},
		{source.Number, "9.5", "9.50", false},
		{source.Number, "1", "-20", false},
		{source.Number, "-20", "1", true},
		{source.Number, "1", "", false},
		{source.Text, "9", "10", false},
		{source.Text, "10", "9", true},
	} {
		name := fmt.Sprintf("%q after %q of kind %v", tc.missing, tc.skimmed, tc.kind)
		scenario(t, name, serial, history{insert("1-11")}, func(t *testing.T, c *connector) {
			c.table.Columns[2].Kind = tc.kind
			for _, row := range c.rows {
				row.Values[2].Data = []byte(tc.skimmed)
			}
			c.rows[10].Values[2].Data = []byte(tc.missing)
			c.log = c.log[:10]
			c.do(read)
			s := c.skim(skimPlan{key: sortkey.Key{Basis: sortkey.Custom}, orderBy: "payload", missing: "11"}, evidence.SkimLimits{})
			expect.Equal(t, "attempt", s.String(), "1-8 skimmed"+when(!tc.follows, "; too far"))
		})
	}
}

func TestCommitTimeDecidesWhetherAMissingRowFollowsTheSkimmedOnes(t *testing.T) {
	t.Parallel()
	for age, want := range map[time.Duration]error{time.Second: nil, 2 * time.Second: evidence.ErrSkimmedTooFar} {
		scenario(t, age.String(), serial, history{publish("1-10"), backdate("11", age)}, func(t *testing.T, c *connector) {
			expect.Equal(t, "result", c.skim(skimPlan{key: byCounter, missing: "11", byCommit: true}, evidence.SkimLimits{}).err, want)
		})
	}
}

// One span with holes has both skimmed and compared rows, because the recovery's limit divides it.
func TestComparedRowsCanConfirmTheSkimmedOnesOfTheirSpan(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		history history
		missing string
		want    string // the finding for row 5, unless Kafka is searched
	}{
		{"all read rows have records", nil, "5", "missing/unlogged"},
		{"one is parked", history{park("6")}, "5-6", "missing/unlogged"},
		{"one is parked and has a record", history{park("6")}, "5", "missing/unlogged"},
		{"one has no record", nil, "5-6", "unknown/unlogged"},
	} {
		scenario(t, tc.name, serial, append(history{publish("2-2000/2"), backdate("5", time.Hour)}, tc.history...), func(t *testing.T, c *connector) {
			plan, limits := skimPlan{key: byCounter, missing: tc.missing}, evidence.SkimLimits{}
			require.Equal(t, "the first attempt", c.skim(plan, limits).err, evidence.ErrSkimmedTooFar)
			s := c.skim(plan, limits)
			expect.Equal(t, "skimmed rows", s.skimmed, "2-4 skimmed")
			expect.Equal(t, "finding", label(s.Examine(s.rest[0], evidence.NotSearched).Verdict), tc.want)
			expect.Equal(t, "finding after a search", label(s.Examine(s.rest[0], evidence.MayBeGone).Verdict), "unknown/unlogged")
		})
	}
}

func TestSkimOmitsRowsThatAreNoEvents(t *testing.T) {
	t.Parallel()
	scenario(t, "one of them is old", serial, history{publish("1-10")}, func(t *testing.T, c *connector) {
		r := c.newRecovery(plan{rules: evidence.RecoveryRules{RecentRows: 2}})
		_, err := r.Skim(c.table, c.scan, []string{"payload"}, func(row *source.Row) bool { return string(row.Values[2].Data) != "3" })
		require.NoError(t, "skim", err)
		expect.Equal(t, "skimmed rows", r.SkimmedRows(), 7)
		expect.Equal(t, "an event's id is among them", r.SkimmedIDs(outbox).Contains(2), true)
		expect.Equal(t, "the other id is", r.SkimmedIDs(outbox).Contains(3), false)
	})
}

func TestListingAfterASkimHasTheRowsThatCommitMeanwhile(t *testing.T) {
	t.Parallel()
	for rows, want := range map[string]string{"1-10": "9-11 listed", "1-2": "1-11 listed"} {
		scenario(t, rows, serial, history{publish(rows)}, func(t *testing.T, c *connector) {
			r := c.newRecovery(plan{rules: evidence.RecoveryRules{RecentRows: 2}})
			selection, err := r.Skim(c.table, c.scan, nil, nil)
			require.NoError(t, "skim", err)
			c.do(insert("11"))
			expect.Equal(t, "rows", c.describe(func(row database.Listed) string { return when(selects(selection, row), "listed") }), want)
			expect.Equal(t, "all rows are listed for publishing", r.RowsToPublish(outbox).Column == "", r.SkimmedRows() == 0)
		})
	}
}

func TestSkimmedLeftOutRowsStaySoBesideAReusedID(t *testing.T) {
	t.Parallel()
	scenario(t, "one of two", uuids, history{leaveOut("1-2"), remove("2"), insert("2")}, func(t *testing.T, c *connector) {
		s := c.skim(skimPlan{key: byTime, missing: "1-2"}, evidence.SkimLimits{})
		require.Equal(t, "attempt", s.String(), "1 skimmed")
		s.finish()
		expect.Equal(t, "the row is excluded as", c.state().ExcludedAs(outbox, c.idOf(1)), evidence.ReasonLeftOut)
	})
}

func TestCounterBesideTextIDsOrdersTheSkimmedRows(t *testing.T) {
	t.Parallel()
	scenario(t, "the missing row has the highest number", uuids, history{publish("1-10"), insert("11")}, func(t *testing.T, c *connector) {
		c.table.Columns[2].Kind = source.Number
		key := sortkey.Key{Basis: sortkey.Counter, Name: `"payload"`}
		expect.Equal(t, "attempt", c.skim(skimPlan{key: key, missing: "11"}, evidence.SkimLimits{}).String(), "1-8 skimmed")
	})
}

func TestAssignedIDAloneOrdersATableWithoutTimes(t *testing.T) {
	t.Parallel()
	scenario(t, "the missing row has the highest id", untimed, history{publish("1-10"), insert("11")}, func(t *testing.T, c *connector) {
		expect.Equal(t, "attempt", c.skim(skimPlan{key: byAssignedID, missing: "11"}, evidence.SkimLimits{}).String(), "1-8 skimmed")
	})
}

func TestLateRowWithAnOldIDIsPublished(t *testing.T) {
	t.Parallel()
	scenario(t, "its id lies among the skimmed ones", untimed, history{publish(sparse)}, func(t *testing.T, c *connector) {
		s := c.skim(skimPlan{key: byCounter}, evidence.SkimLimits{})
		c.do(insert("3"))
		expect.Equal(t, "it is late", s.AddIfLate(outbox, &c.rows[1]), source.Member)
	})
}
