package purge

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// undatedDB is a fakeDB that also has some undated rows.
type undatedDB struct {
	*fakeDB
	undated        int64
	counts, probes int
}

func (db *undatedDB) Tables() []database.MaintainedTable                   { return []database.MaintainedTable{db} }
func (db *undatedDB) Reopen(context.Context) (database.Maintenance, error) { return db, nil }

func (db *undatedDB) Candidates(ctx context.Context, q database.CandidateQuery) (database.CandidatePage, error) {
	if q.Limit == 1 {
		db.probes++
	}
	return db.fakeDB.Candidates(ctx, q)
}

func (db *undatedDB) CountUndated(_ context.Context, examine int) (database.Undated, error) {
	db.counts++
	return database.Undated{Column: "created_at", Rows: min(db.undated, int64(examine)), Exact: db.undated < int64(examine)}, nil
}

func (db *undatedDB) connector() Connector {
	c := db.fakeDB.connector()
	c.Open = func(context.Context) (database.Maintenance, error) { return db, nil }
	c.TableFlag = func(t *source.Table) string { return t.Name }
	return c
}

func TestPurgeCountsUndatedRows(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		rows int64
		age  time.Duration
		want string
	}{
		{0, week, ""},
		{3, 0, ""}, // they are purged
		{1, week, `1 row with no creation time in "created_at"`},
		{2 * workerSample, week, `2000 rows with no creation time in "created_at"`},
		{2 * CommandSample, week, `at least 10000 rows with no creation time in "created_at"`},
	} {
		db := &undatedDB{fakeDB: newPublishedDB(t, 1), undated: c.rows}
		results, err := Run(t.Context(), db.connector(), Options{
			OlderThan: c.age,
			ArchiveTo: "archive",
			DryRun:    true,
			Select:    func(*source.Table) (bool, error) { return true, nil },
			Progress:  func(string, int64) {},
		})
		require.NoError(t, "purge", err)
		got := ""
		if r := results[0]; r.Undated != nil {
			got = DescribeUndated(*r.Undated)
			expect.Equal(t, "the command", r.UndatedCommand, "outboxd purge --older-than 0s --table outbox --archive-to archive")
		}
		expect.Equal(t, "the count", got, c.want)
	}
}

func TestWorkerWarnsOnceOfUndatedRows(t *testing.T) {
	t.Parallel()
	for undated, warnings := range map[int64]int{0: 0, 3: 1} {
		synctest.Test(t, func(t *testing.T) {
			db := &undatedDB{fakeDB: newPublishedDB(t, 1), undated: undated}
			core, logs := observer.New(zap.WarnLevel)
			hooks := Hooks{Purged: func(string, int) {}, Kept: func(string, Counts) {}, Failed: func() {}, Succeeded: func() {}}
			c := db.connector()
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			NewWorker(c, maintenance.NewSession(c.Open), week, hooks, zap.New(core)).Run(ctx)

			expect.Equal(t, "warnings", logs.Len(), warnings)
			expect.AtMost(t, "counts in an hour", db.counts, 13)
			expect.Equal(t, "probes beside the counts", db.probes, 0)
		})
	}
}
