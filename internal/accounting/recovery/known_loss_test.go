package recovery

import (
	"regexp"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Row 1 is left out, the topic has lost the month-old rows 2 and 3, and the rows 4 and 5 are in doubt. An automatic
// recovery takes 2 and 3 for delivered, but the command that it suggests must publish them.
func TestAdviceOfAutomaticRecoveryCoversAKnownLoss(t *testing.T) {
	t.Parallel()
	w := accountingtest.NewWorld(t)
	w.Age = 30 * day
	w.InsertUnlogged(1)
	var leftOut source.RowSet
	leftOut.Add([]byte("1"), time.Time{})
	w.Apply(evidence.Started{Table: w.Table.String(), LeftOut: leftOut})
	w.Insert(2, 3)
	w.Age = 0
	w.Insert(4, 5, 6)
	w.Deliver()
	w.Delete(6)
	w.Expire()
	w.Insert(7)
	w.LoseLog()
	var found evidence.Incidents
	found.Add(w.Table.String(), "", &database.Candidate{ID: []byte("2")})
	found.Add(w.Table.String(), "", &database.Candidate{ID: []byte("3")})
	var losses evidence.Losses
	losses.Add(&found)
	must(t, w.Store.SaveLossNote(t.Context(), losses.Encode()))

	_, err := planAutomatic(t, w)
	refusal := fault.As(err)
	if refusal == nil {
		t.Fatalf("error = %v, want a fault", err)
	}
	match := regexp.MustCompile("`outboxd recover --since (\\S+)").FindStringSubmatch(refusal.Fix.String())
	if match == nil {
		t.Fatalf("%q suggests no --since", refusal.Fix)
	}
	since, err := time.Parse(time.RFC3339, match[1])
	must(t, err)
	rows, err := planCommand(t, w, Choices{Since: since, AcceptGapReason: acceptedLoss, AllowReorder: true})
	must(t, err)
	expect.Equal(t, "rows that the suggested command publishes", rows, 5)
}
