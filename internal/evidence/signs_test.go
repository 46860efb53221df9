package evidence_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
)

// ago is how long before the end of a scenario something has happened. The zero value is never.
type ago time.Duration

const (
	justNow = ago(time.Nanosecond)
	second  = ago(time.Second)
	minute  = ago(time.Minute)
	hour    = ago(time.Hour)
)

func (a ago) time() time.Time {
	if a == 0 {
		return time.Time{}
	}
	return time.Now().Add(-time.Duration(a))
}

// deleter describes an application, and what outboxd has purged.
type deleter struct {
	purgeAfter     time.Duration // 0 if purging is not continuous
	purged, cutoff ago
	ownEntries     bool // the tables do not match one pattern
	pooledIDs      bool
}

func (d deleter) audit(c *connector) (*audit, evidence.Application) {
	cleanup := evidence.Cleanup{Purged: checkpoint.PurgeNote{At: d.purged.time(), Cutoff: d.cutoff.time()}}
	if d.purgeAfter != 0 {
		cleanup.PurgeAfter = &d.purgeAfter
	}
	app := evidence.Application{
		SavedAt:    time.Now(),
		Entries:    1,
		EntryOf:    func(table string) string { return when(d.ownEntries, table) },
		IDsInOrder: func(string) bool { return !d.pooledIDs },
	}
	if d.ownEntries {
		app.Entries = len(c.tables)
	}
	return c.audit(c.proofWithoutLog(), cleanup), app
}

type signCase struct {
	name    string
	shape   shape
	history history
	deleter deleter
	// These are the fields of evidence.Orphans.
	orphan, oldestKept ago
	amongKept          int64
	want               string
}

func testSigns(t *testing.T, cases []signCase) {
	t.Helper()
	names := map[evidence.Sign]string{
		evidence.NewestRowGone: "newest-gone", evidence.YoungRowsGone: "young-gone", evidence.RecordsLackRows: "orphans", evidence.NoRowsToExamine: "no-rows",
	}
	for _, tc := range cases {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			a, app := tc.deleter.audit(c)
			for range 30 { // the tables are visited in any order
				signs, byAge := a.Deletions(app, evidence.Orphans{Newest: tc.orphan.time(), OldestKept: tc.oldestKept.time(), AmongKept: tc.amongKept})
				var got []string
				for _, s := range signs {
					got = append(got, words(names[s.Sign], when(s.Table != outbox, s.Table), when(s.Recent, "recently")))
				}
				if byAge {
					got = append(got, "by-age")
				}
				require.Equal(t, "signs", strings.Join(got, ", "), tc.want)
			}
		})
	}
}

// cleanedUp is a table whose first 50 rows a job has deleted. The oldest row that is left is about an hour old.
func cleanedUp(more ...step) history {
	return append(history{publish("1-100"), wait(time.Hour), publish("101-400"), remove("1-50")}, more...)
}

func TestCleanUpByAgeIsNoSign(t *testing.T) {
	t.Parallel()
	staying := func(d time.Duration) history { return history{publish("1-20"), publish("21"), remove("1-20"), wait(d)} }
	testSigns(t, []signCase{
		{name: "nothing was deleted", history: history{publish("1-3")}},
		{name: "only another producer's records have no row", history: history{publish("1-3")}, orphan: second},
		{name: "a job deletes the oldest rows", history: cleanedUp(), orphan: hour, want: "by-age"},
		{name: "their records have expired", history: cleanedUp()},
		{name: "a row has stayed for ten minutes", history: staying(10 * time.Minute), orphan: minute, want: "by-age"},
		{name: "no row has stayed that long", history: staying(10*time.Minute - time.Second), orphan: minute, want: "orphans"},
		{name: "only a kept row's record is that old", shape: untimed, history: staying(0), orphan: minute, oldestKept: 10 * minute, want: "by-age"},
		{name: "only the newest orphan is that old", shape: untimed, history: staying(0), orphan: 10 * minute, want: "by-age"},
		{name: "no record is that old", shape: untimed, history: staying(0), orphan: 9 * minute, oldestKept: 9 * minute, want: "orphans"},
		{name: "ten rows were erased too", history: cleanedUp(remove("201-210")), orphan: 2 * minute, amongKept: 10, want: "by-age"},
		{name: "Kafka shows eleven", history: cleanedUp(remove("201-210")), orphan: 2 * minute, amongKept: 11, want: "orphans"},
		{name: "only the tally shows eleven", history: cleanedUp(remove("201-211")), orphan: 2 * minute, amongKept: 1, want: "orphans"},
		{name: "an erased row is newer than the tally", history: cleanedUp(wait(time.Minute)), orphan: second, amongKept: 1, want: "orphans"},
		{
			name: "most young rows are in one span with holes", history: history{publish("1-400 402 1000000-1000058/2 1000100-1000199"), remove("1-20"), wait(time.Hour)},
			orphan: hour, amongKept: 1, want: "orphans",
		},
		{name: "one of two tenants lacks a new row", history: cleanedUp(in("other", cleanedUp(remove("399"))...)), orphan: hour, amongKept: 1, want: "orphans"},
		{name: "the job has reached the gap", history: cleanedUp(remove("51-400"), insert("410")), orphan: hour, want: "orphans, newest-gone recently"},
		{name: "a record shows a kept row of a table without keys", shape: keyless, history: cleanedUp(), orphan: hour, oldestKept: hour, want: "by-age"},
		{name: "no record shows one", shape: keyless, history: cleanedUp(), orphan: hour, want: "orphans"},
		{
			name: "that record may be of another entry", shape: keyless, history: cleanedUp(in("other", publish("1"))),
			deleter: deleter{ownEntries: true}, orphan: hour, oldestKept: hour, want: "orphans",
		},
		{name: "another entry keeps all its rows", history: cleanedUp(in("other", publish("1"))), deleter: deleter{ownEntries: true}, orphan: hour, want: "by-age"},
		{name: "another entry has only young rows", history: cleanedUp(in("other", publish("1"))), deleter: deleter{ownEntries: true}, orphan: minute, want: "by-age"},
	})
}

func TestFewErasedRowsAreNoSign(t *testing.T) {
	t.Parallel()
	erasing := func(rows string, more ...step) history {
		return append(history{publish("1-200"), remove(rows)}, more...)
	}
	testSigns(t, []signCase{
		{name: "ten rows", history: erasing("11-20"), orphan: minute},
		{name: "eleven rows", history: erasing("11-21"), orphan: minute, want: "orphans"},
		{name: "eleven rows in two tables", history: erasing("11-20", in("other", publish("1-200"), remove("11"))), orphan: minute, want: "orphans"},
		{name: "the row before the newest hundred", history: erasing("100"), orphan: minute},
		{name: "the first of the newest hundred", history: erasing("101"), orphan: minute, want: "orphans"},
		{name: "the tally has started over", history: history{publish("1"), truncate, publish("1-200"), remove("11")}, orphan: minute, want: "orphans"},
		{name: "any number of skipped rows", history: erasing("151-200", skip("151-200")), orphan: minute},
		{name: "the ten oldest rows, and an intact table", history: erasing("1-10", in("other", publish("1"))), orphan: minute},
		{name: "the ten oldest rows, and one of another table", history: erasing("1-10", in("other", publish("1-200"), remove("11"))), orphan: minute, want: "orphans"},
		{name: "a skipped text id that nothing names", shape: uuids, history: erasing("200", skip("200")), orphan: minute, want: "orphans, newest-gone recently"},
	})
}

func TestOwnPurgeIsNoSign(t *testing.T) {
	t.Parallel()
	const all = "orphans, newest-gone recently, no-rows"
	emptied := history{publish("1-20"), truncate, wait(time.Hour)}
	continuous := func(purged ago) deleter { return deleter{purgeAfter: time.Minute, purged: purged} }
	testSigns(t, []signCase{
		{name: "something else has emptied the table", history: emptied, orphan: hour, want: all},
		{name: "a purge followed the last commit", history: emptied, deleter: deleter{purged: hour}, orphan: hour},
		{name: "a purge preceded it", history: emptied, deleter: deleter{purged: hour + second}, orphan: hour, want: all},
		{name: "continuous purging has not noted its last two minutes", history: emptied, deleter: continuous(hour + 2*minute), orphan: hour},
		{name: "it ended earlier", history: emptied, deleter: continuous(hour + 2*minute + second), orphan: hour, want: "newest-gone recently"},
		{name: "it has not begun", history: emptied, deleter: continuous(0), orphan: hour, want: "orphans, newest-gone recently"},
		{name: "a time zone may explain the row's age", history: emptied, deleter: deleter{purged: minute, cutoff: 28 * hour}, orphan: hour},
		{name: "the row was too young for the purge", history: emptied, deleter: deleter{purged: minute, cutoff: 28*hour + second}, orphan: hour, want: "newest-gone recently, no-rows"},
	})
}

func TestRowsThatWereTooYoungToPurgeAreASign(t *testing.T) {
	t.Parallel()
	purging := deleter{purgeAfter: 2 * time.Hour, purged: justNow}
	pooled := purging
	pooled.pooledIDs = true
	week := func(deleted string) history {
		return history{publish("1-100"), wait(2 * time.Hour), publish("101-400"), remove(deleted)}
	}
	testSigns(t, []signCase{
		{name: "only old rows are gone", history: week("1-20 41-100"), deleter: purging},
		{name: "ten young rows are gone too", history: week("1-100 201-210"), deleter: purging},
		{name: "eleven are", history: week("1-100 201-211"), deleter: purging, want: "young-gone"},
		{name: "their ids may be those of old rows", history: week("1-100 201-211"), deleter: pooled},
		{name: "the newest row is gone", history: week("1-100 400"), deleter: pooled, want: "young-gone"},
		{name: "all young rows are gone", history: week("1-400"), deleter: purging, want: "young-gone"},
		{name: "another table has lost them", history: history{publish("1"), in("other", week("1-100 201-211")...)}, deleter: purging, want: "young-gone other"},
		{name: "a purge has deleted a few old rows", history: history{in("other", publish("1-5"), wait(3*time.Hour), publish("6-200"), remove("1-5")), publish("1-100"), wait(2 * time.Hour), publish("101-400"), remove("1-100 201-210")}, deleter: purging},
		{name: "the newest row was old enough", history: append(week("1-400"), wait(2*time.Hour-time.Minute)), deleter: purging},
		{name: "it was over a minute too young", history: append(week("1-400"), wait(2*time.Hour-61*time.Second)), deleter: purging, want: "young-gone"},
	})
}

func TestTableWithoutItsNewestRow(t *testing.T) {
	t.Parallel()
	idle := func(d time.Duration) history { return history{publish("1"), truncate, wait(d), insert("2")} }
	// The active tenant's oldest row is four hours old.
	dormant := func(deleted time.Duration) history {
		return history{publish("1"), wait(4*time.Hour - deleted - time.Second), in("dormant", publish("1"), remove("1")), wait(deleted)}
	}
	testSigns(t, []signCase{
		{name: "it was read within a day", history: idle(day - 2*time.Second), want: "newest-gone recently"},
		{name: "it was read a day ago", history: idle(day - time.Second), want: "newest-gone"},
		{name: "another row has its id", shape: untimed, history: history{publish("1-2"), truncate, insert("1-2")}, want: "newest-gone recently"},
		{name: "a dormant tenant's rows have aged out", history: dormant(2*time.Hour + time.Second), want: "by-age"},
		{name: "they were as young as half of the kept ones", history: dormant(2 * time.Hour), want: "newest-gone dormant recently"},
		{name: "the other table has another entry", history: dormant(3 * time.Hour), deleter: deleter{ownEntries: true}, want: "newest-gone dormant recently, no-rows"},
		{name: "a purge explains the dormant tenant's rows", history: dormant(3 * time.Hour), deleter: deleter{purged: minute}},
		{name: "the kept rows have no times", shape: untimed, history: dormant(10 * time.Minute), want: "by-age"},
		{name: "the deleted row has not stayed for ten minutes", shape: untimed, history: dormant(9 * time.Minute), want: "newest-gone dormant recently"},
	})
}

func TestEntryWithoutRowsIsASign(t *testing.T) {
	t.Parallel()
	testSigns(t, []signCase{
		{name: "the table has never had a row", want: "no-rows"},
		{name: "it has only left-out rows", history: history{leaveOut("1-3")}, want: "no-rows"},
		{name: "it has an unread row", history: history{insert("1")}},
		{name: "outboxd is to purge it", deleter: deleter{purgeAfter: time.Hour}},
		{name: "a purge has found it empty", deleter: deleter{purged: minute}, want: "no-rows"},
		{name: "another tenant has rows", history: history{in("other", publish("1")), in("third")}},
		{name: "another entry has rows", history: history{in("other", publish("1"))}, deleter: deleter{ownEntries: true}, want: "no-rows"},
	})
}

// Right after an import, every row that was read is unverified, and the tally of a table without keys cannot find it.
func TestKafkaShowsThatImportedRowsAreStillThere(t *testing.T) {
	t.Parallel()
	imported := func(more ...step) history {
		return append(history{publish("1-3"), truncate, wait(time.Hour)}, more...)
	}
	const gone = "newest-gone recently, no-rows"
	testSigns(t, []signCase{
		{name: "the kept records reach back to it", shape: keyless, history: imported(), oldestKept: hour, want: "no-rows"},
		{name: "they begin later", shape: keyless, history: imported(), oldestKept: hour - second, want: gone},
		{name: "there are none", shape: keyless, history: imported(), want: gone},
		{name: "an orphan is among them", shape: keyless, history: imported(), orphan: hour, oldestKept: hour, want: gone + ", by-age"},
		{name: "they may be another table's", shape: keyless, history: imported(in("other")), oldestKept: hour, want: gone},
		{name: "the tally has keys", history: imported(), oldestKept: hour, want: gone},
		{name: "Kafka was not searched", shape: keyless, history: imported(), deleter: deleter{purgeAfter: time.Minute, purged: 2 * hour}, oldestKept: hour, want: "newest-gone recently"},
	})
}

func TestWhereOrphansMustBeSought(t *testing.T) {
	t.Parallel()
	const zoneMargin = 27 * hour
	keeping := func(d time.Duration) history { return history{publish("1-21"), remove("1-20"), wait(d)} }
	for _, tc := range []struct {
		name         string
		shape        shape
		history      history
		deleter      deleter
		matter       bool
		since        ago
		precedePurge bool
	}{
		{name: "no row is gone", history: history{publish("1-3")}, precedePurge: true},
		{name: "outboxd is purging", history: keeping(time.Hour), deleter: deleter{purgeAfter: time.Hour, purged: minute}, precedePurge: true},
		{name: "only young rows are left", history: keeping(time.Minute), matter: true},
		{name: "an old row is left", history: keeping(time.Hour), matter: true, since: hour + zoneMargin},
		{name: "a purge has followed the rows", history: keeping(time.Hour), deleter: deleter{purged: hour}, matter: true, since: hour, precedePurge: true},
		{name: "a purge has preceded the last", history: keeping(time.Hour), deleter: deleter{purged: hour + second}, matter: true, since: hour + second},
		{
			name: "two entries have old rows", history: append(keeping(time.Hour), in("other", keeping(time.Hour-21*time.Second)...)),
			deleter: deleter{ownEntries: true}, matter: true, since: 2*hour + zoneMargin,
		},
		{name: "the table has no keys", shape: keyless, history: keeping(time.Hour), deleter: deleter{purged: minute}, matter: true, since: minute},
		{name: "the table has had no row since an upgrade", history: history{upgrade}},
		{name: "two tenants have old rows", history: append(keeping(time.Hour), in("other", keeping(time.Hour-21*time.Second)...)), matter: true, since: 2*hour + zoneMargin},
		{name: "the tally began late", history: history{publish("1"), upgrade, publish("2")}, deleter: deleter{purged: justNow}},
		{name: "the tally has started over", history: history{publish("1"), truncate, publish("1"), wait(time.Hour)}, deleter: deleter{purged: minute}, matter: true, since: minute},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			a, app := tc.deleter.audit(c)
			for range 30 { // the tables are visited in any order
				since, matter := a.OrphansMatterSince(app)
				require.Equal(t, "orphans matter", matter, tc.matter)
				require.Equal(t, "since", since.UTC(), tc.since.time().UTC())
			}
			expect.Equal(t, "they precede the purge", a.OrphansPrecedePurge(), tc.precedePurge)
		})
	}
}

func TestRecoveryKnowsWhetherLaterRowsAreGone(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		history history
		want    string
	}{
		{"no row is gone", history{publish("1 3 5")}, ""},
		{"a row of another span is gone", history{publish("1 3 5"), remove("3"), insert("6")}, "1 yes"},
		{"a row of the same span is gone", history{publish("1-3 5"), remove("2")}, "1-3 yes"},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			r := c.recovery(plan{})
			expect.Equal(t, "rows", describe(r.rows, func(row evidence.Row) string { return when(r.LacksLaterRows(row), "yes") }), tc.want)
		})
	}
}

func TestDeletedRowOfASkippedTextIDIsNoSignOnceItIsNamed(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		history history
		saved   bool // the checkpoint names it, and not a dead letter
		skipped bool
	}{
		{"the checkpoint names it", history{skip("2")}, true, true},
		{"a dead letter names it", history{skip("2")}, false, true},
		{"that letter's event was released", history{takeOver("")}, false, false},
	} {
		scenario(t, tc.name, uuids, slices.Concat(history{publish("1-2")}, tc.history, history{remove("2")}), func(t *testing.T, c *connector) {
			if tc.saved {
				c.saved.Skipped = []checkpoint.Skipped{{Table: outbox, ID: string(c.idOf(2))}}
			}
			a, _ := deleter{}.audit(c)
			if !tc.saved {
				a.NameSkipped(outbox, c.idOf(2))
			}
			expect.Equal(t, "an event was skipped", a.AnySkipped(), tc.skipped)
			expect.Equal(t, "a row may be deleted", a.AnyDeleted(func(string) bool { return true }), !tc.skipped)
			expect.Equal(t, "a row of no table may be deleted", a.AnyDeleted(func(string) bool { return false }), false)
		})
	}
}

func TestErasedRowsAreReportedOnlyAsSingleCases(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, deleted   string
		amongKept, want int64
	}{
		{"the tally shows ten", "1-10", 0, 10},
		{"Kafka shows more than the tally", "11", 2, 2},
		{"eleven are a habit", "11-21", 0, 0},
		{"the newest rows lack one", "199", 1, 0},
		{"the table is intact", "", 1, 0},
	} {
		scenario(t, tc.name, serial, history{publish("1-200"), remove(tc.deleted)}, func(t *testing.T, c *connector) {
			a, _ := deleter{}.audit(c)
			expect.Equal(t, "erased rows", a.Erased(evidence.Orphans{AmongKept: tc.amongKept}), tc.want)
		})
	}
}
