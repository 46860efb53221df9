package e2e

import (
	"regexp"
	"testing"
)

// A renamed table is followed, and the advice printed at the next start keeps the checkpoint and the unread events.
func TestMySQLTableRenameKeepsCheckpoint(t *testing.T) {
	eachParallel(t, []variant{on("mysql"), on("mariadb-defaults")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(10)
		f.exec("ALTER TABLE outbox RENAME TO moved")
		f.exec("CREATE VIEW outbox AS SELECT * FROM moved") // for the load generator
		f.commit(10)
		f.waitDelivered()
		f.exec("DROP VIEW outbox")
		f.exec("RENAME TABLE moved TO outbox")
		p.Stop(t)
		f.commit(10)
		f.exec("RENAME TABLE outbox TO outbox_events")
		p = f.start()
		requireExit(t, p, 2, "table_missing", "renamed")
		name := regexp.MustCompile(`OUTBOXD_NAME=[a-z0-9-]+`).FindString(p.Log())
		f.exec("CREATE VIEW outbox AS SELECT * FROM outbox_events")
		f.commit(10)
		p = f.startActive("OUTBOXD_TABLES=outbox_events", name)
		f.commit(10)
		f.finish(p, "a renamed table", 0)
	})
}
