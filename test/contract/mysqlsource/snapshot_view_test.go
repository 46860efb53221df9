package mysqlsource

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
	dblogin "github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Tables are read one after another, a new process resumes within the current one, and an empty table is streamed from
// the start. Rows inserted after the snapshot come from the binlog.
func TestSnapshotOfSeveralTables(t *testing.T) {
	t.Parallel()
	each(t, narrowed(flavors, "mariadb"), func(t *testing.T, server string) {
		d := newKeyedDatabase(t, server, 1500)
		d.exec(t, "CREATE TABLE `Parted.Box` (id BIGINT, at DATETIME NOT NULL, aggregate_id VARCHAR(40), payload JSON, PRIMARY KEY (at, id)) PARTITION BY RANGE COLUMNS (at) (PARTITION p1 VALUES LESS THAN ('2026-01-01'), PARTITION p2 VALUES LESS THAN (MAXVALUE))")
		d.exec(t, `CREATE TABLE blank (id INT PRIMARY KEY, aggregate_id VARCHAR(40), payload JSON)`)
		sourcesuite.Fill(t, d.db, "INSERT INTO `Parted.Box` VALUES ", 1500, func(i int) string {
			return fmt.Sprintf("(%d, TIMESTAMP '2026-01-01 00:00:00' + INTERVAL %d HOUR, 'p', NULL)", i, i-750)
		})
		c := d.config()
		c.Tables = append(c.Tables, source.TableName{Name: "blank"}, source.TableName{Name: "Parted.Box"})
		s := newSource(t, c)
		at := beginSnapshot(t, s)
		d.exec(t, `INSERT INTO outbox (id, aggregate_id) VALUES (-1, 'late')`)
		d.exec(t, "INSERT INTO `Parted.Box` VALUES (-1, '2025-12-01', 'late', NULL)")
		name := func(r source.Row) string { return r.Table.Name + " " + string(r.Values[0].Data) }
		var all []string
		for len(all) < 3000 {
			r := sourcesuite.Read(t, newProcessSource(t, c), at).Until(1) // each in a new process
			for _, row := range r.Rows {
				all = append(all, name(row))
			}
			at = r.Close()
		}
		var want []string
		for _, table := range []string{"outbox", "Parted.Box"} {
			for _, n := range sourcesuite.Numbers(1, 1500) {
				want = append(want, table+" "+n)
			}
		}
		d.exec(t, `INSERT INTO blank VALUES (1, 'e', NULL)`)
		r := sourcesuite.Read(t, newProcessSource(t, c), at).Until(3003 - len(all))
		for _, row := range r.Rows {
			all = append(all, name(row))
		}
		sourcesuite.Same(t, "all tables", all, append(want, "outbox -1", "Parted.Box -1", "blank 1"))
		r.Close()
	})
}

// A Kafka stall longer than the server's wait_timeout does not end the snapshot.
func TestSnapshotOutlastsWaitTimeout(t *testing.T) {
	t.Parallel()
	eachExclusive(t, narrowed(flavors, "mysql"), func(t *testing.T, server string) {
		d := newKeyedDatabase(t, server, 12_000)
		root, idler := d.session(t), d.session(t)
		idle := idler.value(t, "SELECT CONNECTION_ID()")
		s := newSource(t, d.config())
		root.setGlobal(t, "wait_timeout", "3")
		at := beginSnapshot(t, s)
		r := sourcesuite.Read(t, s, at).Until(3000) // the rest of the chunk has been sent, so the session is idle
		idler.exec(t, "SET SESSION wait_timeout = 3")
		harness.Eventually(t, "the server ends another idle session", func() bool {
			return root.count(t, "SELECT COUNT(*) FROM information_schema.processlist WHERE id = "+idle) == 0
		})
		r.Until(12_000).CaughtUp()
		sourcesuite.Same(t, "all", sourcesuite.IDs(r.Rows), sourcesuite.Numbers(1, 12_000))
		r.Close()
	})
}

// If the snapshot's session is killed, the stream fails, and the next one resumes with a newer view, even with minimal
// privileges. Deleting a row that was read does no harm, and there are no duplicates.
func TestSnapshotSessionKilled(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		d := newKeyedDatabase(t, server, 12_000)
		w := d.session(t)
		for _, statement := range []string{"CREATE USER %[1]s IDENTIFIED BY 'its-own'", "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO %[1]s", "GRANT SELECT ON %[1]s.outbox TO %[1]s"} {
			w.exec(t, fmt.Sprintf(statement, d.name))
		}
		t.Cleanup(func() { _, _ = d.db.Exec("DROP USER " + d.name) })
		c := d.config()
		c.Account = dblogin.Plain(d.name, func() (string, error) { return "its-own", nil })
		s := newSource(t, c)
		r := sourcesuite.Read(t, s, beginSnapshot(t, s)).Until(1000)
		d.exec(t, `INSERT INTO outbox (id, aggregate_id) VALUES (-1, 'late')`)
		d.exec(t, `DELETE FROM outbox WHERE id = 900`)
		var open [][]*string
		harness.Eventually(t, "only the snapshot's transaction is open", func() bool { // a catalog query briefly opens one too
			w.exec(t, "DO SLEEP(0.1 + RAND() / 5)") // the server refreshes innodb_trx only if it has not been read for 0.1 s
			open = w.table(t, "SELECT p.id FROM information_schema.innodb_trx t JOIN information_schema.processlist p ON p.id = t.trx_mysql_thread_id WHERE p.user = ?", d.name)
			return len(open) == 1
		})
		w.exec(t, "KILL "+*open[0][0])
		err := r.UntilError()
		if len(r.Rows) > 11_000 || strings.Contains(err.Error(), "context") {
			t.Errorf("after %d rows: %v", len(r.Rows), err)
		}
		at := r.Close()
		rest := sourcesuite.Read(t, s, at).Until(12_001 - len(r.Rows)).CaughtUp()
		got := append(sourcesuite.IDs(r.Rows), sourcesuite.IDs(rest.Rows)...)
		want := sourcesuite.Numbers(1, 12_000)
		sourcesuite.Same(t, "all", got, append(want, "-1"))
		rest.Close()
	})
}
