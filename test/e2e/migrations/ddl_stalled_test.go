package migrations

import (
	"strconv"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	gaveWay       = "ended its transaction to release a lock"
	snapshotLacks = "that the snapshot had yet to publish are gone"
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
//
//test:tier nightly=mariadb-defaults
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
	})
}

// A job deletes old rows, which the stalled snapshot still sees until it gives way to a migration.
//
//test:tier nightly=postgres
func TestStalledSnapshotNeedsADecisionAboutDeletedRows(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		f.Env["OUTBOXD_ON_STOP"] = "hold"
		f.CommitOld("oldest", stalledRows)
		p := startStalledSnapshot(f)
		all := f.CommittedEvents()
		f.Exec("DELETE FROM outbox WHERE aggregate_id = 'oldest'")
		m := newMigration(f, alterTable, "outbox")
		m.send()
		m.requireFinishes()

		f.WithTopics()
		p.WaitLog(t, snapshotLacks, 0)
		f.WaitHeld(p, "decision_needed")
		read := len(harness.Records(t, f.Topics...))
		f.RecoverAsAdvised(p)
		p.WaitActive(t) // a held instance tries again by itself
		f.RequireDelivered("the rows that were read, and those that remain", append(all[:read], f.CommittedEvents()...), 0)
	})
}

// A paused snapshot gives way too. If the DDL deletes the rows that it has not read, it needs a decision when it resumes.
//
//test:tier nightly=postgres
func TestPausedSnapshotGivesWayToTruncate(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		f.Set("OUTBOXD_DRAIN_TIMEOUT=1s", "OUTBOXD_ON_REUSED_IDS=publish")
		p := startStalledSnapshot(f)
		f.Run(0, "pause", "--yes")
		m := newMigration(f, truncateTable, "outbox")
		m.send()
		m.requireFinishes()

		f.WithTopics().Run(0, "resume", "--yes")
		e2e.RequireExit(t, p, 3, "decision_needed", snapshotLacks)
		f.RecoverAsAdvised(p)
		f.StartActive()
		f.CommitEvent("last", 0)
		f.WaitKey("last")
	})
}

// A connector that is held at a row of its snapshot does not block DDL.
//
//test:tier nightly=mysql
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

// CREATE INDEX CONCURRENTLY waits for every older transaction, even if that uses other tables. It blocks no insert, so
// the snapshot keeps its view, and with it the rows that are deleted meanwhile.
func TestStalledSnapshotKeepsItsViewForConcurrentIndex(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithShortTimers()
	f.Exec("CREATE TABLE orders (id int)")
	f.CommitOld("oldest", stalledRows)
	p := startStalledSnapshot(f)
	all := f.CommittedEvents()
	f.Exec("DELETE FROM outbox")
	m := newMigration(f, "CREATE INDEX CONCURRENTLY ON %s (id)", "orders")
	m.send()
	harness.Eventually(t, "outboxd has seen the index wait for several seconds", func() bool {
		return m.finished() || f.QueryString(`SELECT count(*)::text FROM pg_stat_activity probe, pg_locks build
			WHERE probe.datname = current_database() AND probe.usename = 'cdc' AND probe.query LIKE '%pg_blocking_pids%'
			  AND build.pid = `+strconv.Itoa(m.session)+` AND probe.query_start > build.waitstart + interval '4 s'`) != "0"
	})
	if m.finished() {
		t.Fatal("the snapshot gave way to the index")
	}

	f.WithTopics().Tail.WaitEvents(t, len(all))
	m.requireFinishes()
	p.Stop(t)
	f.RequireDelivered("a snapshot that kept its view", all, 0)
}

// Inserts queue behind DDL that waits for such an index, so the snapshot then gives way.
func TestStalledSnapshotGivesWayToDDLBehindConcurrentIndex(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres"))
	f.Exec("CREATE TABLE orders (id int)")
	p := startStalledSnapshot(f)
	newMigration(f, "CREATE INDEX CONCURRENTLY ON %s (id)", "orders").send()
	m := newMigration(f, alterTable, "orders")
	m.send()
	m.requireFinishes()
	f.WithTopics().Finish(p, "a snapshot that gave way", 0)
}
