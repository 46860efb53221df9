package recovery

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Kafka has the events 1 to 6, of which some rows are gone.
func TestRefusalNamesARestoreAsFarAsItIsProved(t *testing.T) {
	t.Parallel()
	const sourceSays, seems = "the server was restored", "the database seems to be behind what was published"
	newest, all := []int{5, 6}, []int{1, 2, 3, 4, 5, 6}
	for name, c := range map[string]struct {
		code     string
		gone     []int
		counter  int64
		headline string
	}{
		"the log has gone back":             {fault.CodeDiverged, newest, 6, cmdline.DatabaseIsBehind},
		"the counter has gone back":         {fault.CodePositionLost, newest, 4, cmdline.DatabaseIsBehind},
		"a dump was loaded":                 {fault.CodePublicationLost, newest, 6, seems},
		"a dump was loaded on a new server": {fault.CodeForeign, newest, 6, seems},
		"only the slot is lost":             {fault.CodePositionLost, newest, 6, sourceSays},
		"the application deletes its rows":  {fault.CodeForeign, all, 6, sourceSays},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := accountingtest.NewWorld(t)
			w.Age = 2 * day
			w.Insert(1, 2, 3, 4)
			w.Age = time.Hour
			w.Insert(newest...)
			w.Deliver()
			w.Delete(c.gone...)
			w.Counter = database.IDCounter{Reached: c.counter, Raise: func(id int64) string { return fmt.Sprint("RAISE TO ", id) }}

			report, err := restoredServer{World: w, code: c.code}.run(t, "")
			if !fault.Is(err, fault.CodeDecisionNeeded) {
				t.Fatalf("error = %v, want a refusal", err)
			}
			refusal := fault.As(err)
			expect.Prefix(t, "the headline", refusal.Found, c.headline)
			expect.Equal(t, "the application is blamed", strings.Contains(refusal.Summary(), "the application deletes"), c.headline == sourceSays)
			expect.Contains(t, "the doubts in JSON", strings.Join(report.Doubts, "; "), "the application deletes")
			expect.Contains(t, "the fix", refusal.Fix.String(), "--accept-gap")
		})
	}
}

// withoutPosition is a World that a connector has never read.
type withoutPosition struct{ *accountingtest.World }

func (withoutPosition) PlanRestart(context.Context, source.Position, bool) (database.Restart, error) {
	return database.Restart{}, nil
}

// Each retry of an instance that is held at its first start saves a checkpoint without a position, and deletes it again.
// The command looks at the store twice, and may see either state each time.
func TestAnswerDoesNotDependOnTheRetryOfAFirstStart(t *testing.T) {
	t.Parallel()
	answer := func(before, underLease bool) string {
		w := accountingtest.NewWorld(t)
		w.InsertUnlogged(1)
		setStore := func(retrying bool) {
			must(t, w.Store.Delete(t.Context()))
			if retrying {
				must(t, w.Store.Save(t.Context(), checkpoint.Checkpoint{Name: w.Config.Name, SavedAt: time.Now().UTC()}))
			}
		}
		setStore(before)
		conn := connectorOf(w)
		conn.DB = withoutPosition{w}
		conn.CheckCluster = func(context.Context) error { return nil }
		conn.Fence = func(context.Context) error { setStore(underLease); return nil }
		_, err := Run(t.Context(), w.Config, conn, Options{Yes: true, Dir: t.TempDir(), Progress: noProgress}, zap.NewNop())
		return strings.ReplaceAll(fmt.Sprint(err), w.Config.Checkpoint.String(), "STORE")
	}

	want := answer(false, false)
	expect.Prefix(t, "the answer between two retries", want, "decision_needed: there is no checkpoint")
	expect.Equal(t, "the answer if a retry ends", answer(true, false), want)
	expect.Equal(t, "the answer if a retry is interrupted", answer(false, true), want)
	expect.Equal(t, "the answer if both looks meet a retry", answer(true, true), want)
}
