package e2e

import (
	"regexp"
	"testing"
)

// A renamed table is followed, and the advice printed at the next start keeps the checkpoint and the unread events.
func TestMySQLTableRenamed(t *testing.T) {
	eachParallel(t, []variant{on("mysql"), on("mariadb-defaults")}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		s.commit(10)
		s.exec("ALTER TABLE outbox RENAME TO moved")
		s.exec("CREATE VIEW outbox AS SELECT * FROM moved") // for the load generator
		s.commit(10)
		s.waitDelivered()
		s.exec("DROP VIEW outbox")
		s.exec("RENAME TABLE moved TO outbox")
		p.Stop(t)
		s.commit(10)
		s.exec("RENAME TABLE outbox TO outbox_events")
		p = s.start()
		requireExit(t, p, 2, "table_missing", "renamed")
		name := regexp.MustCompile(`OUTBOXD_NAME=[a-z0-9-]+`).FindString(p.Log())
		s.exec("CREATE VIEW outbox AS SELECT * FROM outbox_events")
		s.commit(10)
		p = s.startActive("OUTBOXD_TABLES=outbox_events", name)
		s.commit(10)
		s.finish(p, "a renamed table", 0)
	})
}
