package purge

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
)

// newPublishedDB returns a table of old rows that all have their records.
func newPublishedDB(t *testing.T, rows int) *fakeDB {
	db := newFakeDB(t, slices.Repeat([]evidence.Reason{delivered}, rows)...)
	for _, row := range db.rows {
		row.record, row.topic, row.created = evidence.Present, "orders", time.Now().Add(-2*week)
	}
	return db
}

// change applies a function to the rows from first to last that still exist.
func (db *fakeDB) change(first, last int, apply func(*fakeRow)) {
	for id := first; id <= last; id++ {
		if row := db.rows[id]; row != nil {
			apply(row)
		}
	}
}

func lose(row *fakeRow)   { row.record = evidence.Absent }
func expire(row *fakeRow) { row.record = evidence.MayBeGone }

// mustPurge purges the rows of a week ago.
func (db *fakeDB) mustPurge(giveUp ...string) TableResult {
	db.t.Helper()
	got, err := db.run(Options{OlderThan: week, GiveUp: giveUp})
	require.NoError(db.t, "purge", err)
	return got
}

func TestYoungRowsOfALossOutlastRetention(t *testing.T) {
	t.Parallel()
	// The second size is too much for a list, because every other row is of another topic.
	for _, n := range []int{12, 12000} {
		synctest.Test(t, func(t *testing.T) {
			db := newPublishedDB(t, n)
			db.change(3, n, func(row *fakeRow) { row.created = time.Now() })
			db.change(1, n-2, lose)
			for id := 2; id <= n; id += 2 {
				db.rows[id].topic, db.rows[id].record = "invoices", evidence.Present
			}
			expectKept(t, db.mustPurge().Kept, Counts{Missing: 1})

			time.Sleep(2 * week)
			db.change(1, n, expire)
			got := db.mustPurge()
			expectKept(t, got.Kept, Counts{Missing: int64(n/2 - 1)})
			expect.Equal(t, "the later row of the topic is kept", db.rows[n-1] != nil, false)
			expect.AtMost(t, "bytes of the note", len(db.lossNote), 400)

			db.rows[1].record = evidence.Present // it was replayed
			expect.Equal(t, "deleted after a replay", db.mustPurge().Deleted, 1)
			expectKept(t, db.mustPurge(got.Offers[0].Name).Kept, Counts{})
			expectRows(t, db)
		})
	}
}

func TestConsentCoversNoLaterAccident(t *testing.T) {
	t.Parallel()
	db := newPublishedDB(t, 6)
	db.change(3, 6, func(row *fakeRow) { row.created = time.Now() })
	db.change(1, 4, lose)
	dryRun, err := db.run(Options{OlderThan: week, DryRun: true})
	require.NoError(t, "dry run", err)
	expect.Equal(t, "the note after a dry run", db.lossNote, "")
	name := dryRun.Offers[0].Name

	_, err = db.run(Options{OlderThan: week, GiveUp: []string{name + "0"}})
	expect.Equal(t, "a mistyped name is refused", fault.Is(err, fault.CodeConfig), true)
	_, err = db.run(Options{GiveUp: []string{name}, OnlyGiveUp: true})
	require.NoError(t, "give up", err)
	expectRows(t, db, 1, 2, 3, 4, 5, 6)

	db.change(1, 6, func(row *fakeRow) { row.record, row.created = evidence.Absent, row.created.Add(-2*week) })
	db.change(3, 4, func(row *fakeRow) { row.created = row.created.Add(2 * week) })
	got := db.mustPurge(name) // as in a scheduled job
	expectRows(t, db, 3, 4, 5, 6)
	expectKept(t, got.Kept, Counts{Missing: 2})
	expect.Equal(t, "the later loss has the same name", got.Offers[0].Name == name, false)
}

// Every other row is of another topic, so the loss is too much for a list. A later loss of row 5 is within its bounds.
func TestConsentCoversThePrintedBounds(t *testing.T) {
	t.Parallel()
	const rows = 4000
	db := newPublishedDB(t, rows)
	created := time.Date(2020, 1, 2, 3, 0, 0, 0, time.UTC)
	for id, row := range db.rows {
		row.created = created.Add(time.Duration(id) * time.Second)
		if id%2 == 0 {
			row.topic = "invoices"
		} else {
			lose(row)
		}
	}
	lostLater := []int{1, 5, 6, rows - 1}
	for _, id := range lostLater {
		db.rows[id].record, db.rows[id].locks = evidence.Present, 1 // so that the first purge leaves the row
	}
	name := db.mustPurge().Offers[0].Name
	var bounds string
	_, err := db.run(Options{GiveUp: []string{name}, OnlyGiveUp: true, OnGiveUp: func(o evidence.Offer) { bounds = o.Bounds().String() }})
	require.NoError(t, "give up", err)
	expect.Contains(t, "the bounds", bounds, `topic "orders" and has an id from 3 to 3997 and a creation time from 2020-01-02 03:00:03 to 2020-01-02 04:06:37`)

	for _, id := range lostLater {
		lose(db.rows[id])
	}
	got := db.mustPurge()
	expectRows(t, db, 1, 6, rows-1)
	expect.Equal(t, "the bounds of a listed loss", got.Offers[0].Bounds().String(), "")
}

func TestGivingUpAStoredLossNeedsNoDatabase(t *testing.T) {
	t.Parallel()
	db := newPublishedDB(t, 2)
	db.change(1, 2, lose)
	name := db.mustPurge().Offers[0].Name
	c := db.connector()
	c.BeginProof = func(context.Context) (ProveFunc, error) { return nil, errReset }
	c.Open = func(context.Context) (database.Maintenance, error) {
		return nil, fault.Config(fault.CodeServerSetting, "Use the primary.", nil, "the server is read-only")
	}

	_, err := Run(t.Context(), c, Options{GiveUp: []string{name + "0"}, OnlyGiveUp: true})
	require.Equal(t, "an outdated name is refused", fault.Is(err, fault.CodeConfig), true)
	expect.Contains(t, "the fix", fault.As(err).Fix.String(), "--give-up "+name)
	expect.Contains(t, "the refusal", fault.As(err).Summary(), "the server is read-only")

	_, err = Run(t.Context(), c, Options{GiveUp: []string{name}, OnlyGiveUp: true})
	require.NoError(t, "give up", err)
	expectRows(t, db, 1, 2)
	expect.Equal(t, "rows that the next purge deletes", db.mustPurge().Deleted, 2)
}

// Too many rows were updated to list them, which a boundary may waive. It must not waive the loss with it.
func TestBoundaryDeletesNoLostRowThatMayBeAltered(t *testing.T) {
	t.Parallel()
	db := newPublishedDB(t, 2)
	db.rows[1].record, db.rows[2].created = evidence.Absent, time.Now()
	db.mustPurge()

	const ledger = `{"tables":{"outbox":{"recorded":true,"exclusions":[{"kind":"unverified","reason":"a published column was updated","rows":{"partial":true,"max_id":2}}]}}}`
	state, err := evidence.Load(checkpoint.Checkpoint{Ledger: ledger})
	require.NoError(t, "load the ledger", err)
	db.Proof, _ = evidence.WithoutLog(t.Context(), checkpoint.Checkpoint{}, state, nil, nil, evidence.BeforePosition)
	db.change(1, 2, expire)
	got, err := db.run(Options{})
	require.NoError(t, "purge", err)
	expectKept(t, got.Kept, Counts{Missing: 1, Unverified: 1})

	got, err = db.run(Options{Boundary: Boundary{FromID: "1"}})
	require.NoError(t, "purge with a boundary", err)
	expectKept(t, got.Kept, Counts{Missing: 1})
	expectRows(t, db, 1)
}

func TestGivingUpDeletesNoParkedOrPendingRow(t *testing.T) {
	t.Parallel()
	db := newPublishedDB(t, 3)
	db.change(1, 3, lose)
	name := db.mustPurge().Offers[0].Name
	db.rows[1].status, db.rows[2].status = evidence.ReasonParked, evidence.ReasonPending // as after the ids were used again
	expectKept(t, db.mustPurge(name).Kept, Counts{"parked": 1, "pending": 1})
}

func TestNothingIsDeletedUntilALossIsRemembered(t *testing.T) {
	t.Parallel()
	db := newPublishedDB(t, 2)
	db.rows[1].record, db.noteErr = evidence.Absent, errReset
	_, err := db.run(Options{})
	expect.ErrorIs(t, err, errReset)
	expectRows(t, db, 1, 2)
}

// The one load is for a loss of young rows.
func TestHealthyPurgeLoadsTheNoteOnce(t *testing.T) {
	t.Parallel()
	db := newPublishedDB(t, 3)
	expect.Equal(t, "deleted rows", db.mustPurge().Deleted, 3)
	expect.Equal(t, "loads", db.noteLoads, 1)
}

func TestKeptRowsAddNothingToAPass(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rows = 2*maintenance.WindowRows + 10
		db := newPublishedDB(t, rows)
		db.change(1, rows, lose)
		core, logs := observer.New(zap.WarnLevel)
		var kept Counts
		hooks := Hooks{Purged: func(string, int) {}, Kept: func(_ string, c Counts) { kept = c }, Failed: func() {}, Succeeded: func() {}}
		c := db.connector()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go NewWorker(c, maintenance.NewSession(c.Open), week, hooks, zap.New(core)).Run(ctx)
		pass := func(d time.Duration) {
			db.turns.Add(1)
			time.Sleep(d)
			synctest.Wait()
		}

		pass(90 * time.Minute)
		db.compared = 0
		pass(12 * time.Hour)
		expect.AtMost(t, "rows compared in twelve sweeps", db.compared, rows/4)
		expectKept(t, kept, Counts{Missing: rows})
		expect.Equal(t, "warnings", logs.Len(), 1)

		losses, err := evidence.ParseLosses(db.lossNote)
		require.NoError(t, "parse the note", err)
		_, err = db.run(Options{GiveUp: []string{db.Offers(losses)[0].Name}, OnlyGiveUp: true})
		require.NoError(t, "give up", err)
		pass(90 * time.Minute)
		expectRows(t, db)
		expectKept(t, kept, Counts{})
	})
}
