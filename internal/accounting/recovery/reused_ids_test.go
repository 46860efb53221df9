package recovery

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/database"
)

// withCounter gives a World a hidden counter, whose statements show their arguments.
func withCounter(w *accountingtest.World) {
	w.Counter = database.IDCounter{
		Hidden: true,
		Raise:  func(last int64) string { return fmt.Sprint("raise above ", last) },
		Renumber: func(r database.Renumbering) []string {
			return []string{fmt.Sprint("above ", r.Published, ": ", r.Condition("id", strings.ToLower))}
		},
	}
}

// addOthers commits new events of another aggregate.
func addOthers(w *accountingtest.World, ids ...int) {
	for i, id := range ids {
		at := time.Now().UTC().Add(time.Duration(i) * time.Millisecond)
		w.Add(accountingtest.Event{ID: strconv.Itoa(id), Aggregate: "b", Created: at, Committed: at})
	}
}

// The ids 1 to 6 are published, and the log is lost.
func TestNoFlagPublishesNewRowsUnderPublishedIDs(t *testing.T) {
	t.Parallel()
	restore := func(w *accountingtest.World) { w.Delete(4, 5, 6); addOthers(w, 4, 5, 6, 7) }
	for name, c := range map[string]struct {
		env       []string
		then      func(*accountingtest.World)
		statement string // "" if the recovery goes ahead
	}{
		"a restore":                {then: restore, statement: "above 6: id >= 4;"},
		"the records have expired": {then: func(w *accountingtest.World) { restore(w); w.Expire() }, statement: "above 6: id >= 4;"},
		"earlier events lie above": {then: func(w *accountingtest.World) { w.Delete(2, 3); addOthers(w, 2, 3) }, statement: "above 6: id >= 2 AND (id > 6 OR created_at >= '2"},
		"they have the same ids":   {then: func(w *accountingtest.World) { addOthers(w, 1, 2) }, statement: "above 6: id >= 1 AND (id > 6 OR created_at >= '2"},
		"the counter is seen to be behind": {statement: "raise above 6;", then: func(w *accountingtest.World) {
			w.Delete(4, 5, 6)
			w.Counter.Hidden, w.Counter.Reached = false, 3
		}},

		"the ids go on":             {then: func(w *accountingtest.World) { w.Delete(4, 5, 6); addOthers(w, 7, 8) }},
		"no counter gives the ids":  {then: func(w *accountingtest.World) { restore(w); w.Counter = database.IDCounter{Hidden: true} }},
		"the setting allows for it": {env: []string{"OUTBOXD_ON_REUSED_IDS=publish"}, then: restore},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := accountingtest.NewWorld(t, c.env...)
			withCounter(w)
			deliverMonth(w)
			c.then(w)
			w.LoseLog()
			_, err := planCommand(t, w, Choices{AcceptGapReason: "restored", AllMissing: true, AllowReorder: true})
			if c.statement == "" {
				expect.NoError(t, "the plan", err)
				return
			}
			if !fault.Is(err, fault.CodeDecisionNeeded) {
				t.Fatalf("got %v, want a refusal", err)
			}
			commands := fault.As(err).Fix.Advice().Commands()
			expect.Contains(t, "the first step", commands[0], c.statement)
			expect.Equal(t, "the second is the recovery", strings.HasPrefix(commands[1], "outboxd recover"), true)
		})
	}
}
