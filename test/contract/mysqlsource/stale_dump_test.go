package mysqlsource

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The server can still be writing to an instance that was frozen or cut off during a backlog. That must not delay the
// next stream, even if it logs in as a user who may not end the old session.
func TestStreamReplacesABlockedDump(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		t.Run("same user", func(t *testing.T) {
			d := newDatabase(t, server, largeRowTable)
			takeOverFromBlockedDump(t, d, d.config())
			if server == "mariadb" {
				w := d.session(t)
				harness.Eventually(t, "the old dump has ended", func() bool { return w.value(t, blockedDumps) == "0" })
			}
		})
		t.Run("another user", func(t *testing.T) {
			d := newDatabase(t, server, largeRowTable)
			d.exec(t, "CREATE USER "+d.name+" IDENTIFIED BY 'cdc-pw'")
			t.Cleanup(func() { _, _ = d.db.Exec("DROP USER " + d.name) })
			d.exec(t, "GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+d.name)
			next := d.config()
			next.URL = strings.Replace(next.URL, "cdc:", d.name+":", 1)
			takeOverFromBlockedDump(t, d, next)
		})
	})
}

const largeRowTable = "CREATE TABLE outbox (id BIGINT, payload LONGTEXT)"

const blockedDumps = `SELECT COUNT(*) FROM information_schema.processlist
	WHERE command LIKE 'Binlog Dump%' AND state IN ('Writing to net', 'Sending to client')`

func takeOverFromBlockedDump(t *testing.T, d testDB, next mysql.Config) {
	t.Helper()
	first := newSource(t, d.config())
	lease, at := acquireAndBegin(t, first)
	sourcesuite.Open(t, first, at) // and never read

	const n, size = 12, 2 << 20 // more than the socket buffers hold
	w := d.session(t)
	for i := range n {
		w.exec(t, "INSERT INTO outbox VALUES (?, REPEAT('x', ?))", i, size)
	}
	harness.Eventually(t, "the dump is blocked", func() bool { return w.value(t, blockedDumps) == "1" })
	if err := lease.Release(t.Context()); err != nil {
		t.Fatal(err)
	}

	second := newSource(t, next)
	sourcesuite.Acquire(t, second)
	if got, _ := rows(t, sourcesuite.Open(t, second, at), n); len(got) != n {
		t.Errorf("%d rows, want %d", len(got), n)
	}
}
