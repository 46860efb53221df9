package verify

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

//test:tier norace
func TestAnHourReadsTheRecordsNearIt(t *testing.T) {
	t.Parallel()
	const events, expired = 40_000, 9000
	for _, week := range []accountingtest.Week{
		{Shape: accountingtest.Serial, Events: events, Snapshot: true},
		{Shape: accountingtest.Pooled, Events: events},
		{Shape: accountingtest.Random, Events: events},
		{Shape: accountingtest.Random, Events: events, Snapshot: true},
	} {
		t.Run(fmt.Sprint(week.Shape, ", snapshot ", week.Snapshot), func(t *testing.T) {
			t.Parallel()
			w := accountingtest.NewWorld(t)
			week.Fill(w)
			w.ExpireFirst(expired)
			verifyHourFrom := func(n int) compare.Report {
				w.RecordsRead = 0
				since := week.Event(n).Created
				report, err := Run(t.Context(), w.Config, connectorOf(w), Options{Since: since, Until: since.Add(time.Hour)})
				require.NoError(t, "verify", err)
				expect.AtLeast(t, "events", report.Events, 200)
				return report
			}

			report := verifyHourFrom(events / 3)
			expect.Equal(t, "matched events", report.Matched, report.Events)
			expect.Equal(t, "kinds of findings", len(report.Counts), 0)
			expect.AtMost(t, "records", w.RecordsRead, events/20)

			report = verifyHourFrom(events / 10)
			expect.Equal(t, "expired events", report.Counts[compare.Expired], report.Events)
			if week.Shape != accountingtest.Random || !week.Snapshot { // nothing else shows where a snapshot has a random id
				expect.AtMost(t, "records for an expired hour", w.RecordsRead, events/20)
			}

			bypassed := week.Event(events/3 + 2)
			bypassed.Unlogged = true
			w.Add(bypassed)
			report = verifyHourFrom(events / 3)
			want := map[compare.Kind]int64{compare.Missing: 1}
			if week.Snapshot && report.Counts[compare.Expired] == 1 { // it is older than every record, and its span is incomplete
				want = map[compare.Kind]int64{compare.Expired: 1}
			}
			if !maps.Equal(report.Counts, want) {
				t.Errorf("with a row that has bypassed the log: %v, want %v", report.Counts, want)
			}
		})
	}
}

// A recovery or a backdated insert puts a record far from its row's time.
//
//test:tier norace
func TestRecordFarFromItsTimeIsFound(t *testing.T) {
	t.Parallel()
	week := accountingtest.Week{Shape: accountingtest.Random, Events: 30_000}
	w := accountingtest.NewWorld(t)
	week.Fill(w)
	late := week.Event(1005)
	late.Committed = week.Event(week.Events).Committed
	w.Add(late)
	w.Deliver()
	w.ExpireFirst(5000)
	report, err := Run(t.Context(), w.Config, connectorOf(w), Options{Since: late.Created, Until: late.Created.Add(time.Second)})
	require.NoError(t, "verify", err)
	expect.Equal(t, "matched events", report.Matched, 1)
	expect.Equal(t, "kinds of findings", len(report.Counts), 0)
}

func TestProgressIsReportedToTheEnd(t *testing.T) {
	t.Parallel()
	w := accountingtest.NewWorld(t)
	w.Insert(1, 2, 3)
	w.Deliver()
	var finished []string
	progress := func(what string, done, total int64) {
		if done == total {
			finished = append(finished, fmt.Sprint(what, " ", total))
		}
	}
	_, err := Run(t.Context(), w.Config, connectorOf(w), Options{Progress: progress})
	require.NoError(t, "verify", err)
	expect.Equal(t, "finished steps", strings.Join(finished, "; "), "records 3; rows and records compared 6; records checked for order 3")
}
