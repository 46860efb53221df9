package mysqlsource

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A MariaDB replica logs a slow transaction with another time than its primary. It is still recognized as the same one.
func TestFailoverToReplicaWithOtherCommitTime(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	m := harness.NewMySQL(t, "mariadb")
	m.Exec(t, "CREATE TABLE outbox (id INT, aggregate_id VARCHAR(255), payload TEXT)")
	replica := m.Standby(t)
	s := sourceOf(t, m)
	st := sourcesuite.Open(t, s, begin(t, s))
	m.Exec(t, "INSERT INTO outbox SELECT 1, 'a', SLEEP(1.1)")
	_, saved := rows(t, st, 1)
	m.WaitForStandby(t, replica)
	replica.Promote(t)
	st = sourcesuite.Open(t, sourceOf(t, replica), saved)
	replica.Exec(t, "INSERT INTO outbox VALUES (2, 'a', '')")
	got, _ := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), "2")
}

// A promoted replica may still be applying its relay log. The position is valid once it has finished.
func TestWaitsForRelayLog(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	m := harness.NewMySQL(t, "mariadb")
	m.Exec(t, smallTable)
	replica := m.Standby(t)
	s := sourceOf(t, m)
	st := sourcesuite.Open(t, s, begin(t, s))
	replica.StopReplication(t)
	m.Exec(t, "INSERT INTO outbox VALUES (1, 'a', '{}')")
	_, saved := rows(t, st, 1)
	st = openWhileWaiting(t, sourceOf(t, replica), saved, replica.SQL(), func() { replica.Exec(t, "START SLAVE") })
	replica.Promote(t)
	replica.Exec(t, "INSERT INTO outbox VALUES (2, 'a', '{}')")
	got, _ := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), "2")
}

// sourceOf returns a source for the test's outbox on one of its servers.
func sourceOf(t *testing.T, m *harness.MySQL) *mysql.Source {
	t.Helper()
	return newSource(t, mysql.Config{URL: "mysql://" + m.Name + ":cdc-pw@" + m.Addr() + "/" + m.Name, Name: strings.ReplaceAll(m.Name, "_", "-"), Tables: []source.TableName{{Name: "outbox"}}})
}

// Validating a position beside the stream, as `outboxd check` does, must use another server ID, or MariaDB would end
// the stream.
func TestValidationDoesNotEndTheStream(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mariadb", smallTable)
	s := newSource(t, d.config())
	st := sourcesuite.Open(t, s, begin(t, s))
	d.write(t, true, "1")
	_, at := rows(t, st, 1)
	elsewhere := withField(t, at, "file", "binlog.777777") // as after a failover, which makes it search for the transaction
	if err := newSource(t, d.config()).ValidatePosition(t.Context(), elsewhere); err != nil {
		t.Fatal(err)
	}
	d.write(t, true, "2")
	got, _ := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), "2")
}

// The last transaction that was read may be purged while outboxd is stopped. The GTIDs show that nothing after it is
// missing.
func TestResumesAfterLastTransactionIsPurged(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", smallTable)
	s := newSource(t, d.config())
	st := sourcesuite.Open(t, s, begin(t, s))
	d.write(t, true, "1")
	_, at := rows(t, st, 1)
	_ = st.Close(t.Context())
	d.purge(t)
	st = sourcesuite.Open(t, s, at)
	d.write(t, true, "2")
	got, _ := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), "2")
}

// A deleted domain disappears from the server's GTIDs but stays in the position, whether or not the position's file
// still exists.
func TestResumesAfterDomainIsDeleted(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", smallTable)
	s := newSource(t, d.config())
	at := begin(t, s)
	next := func(id string) {
		t.Helper()
		at = d.next(t, s, at, id)
	}
	retire := func(domain string) {
		w := d.session(t, "SET SESSION gtid_domain_id = "+domain)
		w.exec(t, "INSERT INTO outbox VALUES (0, 'a', '{}')")
		st := sourcesuite.Open(t, s, at)
		_, at = rows(t, st, 1)
		_ = st.Close(t.Context())
		d.purge(t)
	}
	next("1")
	retire("6")
	next("2")
	d.exec(t, "FLUSH BINARY LOGS DELETE_DOMAIN_ID = (6)")
	next("3") // in the next file
	next("4")
	d.purge(t)
	next("5")
	retire("7")
	d.exec(t, "FLUSH BINARY LOGS DELETE_DOMAIN_ID = (7)")
	next("6")
	d.purge(t) // the oldest file still lists the domain, which later tests' positions lack
}

// A promoted replica may have the same file name, offset and GTIDs, but different times and a different start of the
// last transaction.
func TestSameFilesOnAnotherServer(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", smallTable)
	s := newSource(t, d.config())
	at := d.next(t, s, begin(t, s), "1")
	at = d.next(t, s, addToField(t, at, "at", 1e6), "2")
	at = d.next(t, s, addToField(t, at, "from", -2), "3") // only one server's GTID event has a group commit ID
	d.exec(t, "FLUSH BINARY LOGS")
	logs := d.session(t).table(t, "SHOW BINARY LOGS")
	at = withField(t, withField(t, withField(t, at, "file", *logs[len(logs)-1][0]), "pos", "4"), "from", "0")
	d.next(t, s, at+"&born=1", "4")
}

// next writes a row, reads it starting from a position, and returns the position after it.
func (d testDB) next(t *testing.T, s *mysql.Source, at source.Position, id string) source.Position {
	t.Helper()
	st := sourcesuite.Open(t, s, at)
	d.write(t, true, id)
	got, at := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), id)
	_ = st.Close(t.Context())
	return at
}

// purge rotates the binlog and deletes all older files.
func (d testDB) purge(t *testing.T) {
	t.Helper()
	w := d.session(t)
	w.exec(t, "FLUSH BINARY LOGS")
	logs := w.table(t, "SHOW BINARY LOGS")
	newest := *logs[len(logs)-1][0]
	d.purgeTo(t, newest)
}
