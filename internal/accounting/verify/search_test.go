package verify

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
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

// emptiedSegment is a cluster whose search by time finds no record.
type emptiedSegment struct{ *accountingtest.World }

func (c emptiedSegment) Extents(ctx context.Context, topics []string, since time.Time) ([]kafkaconn.Extent, []string, error) {
	if !since.IsZero() {
		since = time.Now().AddDate(1, 0, 0)
	}
	return c.World.Extents(ctx, topics, since)
}

// truncated is a cluster that has lost its last records.
type truncated struct {
	*accountingtest.World
	lost int64
}

func (c truncated) Extents(ctx context.Context, topics []string, since time.Time) ([]kafkaconn.Extent, []string, error) {
	extents, missing, err := c.World.Extents(ctx, topics, since)
	extents[0].Stable -= c.lost
	extents[0].End -= c.lost
	return extents, missing, err
}

// searchCounter is a cluster that counts how often its offsets are listed.
type searchCounter struct {
	*accountingtest.World
	listings int
}

func (c *searchCounter) Extents(ctx context.Context, topics []string, since time.Time) ([]kafkaconn.Extent, []string, error) {
	c.listings++
	return c.World.Extents(ctx, topics, since)
}

//test:tier norace
func TestSinceFindsRecordsThatTheirTimeDoesNotLeadTo(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		events  int
		ahead   time.Duration // of the creation times
		emptied bool
	}{
		"Tokyo's time":                    {events: 2000, ahead: 9 * time.Hour},
		"Tokyo's time, large topic":       {events: 25_000, ahead: 9 * time.Hour},
		"an emptied segment":              {events: 2000, emptied: true},
		"an emptied segment, large topic": {events: 25_000, emptied: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := accountingtest.NewWorld(t)
			last := time.Now().UTC().Add(-4 * time.Hour).Truncate(time.Second)
			event := func(n int) accountingtest.Event {
				at := last.Add(time.Duration(n-c.events) * 10 * time.Second)
				return accountingtest.Event{ID: fmt.Sprint(n), Aggregate: "a", Created: at.Add(c.ahead), Committed: at}
			}
			for n := range c.events {
				w.Add(event(n))
			}
			w.Deliver()
			connector := connectorOf(w)
			if c.emptied {
				connector.Kafka = emptiedSegment{w}
			}
			options := Options{Since: event(c.events - 1000).Created}
			report, err := Run(t.Context(), w.Config, connector, options)
			require.NoError(t, "verify", err)
			expect.Equal(t, "matched events", report.Matched, 1000)
			expect.Equal(t, "kinds of findings", len(report.Counts), 0)

			bypassed := event(c.events)
			bypassed.Unlogged = true
			w.Add(bypassed)
			report, err = Run(t.Context(), w.Config, connector, options)
			require.NoError(t, "verify", err)
			expect.Equal(t, "missing events, once a row has bypassed the log", report.Counts[compare.Missing], 1)
		})
	}
}

// The recent rows are ten minutes apart, so that each is a period of its own.
//
//test:tier norace
func TestSinceReadsOnlyTheRecentRecords(t *testing.T) {
	t.Parallel()
	const old, recent = 25_000, 100
	w := accountingtest.NewWorld(t)
	since := time.Now().UTC().Add(-24 * time.Hour).Truncate(time.Second)
	for n := -old; n < recent; n++ {
		at := since.Add(time.Duration(n) * 10 * time.Minute)
		w.Add(accountingtest.Event{ID: fmt.Sprint(old + n), Aggregate: "a", Created: at, Committed: at})
	}
	w.Deliver()
	connector, cluster := connectorOf(w), &searchCounter{World: w}
	connector.Kafka = cluster
	report, err := Run(t.Context(), w.Config, connector, Options{Since: since})
	require.NoError(t, "verify", err)
	expect.Equal(t, "matched events", report.Matched, recent)
	expect.AtMost(t, "records", w.RecordsRead, 4*recent)
	expect.AtMost(t, "listings of offsets", cluster.listings, 5)
}

// The ids are text and the times have no zone. An event is committed every minute, and retention keeps 12 hours.
func TestSinceWithAShortRetention(t *testing.T) {
	t.Parallel()
	type counts = map[compare.Kind]int64
	const events, expired = 24 * 60, 12 * 60
	for name, c := range map[string]struct {
		ahead time.Duration // of the creation times
		first int           // the first selected event
		want  counts
	}{
		"UTC":                           {0, events - 120, counts{compare.Missing: 120}},
		"Tokyo":                         {9 * time.Hour, events - 120, counts{compare.Missing: 120}},
		"Tokyo, with some expired rows": {9 * time.Hour, expired - 100, counts{compare.Expired: 100}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := accountingtest.NewWorld(t)
			(&accountingtest.Week{Shape: accountingtest.Random}).Fill(w)
			end := time.Now().UTC().Add(-4 * time.Hour).Truncate(time.Second)
			created := func(n int) time.Time { return end.Add(time.Duration(n-events)*time.Minute + c.ahead) }
			for n := range events {
				w.Add(accountingtest.Event{ID: fmt.Sprint("event-", n), Aggregate: "a", Created: created(n), Committed: created(n).Add(-c.ahead)})
			}
			w.Deliver()
			w.ExpireFirst(expired)
			connector := connectorOf(w)
			connector.Kafka = truncated{w, c.want[compare.Missing]}
			report, err := Run(t.Context(), w.Config, connector, Options{Since: created(c.first)})
			require.NoError(t, "verify", err)
			if !maps.Equal(report.Counts, c.want) {
				t.Errorf("counts = %v, want %v", report.Counts, c.want)
			}
		})
	}
}
