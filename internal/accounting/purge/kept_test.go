package purge

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

var errReset = errors.New("connection reset")

// failingSteps makes each of the steps fail that must precede a deletion.
var failingSteps = map[string]func(*Connector){
	"proof": func(c *Connector) {
		c.BeginProof = func(context.Context) (ProveFunc, error) {
			return func(context.Context, ...evidence.Candidates) (Proof, error) { return nil, errReset }, nil
		}
	},
	"the beginning of the proof": func(c *Connector) {
		c.BeginProof = func(context.Context) (ProveFunc, error) { return nil, errReset }
	},
	"comparison": func(c *Connector) {
		c.Compare = func(_ context.Context, _ database.MaintainedTable, rows []database.Candidate, _ func(int, string) bool) ([]evidence.Sighting, error) {
			return make([]evidence.Sighting, len(rows)), errReset
		}
	},
	"announcement": func(c *Connector) {
		c.Announce = func(context.Context, time.Time) error { return errReset }
	},
}

func TestNothingIsPurgedAfterAFailedStep(t *testing.T) {
	t.Parallel()
	for step, fail := range failingSteps {
		for unit, dropPartitions := range map[string]bool{"rows": false, "partitions": true} {
			t.Run(step+"/"+unit, func(t *testing.T) {
				t.Parallel()
				db := newFakeDB(t, delivered)
				c := db.connector()
				fail(&c)
				_, err := Run(t.Context(), c, Options{
					DropPartitions: dropPartitions,
					BatchSize:      DefaultBatchSize,
					Select:         func(*source.Table) (bool, error) { return true, nil },
					Progress:       func(string, int64) {},
				})
				expect.ErrorIs(t, err, errReset)
				expectRows(t, db, 1)
				expect.Equal(t, "attempts to drop", len(db.drops), 0)
			})
		}
	}
}

func TestWorkerPurgesNothingWhileAStepFails(t *testing.T) {
	t.Parallel()
	for step, fail := range failingSteps {
		t.Run(step, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				db := newFakeDB(t, delivered)
				c := db.connector()
				fail(&c)
				failures := 0
				hooks := Hooks{Purged: func(string, int) {}, Kept: func(string, Counts) {}, Failed: func() { failures++ }, Succeeded: func() {}}
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				NewWorker(c, maintenance.NewSession(c.Open), 0, hooks, zap.NewNop()).Run(ctx)
				expectRows(t, db, 1)
				expect.AtLeast(t, "reported failures", failures, 1)
			})
		})
	}
}

func TestFailedDropIsNotReportedAsDone(t *testing.T) {
	t.Parallel()
	db := newFakeDB(t, delivered)
	db.dropErrs = []error{errReset}
	got, err := db.run(Options{DropPartitions: true})
	expect.ErrorIs(t, err, errReset)
	expect.Equal(t, "dropped partitions", len(got.DroppedPartitions()), 0)
	expect.Equal(t, "deleted rows", got.Deleted, 0)
}

// nullIDs is a fakeDB whose rows have no id.
type nullIDs struct{ *fakeDB }

func (n nullIDs) Tables() []database.MaintainedTable { return []database.MaintainedTable{n} }

func (n nullIDs) Candidates(ctx context.Context, q database.CandidateQuery) (database.CandidatePage, error) {
	page, err := n.fakeDB.Candidates(ctx, q)
	for i := range page.Rows {
		page.Rows[i].ID = nil
	}
	return page, err
}

// Neither the ledger nor the log can list such a row, so it looks delivered even if it is pending.
func TestRowWithoutAnIDIsKept(t *testing.T) {
	t.Parallel()
	db := nullIDs{newFakeDB(t, delivered)}
	results, err := Run(t.Context(), Connector{
		Open:       func(context.Context) (database.Maintenance, error) { return db, nil },
		BeginProof: db.beginProof,
		Losses:     db,
	}, Options{
		DryRun:   true,
		Select:   func(*source.Table) (bool, error) { return true, nil },
		Progress: func(string, int64) {},
	})
	require.NoError(t, "purge", err)
	expect.Equal(t, "rows to delete", results[0].Deleted, 0)
	expectKept(t, results[0].Kept, Counts{NoID: 1})
}
