package purge

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
)

// expectAlarm makes a dry run and a purge, which must both report missing events or both not, and returns the latter.
func (db *fakeDB) expectAlarm(when string, want bool, giveUp ...string) (got TableResult) {
	db.t.Helper()
	for _, dryRun := range []bool{true, false} {
		var err error
		got, err = db.run(Options{OlderThan: week, DryRun: dryRun, GiveUp: giveUp})
		require.NoError(db.t, when, err)
		err = MissingError([]*TableResult{&got})
		if alarm := fault.Is(err, fault.CodeVerifyDiffers); alarm != want {
			db.t.Errorf("%s, dry run %t: the failure is %v, want one: %t", when, dryRun, err, want)
		}
	}
	return got
}

func TestMissingRowsFailAPurgeUntilTheyAreGivenUp(t *testing.T) {
	t.Parallel()
	db := newPublishedDB(t, 4)
	db.change(1, 2, lose)
	got := db.expectAlarm("after the loss", true)
	expectRows(t, db, 1, 2)
	expect.Equal(t, "exit code", fault.ExitCode(MissingError([]*TableResult{&got})), 1)

	db.expectAlarm("with the consent", false, got.Offers[0].Name)
	expectRows(t, db)
}

func TestOtherKeptRowsDoNotFailAPurge(t *testing.T) {
	t.Parallel()
	db := newFakeDB(t, delivered, delivered, delivered, evidence.ReasonPending, evidence.ReasonParked, evidence.ReasonLeftOut, evidence.ReasonSkipped)
	db.rows[1].objection = evidence.Objection{Reason: evidence.ReasonAltered}
	db.rows[2].objection = evidence.Objection{Reason: evidence.ReasonEarlier, KeptFor: "move"}
	db.rows[3].objection = evidence.Objection{Reason: evidence.ReasonMissing, Waivable: true} // a recovery has given it up
	expect.Equal(t, "kept rows", db.expectAlarm("without a loss", false).Kept.Total(), 7)
}

// newYoungLoss returns a table whose rows 2 and 3 are young and known to be missing, and the name of their loss.
func newYoungLoss(t *testing.T) (*fakeDB, string) {
	db := newPublishedDB(t, 4)
	db.change(2, 4, func(row *fakeRow) { row.topic, row.created = "invoices", time.Now() })
	db.change(1, 3, lose)
	both := db.expectAlarm("after the loss", true).Offers
	require.Equal(t, "losses", len(both), 2)

	db.expectAlarm("once the old row is given up", true, both[0].Name)
	expectRows(t, db, 2, 3, 4)
	return db, both[1].Name
}

func TestKnownLossOfYoungRowsFailsAPurge(t *testing.T) {
	t.Parallel()
	db, name := newYoungLoss(t)
	db.change(2, 4, expire)
	got := db.expectAlarm("without an old row", true)
	require.Equal(t, "offers", len(got.Offers), 1)
	expect.Equal(t, "the offer", got.Offers[0].Name, name)

	db.expectAlarm("with the consent", false, name)
	db.expectAlarm("after the consent", false)
	expectRows(t, db, 2, 3, 4)
}

// As in the status of an instance, deleting the rows must not end the alarm.
func TestLossWhoseRowsAreGoneFailsAPurgeUntilItIsGivenUp(t *testing.T) {
	t.Parallel()
	db, name := newYoungLoss(t)
	delete(db.rows, 2)
	delete(db.rows, 3)
	db.expectAlarm("once its rows are gone", true)
	db.expectAlarm("with the consent", false, name)
}
