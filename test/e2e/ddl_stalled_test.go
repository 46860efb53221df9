package e2e

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	gaveWay       = "ended its transaction to release a lock"
	snapshotLacks = "deleted or changed while the snapshot was interrupted"
	stalledRows   = 6000 // more than outboxd reads ahead, and more than one query on MySQL
)

// startStalledSnapshot starts a snapshot that waits for its topics to be created.
func (f *fixture) startStalledSnapshot() *harness.Process {
	f.t.Helper()
	f.enableCommands()
	f.commitOld("old", stalledRows)
	p := f.start("OUTBOXD_START=snapshot", "OUTBOXD_BUFFER_EVENTS=1000")
	p.WaitLog(f.t, f.topics[0], 0)
	return p
}

// A snapshot that waits for Kafka gives way to DDL, and then publishes every row once.
func TestStalledSnapshotGivesWayToDDL(t *testing.T) {
	eachParallel(t, devServers, func(t *testing.T, v variant) {
		f := newFixture(t, v)
		p := f.startStalledSnapshot()
		m := f.newMigration(alterTable, "outbox")
		m.send()
		m.requireFinishes()
		f.commitEvent("after-the-ddl", 0)

		f.withTopics().finish(p, "a snapshot that gave way", 0)
		if countWarnings(p, gaveWay) == 0 {
			t.Error("outboxd does not say why the snapshot was interrupted")
		}
		if countWarnings(p, snapshotLacks) > 0 {
			t.Error("outboxd warns of missing rows")
		}
	})
}

// A paused snapshot gives way too. If the DDL deletes the rows that it has not read, it says so when it resumes.
func TestPausedSnapshotGivesWayToTruncate(t *testing.T) {
	eachParallel(t, plainDatabases, func(t *testing.T, v variant) {
		f := newFixture(t, v)
		f.env["OUTBOXD_DRAIN_TIMEOUT"] = "1s"
		p := f.startStalledSnapshot()
		f.run(0, "pause", "--yes")
		m := f.newMigration(truncateTable, "outbox")
		m.send()
		m.requireFinishes()

		f.withTopics().run(0, "resume", "--yes")
		p.WaitLog(t, snapshotLacks, 0)
		f.commitEvent("last", 0)
		f.waitKey("last")
	})
}

// A connector that is held at a row of its snapshot does not block DDL.
func TestHeldSnapshotGivesWayToDDL(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.exec(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('no topic!', 'a', 'made', '{}')`)
		f.commitOld("old", stalledRows)
		p := f.start("OUTBOXD_START=snapshot", "OUTBOXD_ON_STOP=hold")
		f.waitState(p, "held")
		m := f.newMigration(dropTable, "outbox")
		m.send()
		m.requireFinishes()
	})
}

// CREATE INDEX CONCURRENTLY waits for every older transaction, even if that uses other tables.
func TestStalledSnapshotGivesWayToConcurrentIndex(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withShortTimers()
	f.exec("CREATE TABLE orders (id int)")
	p := f.startStalledSnapshot()
	m := f.newMigration("CREATE INDEX CONCURRENTLY ON %s (id)", "orders")
	m.send()
	m.requireFinishes()
	f.withTopics().finish(p, "a snapshot that gave way", 0)
}
