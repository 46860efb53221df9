package verify

import (
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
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

func TestUnusableTemporaryDirectoryIsExplained(t *testing.T) {
	w := accountingtest.NewWorld(t)
	usable := t.TempDir()
	t.Setenv("TMPDIR", filepath.Join(usable, "absent"))
	_, err := Run(t.Context(), w.Config, connectorOf(w), Options{})
	if f := fault.As(spill.Explain(err, "")); f == nil || !strings.Contains(f.Fix, "TMPDIR") {
		t.Fatalf("got %v, want a fault whose fix names TMPDIR", err)
	}
	t.Setenv("TMPDIR", usable)
	if _, err := Run(t.Context(), w.Config, connectorOf(w), Options{}); err != nil {
		t.Errorf("after the fix: %v", err)
	}
}
