package mysqlsource

import (
	"context"
	"database/sql/driver"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// An outbox row of an XA transaction is delivered when it commits. A reader that resumes before the decision reads the
// prepare again, and delivers no duplicates.
func TestXA(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		server string
		mode   mysql.PositionMode
	}{
		{"mysql", mysql.PositionAuto}, {"mysql", mysql.PositionFile}, {"mysql-nogtid", mysql.PositionAuto},
		{"mariadb", mysql.PositionAuto}, {"mariadb", mysql.PositionFile},
	} {
		t.Run(c.server+"/"+string(c.mode), func(t *testing.T) {
			t.Parallel()
			exclusive(t, c.server)
			d := newDatabase(t, c.server, smallTable)
			d.exec(t, "CREATE TABLE orders (id INT)")
			config := d.config()
			config.Place = c.mode
			s := newSource(t, config)
			st := sourcesuite.Open(t, s, begin(t, s))
			w := d.session(t)
			write := func(id, table, row string) {
				w.exec(t, "XA START "+d.xid(id))
				w.exec(t, "INSERT INTO "+table+" (id) VALUES ("+row+")")
				w.exec(t, "XA END "+d.xid(id))
			}
			end := func(id, verb string) {
				if verb, phase, found := strings.Cut(verb, " "); found {
					w.exec(t, "XA "+verb+" "+d.xid(id)+" "+phase)
					return
				}
				w.exec(t, "XA "+verb+" "+d.xid(id))
			}
			prepare := func(id, table, row string) {
				write(id, table, row)
				end(id, "PREPARE")
			}
			prepare("a", "orders", "1")
			end("a", "COMMIT")
			prepare("b", "orders", "1")
			end("b", "ROLLBACK")
			prepare("c", "outbox", "3")
			end("c", "ROLLBACK")
			prepare("d", "outbox", "4")
			end("d", "COMMIT")
			write("e", "outbox", "5")
			end("e", "ROLLBACK")
			write("f", "outbox", "6")
			end("f", "COMMIT ONE PHASE")
			got, _ := rows(t, st, 2)
			equal(t, sourcesuite.IDs(got), "4", "6")

			d.prepare(t, "g", "INSERT INTO outbox (id) VALUES (7)")
			d.write(t, true, "8")
			d.prepare(t, "h", "INSERT INTO outbox (id) VALUES (9)")
			d.write(t, true, "10")
			got, at := rows(t, st, 2)
			equal(t, sourcesuite.IDs(got), "8", "10")
			reader := func(at source.Position) database.Stream { // with another name, because MariaDB allows one reader per server ID
				config.Name = harness.Unique("reader-")
				return sourcesuite.Open(t, newSource(t, config), at)
			}
			again := reader(at)
			d.write(t, true, "11")
			d.commit(t, "h")
			d.write(t, true, "12")
			got, at = rows(t, again, 3)
			equal(t, sourcesuite.IDs(got), "11", "9", "12")
			d.commit(t, "g")
			got, after := rows(t, again, 1)
			equal(t, sourcesuite.IDs(got), "7")
			d.write(t, true, "13")
			got, _ = rows(t, reader(after), 1)
			equal(t, sourcesuite.IDs(got), "13")
			got, at = rows(t, reader(at), 2)
			equal(t, sourcesuite.IDs(got), "7", "13")
			got, _ = rows(t, st, 5)
			equal(t, sourcesuite.IDs(got), "11", "9", "12", "7", "13")
			d.write(t, true, "14")
			got, _ = rows(t, reader(at), 1)
			equal(t, sourcesuite.IDs(got), "14")
		})
	}
}

// xid returns an XA transaction's ID. Its format is a 32-bit unsigned number, of which MariaDB accepts only the lower
// half.
func (d testDB) xid(id string) string {
	format := "3284271494"
	if strings.HasPrefix(d.server, "mariadb") {
		format = "7"
	}
	return "'" + d.name + "-" + id + "', 'it''s', " + format
}

// prepare prepares an XA transaction and disconnects.
func (d testDB) prepare(t *testing.T, id, insert string, settings ...string) {
	t.Helper()
	w := d.session(t, settings...)
	w.exec(t, "XA START "+d.xid(id))
	w.exec(t, insert)
	w.exec(t, "XA END "+d.xid(id))
	w.exec(t, "XA PREPARE "+d.xid(id))
	_ = w.Raw(func(any) error { return driver.ErrBadConn })
	t.Cleanup(func() { _, _ = d.db.Exec("XA ROLLBACK " + d.xid(id)) }) // or it would hold its table lock forever
}

// commit commits an XA transaction once the session that prepared it has disconnected.
func (d testDB) commit(t *testing.T, id string) {
	t.Helper()
	w := d.session(t)
	harness.Eventually(t, "XA COMMIT "+id, func() bool {
		_, err := w.ExecContext(t.Context(), "XA COMMIT "+d.xid(id))
		return err == nil
	})
}

// A transaction prepared before the first position and committed after it is read from its prepare, in whichever file
// that is.
func TestXAPreparedBeforeTheStart(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		server string
		mode   mysql.PositionMode
	}{
		{"mysql", mysql.PositionAuto}, {"mysql", mysql.PositionFile}, {"mysql-nogtid", mysql.PositionAuto}, {"mariadb", mysql.PositionAuto},
	} {
		t.Run(c.server+"/"+string(c.mode), func(t *testing.T) {
			t.Parallel()
			exclusive(t, c.server)
			d := newDatabase(t, c.server, "CREATE TABLE outbox (id BIGINT PRIMARY KEY, aggregate_id VARCHAR(255), payload JSON)")
			d.exec(t, "CREATE TABLE orders (id INT)")
			var compressed []string
			if flavor(c.server) == "mysql" {
				compressed = []string{"SET SESSION binlog_transaction_compression = ON"}
			}
			d.prepare(t, "a", "INSERT INTO outbox (id) VALUES (1)")
			d.prepare(t, "b", "INSERT INTO outbox (id) VALUES (2)", compressed...)
			d.exec(t, "FLUSH BINARY LOGS")
			d.prepare(t, "c", "INSERT INTO orders (id) VALUES (3)", compressed...)
			d.prepare(t, "d", "INSERT INTO outbox (id) VALUES (4)")
			d.prepare(t, "e", "INSERT INTO outbox (id) VALUES (5)", compressed...)
			config := d.config()
			config.Place = c.mode
			s := newSource(t, config)
			sourcesuite.Acquire(t, s)
			at, err := s.Begin(t.Context(), database.First{Mode: source.StartNow})
			if err != nil {
				t.Fatal(err)
			}
			st := sourcesuite.Open(t, s, at)
			d.write(t, true, "6")
			for _, id := range []string{"c", "d", "b"} {
				d.commit(t, id)
			}
			d.write(t, true, "7")
			got, after := rows(t, st, 4)
			equal(t, sourcesuite.IDs(got), "6", "4", "2", "7")
			d.commit(t, "a")
			got, _ = rows(t, st, 1)
			equal(t, sourcesuite.IDs(got), "1")
			config.Name = harness.Unique("reader-")
			next := sourcesuite.Open(t, newSource(t, config), after)
			d.commit(t, "e")
			d.write(t, true, "8")
			got, _ = rows(t, next, 3)
			equal(t, sourcesuite.IDs(got), "1", "5", "8")
		})
	}
}

// A transaction that is prepared while the snapshot starts is delivered once, from the binlog, even if another process
// resumes the snapshot.
func TestXAInASnapshot(t *testing.T) {
	t.Parallel()
	eachExclusive(t, positionKinds, func(t *testing.T, server string) {
		for _, other := range []bool{false, true} {
			d := newKeyedDatabase(t, server, 2)
			d.prepare(t, "a", "INSERT INTO outbox (aggregate_id) VALUES ('xa')")
			s := newSource(t, d.config())
			at := beginSnapshot(t, s)
			d.commit(t, "a")
			if other {
				s = newProcessSource(t, d.config())
			}
			d.exec(t, "INSERT INTO outbox (aggregate_id) VALUES ('y')")
			r := sourcesuite.Read(t, s, at).Until(4).CaughtUp()
			equal(t, sourcesuite.IDs(r.Rows), "1", "2", "3", "4")
		}
	})
}

// The command that the error prints skips a statement-logged insert, and nothing else.
func TestSkipsStatementFormatInsert(t *testing.T) {
	t.Parallel()
	eachExclusive(t, positionKinds, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		s := newSource(t, d.config())
		st := sourcesuite.Open(t, s, begin(t, s))
		w := d.session(t, "SET SESSION binlog_format = 'STATEMENT'")
		d.write(t, true, "1")
		w.exec(t, "INSERT INTO outbox VALUES (2, 'a', '{}')")
		d.write(t, true, "3")
		read, err := readUntilError(t, st)
		f := fault.As(err)
		if f == nil || f.Code != fault.CodeStatementLogged {
			t.Fatalf("ended with %v", err)
		}
		equal(t, sourcesuite.IDs(read), "1")
		command := regexp.MustCompile("`outboxd checkpoint set --to '([^`]+)'`").FindStringSubmatch(f.Fix.String())
		if command == nil {
			t.Fatalf("no command in %s", f.Fix)
		}
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		at, err := s.Locate(ctx, command[1], "")
		if err != nil {
			t.Fatal(err)
		}
		got, _ := rows(t, sourcesuite.Open(t, s, at), 1)
		equal(t, sourcesuite.IDs(got), "3")
	})
}
