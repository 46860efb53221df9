package mysqlsource

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/sourcesuite"
)

// A replica of MariaDB does not log the same time with a transaction as its primary did, where that took longer than a
// moment: it is the same transaction all the same.
func TestReplicaTellsAnotherTime(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	m := harness.NewMySQL(t, "mariadb")
	m.Exec(t, "CREATE TABLE outbox (id INT, aggregate_id VARCHAR(255), payload TEXT)")
	replica := m.Standby(t)
	s := sourceOf(t, m)
	st := sourcesuite.Open(t, s, begin(t, s))
	m.Exec(t, "INSERT INTO outbox SELECT 1, 'a', SLEEP(1.1)")
	_, place := rows(t, st, 1)
	m.WaitForStandby(t, replica)
	replica.Promote(t)
	st = sourcesuite.Open(t, sourceOf(t, replica), place)
	replica.Exec(t, "INSERT INTO outbox VALUES (2, 'a', '')")
	got, _ := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), "2")
}

// A replica that takes over may still apply what it has received: the place is good once it has.
func TestPlaceIsAppliedLater(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	m := harness.NewMySQL(t, "mariadb")
	m.Exec(t, small)
	replica := m.Standby(t)
	s := sourceOf(t, m)
	st := sourcesuite.Open(t, s, begin(t, s))
	replica.StopReplication(t)
	m.Exec(t, "INSERT INTO outbox VALUES (1, 'a', '{}')")
	_, place := rows(t, st, 1)
	st = awaited(t, sourceOf(t, replica), place, replica.SQL(), func() { replica.Exec(t, "START SLAVE") })
	replica.Promote(t)
	replica.Exec(t, "INSERT INTO outbox VALUES (2, 'a', '{}')")
	got, _ := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), "2")
}

// sourceOf reads the outbox of a test on one of its servers.
func sourceOf(t *testing.T, m *harness.MySQL) *mysql.Source {
	t.Helper()
	return newSource(t, mysql.Config{URL: "mysql://" + m.Name + ":cdc-pw@" + m.Addr() + "/" + m.Name, Name: strings.ReplaceAll(m.Name, "_", "-"), Tables: []mysql.TableName{{Name: "outbox"}}})
}

// One who looks at a place beside the stream, as `outboxd check` does, reads the log with an id of his own: a MariaDB
// lets the last one alone read that came with an id.
func TestJudgeBesideTheStream(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mariadb", small)
	s := newSource(t, d.config())
	st := sourcesuite.Open(t, s, begin(t, s))
	d.write(t, true, "1")
	_, at := rows(t, st, 1)
	elsewhere := with(t, at, "file", "binlog.777777") // as on another server, where the transaction is looked for
	if err := newSource(t, d.config()).Judge(t.Context(), elsewhere); err != nil {
		t.Fatal(err)
	}
	d.write(t, true, "2")
	got, _ := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), "2")
}

// The last transaction that was read may be purged while outboxd stands still. Nothing is missing behind it, and the GTIDs say so.
func TestPurgedWitness(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", small)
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

// A domain that is retired leaves the server's GTIDs, and stays in the place, whether the place's file is there or not.
func TestRetiredDomain(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", small)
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
	next("3") // which stands in the next file
	next("4")
	d.purge(t)
	next("5")
	retire("7")
	d.exec(t, "FLUSH BINARY LOGS DELETE_DOMAIN_ID = (7)")
	next("6")
	d.purge(t) // the oldest file still names the domain: to a place without it something would be gone
}

// A server that took over may have the place in a file of that name too, with the same GTIDs before it. The times there are its own, and
// so is where the last transaction begins.
func TestSameFilesOnAnotherServer(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", small)
	s := newSource(t, d.config())
	at := d.next(t, s, begin(t, s), "1")
	at = d.next(t, s, plus(t, at, "at", 1e6), "2")
	at = d.next(t, s, plus(t, at, "from", -2), "3") // which has a group commit's number on one of them
	d.exec(t, "FLUSH BINARY LOGS")
	logs := d.session(t).table(t, "SHOW BINARY LOGS")
	at = with(t, with(t, with(t, at, "file", *logs[len(logs)-1][0]), "pos", "4"), "from", "0")
	d.next(t, s, at+"&born=1", "4")
}

// next writes a row, reads it from a place on, and gives the place behind it.
func (d database) next(t *testing.T, s *mysql.Source, at source.Position, id string) source.Position {
	t.Helper()
	st := sourcesuite.Open(t, s, at)
	d.write(t, true, id)
	got, at := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), id)
	_ = st.Close(t.Context())
	return at
}

// purge leaves the newest file of the log alone, which is a new one.
func (d database) purge(t *testing.T) {
	t.Helper()
	w := d.session(t)
	w.exec(t, "FLUSH BINARY LOGS")
	logs := w.table(t, "SHOW BINARY LOGS")
	newest := *logs[len(logs)-1][0]
	d.purgeTo(t, newest)
}
