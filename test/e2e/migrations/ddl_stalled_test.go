package migrations

import (
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	gaveWay       = "ended its transaction to release a lock"
	snapshotLacks = "deleted or changed while the snapshot was interrupted"
	stalledRows   = 6000 // more than outboxd reads ahead, and more than one query on MySQL
)

// startStalledSnapshot starts a snapshot that waits for its topics to be created.
func startStalledSnapshot(f *e2e.Fixture) *harness.Process {
	f.T.Helper()
	f.EnableCommands()
	f.CommitOld("old", stalledRows)
	p := f.Start("OUTBOXD_START=snapshot", "OUTBOXD_BUFFER_EVENTS=1000")
	p.WaitLog(f.T, f.Topics[0], 0)
	return p
}

// A snapshot that waits for Kafka gives way to DDL, and then publishes every row once.
func TestStalledSnapshotGivesWayToDDL(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mariadb-defaults")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		p := startStalledSnapshot(f)
		m := newMigration(f, alterTable, "outbox")
		m.send()
		m.requireFinishes()
		f.CommitEvent("after-the-ddl", 0)

		f.WithTopics().Finish(p, "a snapshot that gave way", 0)
		if e2e.CountWarnings(p, gaveWay) == 0 {
			t.Error("outboxd does not say why the snapshot was interrupted")
		}
		if e2e.CountWarnings(p, snapshotLacks) > 0 {
			t.Error("outboxd warns of missing rows")
		}
	})
}

// A paused snapshot gives way too. If the DDL deletes the rows that it has not read, it says so when it resumes.
func TestPausedSnapshotGivesWayToTruncate(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		f.Env["OUTBOXD_DRAIN_TIMEOUT"] = "1s"
		p := startStalledSnapshot(f)
		f.Run(0, "pause", "--yes")
		m := newMigration(f, truncateTable, "outbox")
		m.send()
		m.requireFinishes()

		f.WithTopics().Run(0, "resume", "--yes")
		p.WaitLog(t, snapshotLacks, 0)
		f.CommitEvent("last", 0)
		f.WaitKey("last")
	})
}

// A connector that is held at a row of its snapshot does not block DDL.
func TestHeldSnapshotGivesWayToDDL(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Exec(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('no topic!', 'a', 'made', '{}')`)
		f.CommitOld("old", stalledRows)
		p := f.Start("OUTBOXD_START=snapshot", "OUTBOXD_ON_STOP=hold")
		f.WaitState(p, "held")
		m := newMigration(f, dropTable, "outbox")
		m.send()
		m.requireFinishes()
	})
}

// CREATE INDEX CONCURRENTLY waits for every older transaction, even if that uses other tables.
func TestStalledSnapshotGivesWayToConcurrentIndex(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithShortTimers()
	f.Exec("CREATE TABLE orders (id int)")
	p := startStalledSnapshot(f)
	m := newMigration(f, "CREATE INDEX CONCURRENTLY ON %s (id)", "orders")
	m.send()
	m.requireFinishes()
	f.WithTopics().Finish(p, "a snapshot that gave way", 0)
}
