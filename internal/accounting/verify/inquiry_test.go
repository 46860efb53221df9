package verify

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/base/expect"
)

// Each case begins with the delivered rows 1 and 2.
func TestAnswers(t *testing.T) {
	t.Parallel()
	type world = *accountingtest.World
	for name, c := range map[string]struct {
		then     func(world)
		from, to string
		want     []string // the beginning of each answer
	}{
		"delivered":           {func(world) {}, "2", "2", []string{"Event 2 is delivered: topic outbox.event.order, partition 0, offset 1."}},
		"another spelling":    {func(world) {}, "02", "02", []string{"Event 2 is delivered: "}},
		"expired":             {world.Expire, "2", "2", []string{"Event 2 is delivered (expired from Kafka): "}},
		"purged":              {func(w world) { w.Delete(2) }, "2", "2", []string{"Event 2 is unknown (no such row): a record with this id is at topic outbox.event.order, partition 0, offset 1, but"}},
		"reused id":           {func(w world) { w.Delete(2); w.Insert(2) }, "2", "2", []string{"Event 2 is pending: no instance is reading the log. The record at topic outbox.event.order, partition 0, offset 1 may"}},
		"purged and expired":  {func(w world) { w.Delete(2); w.Expire() }, "2", "2", []string{"Event 2 is unknown (no such row): no record"}},
		"never written":       {func(world) {}, "it's", "it's", []string{`Event "it's" is unknown (no such row): no record`}},
		"pending":             {func(w world) { w.Insert(3) }, "3", "3", []string{"Event 3 is pending: no instance is reading the log."}},
		"pending and deleted": {func(w world) { w.Insert(3); w.Delete(3) }, "3", "3", []string{"Event 3 is pending: "}},
		"missing":             {func(w world) { w.InsertUnlogged(3) }, "3", "3", []string{"Event 3 is missing: the connector has not read it."}},
		"skipped":             {skipRow3, "3", "3", []string{"Event 3 is excluded (skipped"}},
		"skipped and deleted": {func(w world) { skipRow3(w); w.Delete(3) }, "3", "3", []string{"Event 3 is excluded (skipped"}},
		"skipped, reused id":  {func(w world) { w.Insert(3); w.Deliver(); w.Delete(3); skipRow3(w) }, "3", "3", []string{"Event 3 is unknown (skipped): an event with this id was skipped. The record at "}},
		"a short range":       {func(world) {}, "1", "3", []string{"Event 1 is delivered", "Event 2 is delivered", "Event 3 is unknown (no such row)"}},
		"too many":            {func(w world) { w.Insert(3, 4, 5, 6, 7, 8, 9, 10, 11) }, "1", "11", nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := accountingtest.NewWorld(t)
				w.Insert(1, 2)
				w.Deliver()
				c.then(w)
				var got []Answer
				o := Options{FromID: c.from, ToID: c.to, Dir: t.TempDir(), Wait: time.Second, Answers: func(all []Answer) { got = all }}
				if _, err := Run(t.Context(), w.Config, connectorOf(w), o); err != nil {
					t.Fatal(err)
				}
				if len(got) != len(c.want) {
					t.Fatalf("answers = %q, want %q", got, c.want)
				}
				for i, want := range c.want {
					expect.Prefix(t, "answer", got[i].String(), want)
				}
			})
		})
	}
}

func TestAnswersForAggregates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := accountingtest.NewWorld(t)
		add := func(id int, aggregate string, unlogged bool) {
			at := time.Now().Add(time.Duration(id-100) * time.Second)
			w.Add(accountingtest.Event{ID: strconv.Itoa(id), Aggregate: aggregate, Created: at, Committed: at, Unlogged: unlogged})
		}
		const rows = 3 * maxAnswers
		for id := range rows {
			add(id+1, []string{"a", "A"}[id%2], false)
		}
		w.Deliver()
		add(rows+1, "A", true)
		add(rows+2, "a", false)

		var got []Answer
		o := Options{Aggregates: []string{"a", "gone"}, Dir: t.TempDir(), Answers: func(all []Answer) { got = all }}
		report, err := Run(t.Context(), w.Config, connectorOf(w), o)
		if err != nil || len(got) != rows/2+1 {
			t.Fatalf("answers = %v, %v", got, err)
		}
		for i, a := range got[:rows/2] {
			expect.Equal(t, "answer", a.String(), fmt.Sprintf("Event %d is delivered: topic outbox.event.order, partition 0, offset %d.", 2*i+1, 2*i))
			expect.Equal(t, "records", fmt.Sprint(a.Records), fmt.Sprintf("[{outbox.event.order 0 %d false}]", 2*i))
		}
		expect.Prefix(t, "last answer", got[rows/2].String(), "Event 32 is pending")
		expect.Equal(t, "records of the pending event", len(got[rows/2].Records), 0)
		expect.Equal(t, "missing events, of which only another aggregate has one", report.Counts[compare.Missing], 0)
		expect.Equal(t, "aggregates without a row", strings.Join(report.NotFound, " "), "gone")

		o.Aggregates = []string{"A"}
		report, _ = Run(t.Context(), w.Config, connectorOf(w), o)
		expect.Equal(t, "missing events of the other aggregate", report.Counts[compare.Missing], 1)
	})
}

func TestUnusableTemporaryDirectoryIsExplained(t *testing.T) {
	w := accountingtest.NewWorld(t)
	usable := t.TempDir()
	t.Setenv("TMPDIR", filepath.Join(usable, "absent"))
	_, err := Run(t.Context(), w.Config, connectorOf(w), Options{})
	if f := fault.As(spill.Explain(err, "")); f == nil || !strings.Contains(f.Fix.String(), "TMPDIR") {
		t.Fatalf("got %v, want a fault whose fix names TMPDIR", err)
	}
	t.Setenv("TMPDIR", usable)
	if _, err := Run(t.Context(), w.Config, connectorOf(w), Options{}); err != nil {
		t.Errorf("after the fix: %v", err)
	}
}
