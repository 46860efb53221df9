package e2e

import (
	"fmt"
	"testing"
)

// Migrations of the outbox need no operator under the servers' default row metadata.
func TestMySQLMigrationsWithDefaultMetadata(t *testing.T) {
	eachParallel(t, []variant{on("mysql-nogtid"), on("mariadb-defaults")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.startActive().Stop(t) // before any event
		f.commit(5)
		f.exec("ALTER TABLE outbox ADD note TEXT AFTER id")
		f.commit(5)
		f.exec("ALTER TABLE outbox RENAME COLUMN note TO remark")
		f.commit(5)
		f.exec("ALTER TABLE outbox DROP remark")
		p := f.startActive()
		f.waitDelivered()

		writers := f.startLoad(200)
		for n := range 3 {
			f.commit(1)
			f.exec(fmt.Sprintf("ALTER TABLE outbox ADD extra_%d VARCHAR(20) FIRST", n))
		}
		f.stopLoad(writers)
		f.finish(p, "migrations", 0)
	})
}

// Loading a dump resets AUTO_INCREMENT, so consumers that deduplicate could discard new events.
func TestMySQLLoadedDumpWarns(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mariadb-defaults")).withTopics()
	p := f.startActive()
	f.exec("DROP TABLE IF EXISTS outbox")
	f.db.CreateOutbox(t, f.shape)
	p.WaitLog(t, "event IDs may be reused", 1)
	f.commit(5)
	f.finish(p, "a recreated table", 0)
}
