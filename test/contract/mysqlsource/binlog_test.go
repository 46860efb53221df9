package mysqlsource

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// openDatabase returns a new database and a stream at the end of the binlog.
func openDatabase(t *testing.T, server, table string) (testDB, database.Stream) {
	t.Helper()
	d := newDatabase(t, server, table)
	s := newSource(t, d.config())
	return d, sourcesuite.Open(t, s, begin(t, s))
}

// Transactions of other tables are counted, so each server's GTIDs stay one interval and the position is valid across a
// rotation.
func TestCountsUnrelatedTransactions(t *testing.T) {
	t.Parallel()
	eachExclusive(t, narrowed(positionKinds, "mysql"), func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		s := newSource(t, d.config())
		first := begin(t, s)
		st := sourcesuite.Open(t, s, first)
		d.exec(t, "CREATE TABLE orders (id INT AUTO_INCREMENT PRIMARY KEY, v INT)")
		w := d.session(t)
		for range harness.Repetitions(200, 1000) {
			w.exec(t, "INSERT INTO orders (v) VALUES (1)")
		}
		d.write(t, true, "1")
		w.exec(t, "FLUSH BINARY LOGS")
		d.write(t, true, "2")
		got, at := rows(t, st, 2)
		equal(t, sourcesuite.IDs(got), "1", "2")
		for set := range strings.SplitSeq(field(t, at, "gtids"), ",") {
			intervals := 0
			for _, part := range strings.Split(set, ":")[1:] {
				if intervals++; part[0] > '9' { // a tag starts new intervals
					intervals = 0
				}
				if intervals > 1 {
					t.Errorf("more than one interval: %s", set)
				}
			}
		}
		d.write(t, true, "3")
		got, _ = rows(t, sourcesuite.Open(t, s, at), 1)
		equal(t, sourcesuite.IDs(got), "3")
		got, _ = rows(t, sourcesuite.Open(t, s, first), 3)
		equal(t, sourcesuite.IDs(got), "1", "2", "3")
	})
}

// A position that only other tables have advanced is reported, and is valid.
func TestIdleProgress(t *testing.T) {
	t.Parallel()
	eachExclusive(t, narrowed(positionKinds, "mysql"), func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		s := newSource(t, d.config())
		first := begin(t, s)
		st := sourcesuite.Open(t, s, first)
		w := d.session(t)
		w.exec(t, "CREATE TABLE bulk (b LONGBLOB)")
		w.exec(t, "INSERT INTO bulk VALUES (REPEAT('x', 17000000))") // more than 16 MiB of binlog
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		for {
			b, err := st.Next(ctx)
			if err != nil {
				t.Fatal(err)
			}
			if len(b.Rows) > 0 {
				t.Fatalf("rows %v", sourcesuite.IDs(b.Rows))
			}
			if b.Position == "" {
				continue
			}
			d.write(t, true, "1")
			got, _ := rows(t, sourcesuite.Open(t, s, b.Position), 1)
			equal(t, sourcesuite.IDs(got), "1")
			return
		}
	})
}

// Since MySQL 8.3 a GTID may have a tag.
func TestTaggedGTIDs(t *testing.T) {
	t.Parallel()
	harness.RequireVersion(t, "mysql", "8.3")
	exclusive(t, "mysql")
	d := newDatabase(t, "mysql", smallTable)
	s := newSource(t, d.config())
	st := sourcesuite.Open(t, s, begin(t, s))
	w := d.session(t)
	insert := func(id int, tag string) {
		w.exec(t, "SET gtid_next = 'AUTOMATIC"+tag+"'")
		w.exec(t, "INSERT INTO outbox VALUES (?, 'a', '{}')", id)
	}
	tag := harness.Unique("t")
	insert(1, ":"+tag)
	insert(2, "")
	insert(3, ":"+tag)
	got, at := rows(t, st, 3)
	equal(t, sourcesuite.IDs(got), "1", "2", "3")
	if set := field(t, at, "gtids"); !strings.Contains(set, ":"+tag+":1-2") {
		t.Errorf("GTIDs %s", set)
	}
	if id := got[2].Tx.ID; !strings.HasSuffix(id, ":"+tag+":2") {
		t.Errorf("transaction %s", id)
	}
	insert(4, ":"+tag)
	got, _ = rows(t, sourcesuite.Open(t, s, at), 1)
	equal(t, sourcesuite.IDs(got), "4")
}

// compress turns binlog compression on or off.
func compress(t *testing.T, w session, server string, on int) {
	t.Helper()
	if flavor(server) == "mysql" {
		w.exec(t, "SET SESSION binlog_transaction_compression = ?", on)
		return
	}
	w.exec(t, "SET GLOBAL log_bin_compress = ?", on)
}

func TestCompressedTransactions(t *testing.T) {
	t.Parallel()
	eachExclusive(t, narrowed(positionKinds, "mysql-nogtid", "mariadb"), func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		s := newSource(t, d.config())
		first := begin(t, s)
		st := sourcesuite.Open(t, s, first)
		w := d.session(t)
		t.Cleanup(func() {
			if flavor(server) == "mariadb" {
				_, _ = d.db.Exec("SET GLOBAL log_bin_compress = OFF")
			}
		})
		w.exec(t, "CREATE TABLE orders (id INT, v TEXT)")
		var want []string
		for n := range 20 {
			compress(t, w, server, n%2)
			w.exec(t, "BEGIN")
			for i := range 5 {
				id := fmt.Sprint(n*10 + i)
				want = append(want, id)
				w.exec(t, "INSERT INTO orders VALUES (?, REPEAT('x', 1000))", id)
				w.exec(t, "INSERT INTO outbox VALUES (?, 'a', JSON_OBJECT('fill', REPEAT('y', ?)))", id, 300*i)
			}
			w.exec(t, "COMMIT")
			if n%5 == 4 {
				w.exec(t, "CREATE TABLE t"+fmt.Sprint(n)+" (i INT COMMENT '"+strings.Repeat("long ", 60)+"')")
			}
		}
		got, at := rows(t, st, len(want))
		equal(t, sourcesuite.IDs(got), want...)
		for i, r := range got {
			if r.Index != uint32(i%5) || len(r.Values[2].Data) != 300*(i%5)+len(`{"fill": ""}`) {
				t.Fatalf("row %d: index %d, %d bytes", i, r.Index, len(r.Values[2].Data))
			}
		}
		d.write(t, true, "999")
		got, _ = rows(t, sourcesuite.Open(t, s, at), 1)
		equal(t, sourcesuite.IDs(got), "999")
	})
}

// Every position is a transaction boundary in SHOW BINLOG EVENTS, even after a compressed transaction.
func TestPositionsAreTransactionBoundaries(t *testing.T) {
	t.Parallel()
	eachExclusive(t, narrowed(positionKinds, "mysql-nogtid", "mariadb"), func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		s := newSource(t, d.config())
		at := begin(t, s)
		st := sourcesuite.Open(t, s, at)
		w := d.session(t)
		file, from := field(t, at, "file"), field(t, at, "pos")
		var offsets []string
		for n := range 10 {
			if flavor(server) == "mysql" {
				compress(t, w, server, n%2)
			}
			w.exec(t, "BEGIN")
			w.exec(t, "INSERT INTO outbox VALUES (1, 'a', '{}'), (2, 'a', '{}')")
			w.exec(t, "INSERT INTO outbox VALUES (3, 'a', '{}')")
			w.exec(t, "COMMIT")
			_, at = rows(t, st, 3)
			offsets = append(offsets, field(t, at, "pos"))
		}
		boundaries := map[string]bool{}
		end := ""
		for _, e := range w.table(t, "SHOW BINLOG EVENTS IN '"+file+"' FROM "+from) { // Log_name, Pos, Event_type, Server_id, End_log_pos, Info
			if strings.Contains(strings.ToLower(*e[2]), "gtid") {
				boundaries[*e[1]] = true
			}
			end = *e[4]
		}
		boundaries[end] = true
		for i, pos := range offsets {
			if !boundaries[pos] || i > 0 && pos == offsets[i-1] {
				t.Errorf("the position after transaction %d is %s:%s, where no transaction ends", i, file, pos)
			}
		}
	})
}

// Rolled-back rows are never published, even though a non-transactional table makes the server log them.
func TestRollbackOfMixedEngines(t *testing.T) {
	t.Parallel()
	// MySQL with GTIDs rejects such a transaction.
	eachExclusive(t, []string{"mysql-nogtid", "mariadb"}, func(t *testing.T, server string) {
		d, st := openDatabase(t, server, smallTable)
		w := d.session(t, "CREATE TABLE notes (id INT) ENGINE = MyISAM")
		for _, statement := range []string{
			"BEGIN", "INSERT INTO outbox VALUES (1, 'a', '{}')", "INSERT INTO notes VALUES (1)", "ROLLBACK",
			"BEGIN", "INSERT INTO notes VALUES (2)", "INSERT INTO outbox VALUES (2, 'a', '{}')", "INSERT INTO notes VALUES (2)", "ROLLBACK",
			// An unsafe statement is logged as rows, and a temporary table makes MariaDB log them along with their ROLLBACK.
			"SET SESSION binlog_format = 'MIXED'", "BEGIN", "INSERT INTO outbox VALUES (UUID_SHORT() % 1000, UUID(), '{}')", "CREATE TEMPORARY TABLE tmp (id INT)", "ROLLBACK",
			"DROP TEMPORARY TABLE tmp", "SET SESSION binlog_format = 'ROW'",
			"BEGIN", "INSERT INTO outbox VALUES (3, 'a', '{}')", "SAVEPOINT `a b`", "INSERT INTO outbox VALUES (4, 'a', '{}')", "INSERT INTO notes VALUES (3)",
			"SAVEPOINT other", "INSERT INTO outbox VALUES (5, 'a', '{}')", "rollback work to savepoint `a b`", "INSERT INTO outbox VALUES (6, 'a', '{}')", "COMMIT",
		} {
			w.exec(t, statement)
		}
		got, _ := rows(t, st, 2)
		equal(t, sourcesuite.IDs(got), "3", "6")
	})
}

func TestLargeRows(t *testing.T) {
	t.Parallel()
	const edge = 1<<24 - 1
	servers, sizes := []string{"mariadb"}, []int{edge - 2, 20 << 20}
	if harness.ExtraCases() {
		servers, sizes = flavors, nil
		for n := edge - 100; n < edge; n += 7 {
			sizes = append(sizes, n)
		}
		sizes = append(sizes, 2*edge-60, 40<<20)
	}
	eachExclusive(t, servers, func(t *testing.T, server string) {
		d, st := openDatabase(t, server, "CREATE TABLE outbox (id INT, payload LONGBLOB)")
		w := d.session(t, "SET SESSION sql_log_bin = 1")
		for i, n := range sizes {
			w.exec(t, fmt.Sprintf("INSERT INTO outbox VALUES (%d, CONCAT('start', REPEAT('x', %d), 'end'))", i, n-8))
			got, _ := rows(t, st, 1)
			want := append(append([]byte("start"), bytes.Repeat([]byte{'x'}, n-8)...), "end"...)
			if sha256.Sum256(got[0].Values[1].Data) != sha256.Sum256(want) {
				t.Errorf("a row of %d bytes was decoded differently, as %d bytes", n, len(got[0].Values[1].Data))
			}
		}
	})
}

// Random data is incompressible, so the transaction spans several packets.
func TestLargeCompressedTransaction(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql")
	d, st := openDatabase(t, "mysql", smallTable)
	w := d.session(t, "CREATE TABLE images (image LONGBLOB)", "SET SESSION binlog_transaction_compression = ON", "BEGIN")
	image := make([]byte, 20<<20)
	_, _ = rand.Read(image)
	w.exec(t, "INSERT INTO outbox VALUES (1, 'a', '{}')")
	w.exec(t, "INSERT INTO images VALUES (?)", image)
	w.exec(t, "INSERT INTO outbox VALUES (2, 'a', '{}')")
	w.exec(t, "COMMIT")
	d.write(t, true, "3")
	got, _ := rows(t, st, 3)
	equal(t, sourcesuite.IDs(got), "1", "2", "3")
}

// A worker that marks rows as processed causes neither events nor log lines.
func TestStatusUpdatesAreIgnored(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, `CREATE TABLE outbox(id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, event_type VARCHAR(255) NOT NULL, payload JSON NOT NULL,
			status ENUM('pending','processing','processed','failed') DEFAULT 'pending' NOT NULL, attempts TINYINT UNSIGNED DEFAULT 0 NOT NULL,
			created_at DATETIME(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3), processed_at DATETIME(3) NULL)`)
		core, logs := observer.New(zap.InfoLevel)
		s, err := mysql.New(d.config(), zap.New(core))
		if err != nil {
			t.Fatal(err)
		}
		st := sourcesuite.Open(t, s, begin(t, s))
		logs.TakeAll()
		var w session
		if flavor(server) == "mysql" { // an update may be logged as a partial JSON document
			w = d.session(t, "SET SESSION binlog_row_value_options = PARTIAL_JSON")
		} else {
			w = d.session(t)
		}
		const n = 20
		for i := range n {
			w.exec(t, "INSERT INTO outbox (event_type, payload) VALUES ('OrderCreated', ?)", fmt.Sprintf(`{"n": %d, "fill": "%s"}`, i, strings.Repeat("x", 200)))
			w.exec(t, "UPDATE outbox SET status = 'processed', attempts = attempts + 1, processed_at = NOW(3) WHERE id = LAST_INSERT_ID()")
			w.exec(t, "UPDATE outbox SET payload = JSON_SET(payload, '$.n', -1) WHERE id = LAST_INSERT_ID()")
			if i%10 == 0 {
				w.exec(t, "DELETE FROM outbox WHERE id = LAST_INSERT_ID()")
			}
		}
		got, _ := rows(t, st, n)
		for i, r := range got {
			if id, status := string(r.Values[0].Data), string(r.Values[3].Data); id != fmt.Sprint(i+1) || status != "pending" {
				t.Fatalf("row %d: id %s, status %s", i, id, status)
			}
		}
		if len(got) != n || logs.Len() > 0 {
			t.Errorf("%d rows, logged %+v", len(got), logs.All())
		}
	})
}

// Updates of a table without a status column cause one warning, not one each.
func TestUpdatesWarnOnce(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql")
	d := newDatabase(t, "mysql", smallTable)
	core, logs := observer.New(zap.WarnLevel)
	s, err := mysql.New(d.config(), zap.New(core))
	if err != nil {
		t.Fatal(err)
	}
	st := sourcesuite.Open(t, s, begin(t, s))
	w := d.session(t)
	const n = 10
	for i := range n {
		w.exec(t, "INSERT INTO outbox VALUES (?, 'a', '{}')", i)
		w.exec(t, "UPDATE outbox SET aggregate_id = 'b'")
	}
	if got, _ := rows(t, st, n); len(got) != n || logs.Len() != 1 {
		t.Errorf("%d rows, logged %+v", len(got), logs.All())
	}
}

// The commit time is the server's, with microseconds if it logs them.
func TestCommitTime(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		d, st := openDatabase(t, server, smallTable)
		w := d.session(t, "SET SESSION time_zone = '+09:00'")
		now := func() time.Time {
			at, err := time.Parse("2006-01-02 15:04:05.000000", w.value(t, "SELECT CAST(UTC_TIMESTAMP(6) AS CHAR)"))
			if err != nil {
				t.Fatal(err)
			}
			return at
		}
		exact := 0
		for i := range 5 {
			began := now()
			w.exec(t, "BEGIN")
			w.exec(t, "INSERT INTO outbox VALUES (?, 'a', '{}')", i)
			before := now()
			w.exec(t, "COMMIT")
			after := now()
			got, _ := rows(t, st, 1)
			at := got[0].Tx.CommitAt
			if flavor(server) == "mariadb" { // whole seconds, from the start of the statement
				before = began.Truncate(time.Second)
			} else if at.Nanosecond() != 0 {
				exact++
			}
			if at.Before(before.Truncate(time.Microsecond)) || at.After(after) {
				t.Errorf("committed at %v, between %v and %v", at, before, after)
			}
		}
		if flavor(server) == "mysql" && exact == 0 {
			t.Error("no commit time has microseconds")
		}
	})
}

// Outbox rows that a session logs as a statement are not in the binlog, so the stream stops.
func TestStatementFormatInsertStops(t *testing.T) {
	t.Parallel()
	driver.RegisterReaderHandler("rows", func() io.Reader { return strings.NewReader("7\ta\t{}\n") })
	eachExclusive(t, narrowed(positionKinds, "mysql-nogtid", "mariadb"), func(t *testing.T, server string) {
		statements := map[string]string{
			"insert":  "INSERT INTO outbox VALUES (7, 'a', '{}')",
			"replace": "replace /* x */ into\n`outbox` SELECT 7, 'a', '{}'",
			"other":   "INSERT INTO archive VALUES (7, 'a', '{}')",
			"update":  "UPDATE outbox SET aggregate_id = REPLACE(aggregate_id, 'a', 'b')",

			"load":       "LOAD DATA LOCAL INFILE 'Reader::rows' INTO TABLE outbox",
			"load other": "LOAD DATA LOCAL INFILE 'Reader::rows' INTO TABLE archive",
		}
		if server != "mysql" { // MySQL with GTIDs rejects such a transaction
			statements["undone"] = "BEGIN; INSERT INTO outbox VALUES (7, 'a', '{}'); CREATE TEMPORARY TABLE tmp (id INT); ROLLBACK"
		}
		if flavor(server) == "mariadb" {
			statements["for"] = "SET STATEMENT max_statement_time = 10 FOR INSERT INTO outbox VALUES (7, 'a', '{}')"
		}
		for name, statement := range statements {
			t.Run(name, func(t *testing.T) {
				d, st := openDatabase(t, server, smallTable)
				w := d.session(t, "CREATE TABLE archive LIKE outbox", "SET SESSION binlog_format = 'STATEMENT'")
				w.setGlobal(t, "local_infile", "ON")
				d.write(t, true, "1")
				for part := range strings.SplitSeq(statement, ";") {
					w.exec(t, part)
				}
				d.write(t, true, "2")
				if name == "other" || name == "update" || name == "load other" || name == "undone" {
					got, _ := rows(t, st, 2)
					equal(t, sourcesuite.IDs(got), "1", "2")
					return
				}
				read, err := readUntilError(t, st)
				if f := fault.As(err); f == nil || f.Code != fault.CodeStatementLogged || f.Exit != fault.ExitRefused || f.Fix.String() == "" {
					t.Errorf("ended with %v", err)
				}
				if len(read) > 1 {
					t.Errorf("rows %v were read after the statement", sourcesuite.IDs(read))
				}
			})
		}
	})
}

// A statement, including the table name in it, is in its session's character set.
func TestStatementOfAnotherCharset(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE bestellüng (id INT)")
		c := d.config()
		c.Tables = []source.TableName{{Name: "bestellüng"}}
		s := newSource(t, c)
		st := sourcesuite.Open(t, s, begin(t, s))
		w := d.session(t, "SET NAMES latin1", "SET SESSION binlog_format = 'STATEMENT'")
		w.exec(t, "INSERT INTO bestell\xfcng VALUES (1)")
		_, err := readUntilError(t, st)
		if f := fault.As(err); f == nil || f.Code != fault.CodeStatementLogged {
			t.Errorf("ended with %v", err)
		}
	})
}

// Rows that a function or view writes to the outbox are lost if the statement is logged as text. Any such statement
// causes a warning.
func TestStatementFormatSideEffectsWarn(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		for name, statements := range map[string][]string{
			"function": {"CREATE FUNCTION place() RETURNS INT BEGIN INSERT INTO outbox VALUES (1, 'a', '{}'); RETURN 1; END", "DO place()"},
			"view":     {"CREATE VIEW events AS SELECT * FROM outbox", "INSERT INTO events VALUES (1, 'a', '{}')"},
		} {
			t.Run(name, func(t *testing.T) {
				d := newDatabase(t, server, smallTable)
				core, logs := observer.New(zap.WarnLevel)
				s, err := mysql.New(d.config(), zap.New(core))
				if err != nil {
					t.Fatal(err)
				}
				st := sourcesuite.Open(t, s, begin(t, s))
				d.exec(t, "SET GLOBAL log_bin_trust_function_creators = ON")
				t.Cleanup(func() { _, _ = d.db.Exec("SET GLOBAL log_bin_trust_function_creators = OFF") })
				d.session(t, statements[0], "SET SESSION binlog_format = 'STATEMENT'", statements[1])
				d.write(t, true, "2")
				got, _ := rows(t, st, 1)
				equal(t, sourcesuite.IDs(got), "2")
				if all := logs.FilterMessageSnippet("logged as a statement").All(); len(all) != 1 || all[0].ContextMap()["database"] != d.name || !strings.Contains(all[0].Message, name) {
					t.Errorf("logged %+v", logs.All())
				}
			})
		}
	})
}

// No type or statement on another table stops the stream.
func TestUnrelatedTablesNeverStopTheStream(t *testing.T) {
	t.Parallel()
	each(t, narrowed(allServers, "mysql", "mariadb-defaults"), func(t *testing.T, server string) {
		d, st := openDatabase(t, server, smallTable)
		w := d.session(t)
		statements := []string{
			"CREATE TABLE places (g GEOMETRY, p POINT, j JSON, b BIT(7), y YEAR, e ENUM('x') CHARACTER SET utf16)",
			"INSERT INTO places VALUES (ST_GeomFromText('POINT(1 1)'), POINT(1, 2), '{}', 1, 2026, 1)",
			"CREATE TABLE copied AS SELECT 1 AS id, 'x' AS v",
			"CREATE TABLE empty_copy AS SELECT * FROM copied WHERE FALSE",
			"TRUNCATE copied", "ALTER TABLE copied ADD outbox INT", "CREATE VIEW v AS SELECT * FROM copied", "DROP VIEW v",
			"CREATE TRIGGER tr AFTER INSERT ON copied FOR EACH ROW INSERT INTO outbox VALUES (NEW.id, 'trigger', '{}')",
			"INSERT INTO copied (id, v) VALUES (2, 'x')", // the trigger writes an outbox row
			"CREATE PROCEDURE pr() INSERT INTO outbox VALUES (3, 'procedure', '{}')", "CALL pr()",
			"CREATE TEMPORARY TABLE tmp (id INT)", "INSERT INTO tmp VALUES (1)", "DROP TEMPORARY TABLE tmp",
			"ANALYZE TABLE copied", "OPTIMIZE TABLE copied", "CREATE USER " + d.name, "DROP USER " + d.name,
		}
		if flavor(server) == "mysql" {
			if harness.AtLeast(t, server, "9.0") {
				statements = append(statements, "CREATE TABLE vectors (v VECTOR)", "INSERT INTO vectors VALUES (STRING_TO_VECTOR('[1.05,-17.8,32]'))")
			}
		} else {
			statements = append(statements, "CREATE SEQUENCE sq", "SELECT NEXTVAL(sq)", "CREATE TABLE versions (id INT) WITH SYSTEM VERSIONING", "INSERT INTO versions VALUES (1)", "UPDATE versions SET id = 2",
				"CREATE TABLE packed (t TEXT COMPRESSED, u UUID, i INET6)", "INSERT INTO packed VALUES (REPEAT('x', 200), UUID(), '::')")
		}
		d.write(t, true, "1")
		got, _ := rows(t, st, 1)
		equal(t, sourcesuite.IDs(got), "1")
		for _, statement := range statements {
			w.exec(t, statement)
		}
		d.write(t, true, "4")
		got, at := rows(t, st, 3)
		equal(t, sourcesuite.IDs(got), "2", "3", "4")
		if at == "" {
			t.Error("no position")
		}
	})
}

func TestUnusualNames(t *testing.T) {
	t.Parallel()
	names := []string{"out box", "some-table.qa", "order`s", "注文", "Outbox"}
	each(t, schemaSources, func(t *testing.T, server string) {
		d := newDatabase(t, server, "DO 0")
		c := d.config()
		c.Tables = nil
		for _, name := range names {
			d.exec(t, "CREATE TABLE "+backquote(name)+" (id INT, `order` INT, `a``b` VARCHAR(10))")
			c.Tables = append(c.Tables, source.TableName{Schema: d.name, Name: name})
		}
		s := newSource(t, c)
		st := sourcesuite.Open(t, s, begin(t, s))
		for _, name := range names {
			d.exec(t, "INSERT INTO "+backquote(name)+" VALUES (1, 2, 'x')")
			got, _ := rows(t, st, 1)
			equal(t, sourcesuite.IDs(got), "1")
			if i := got[0].Table.Column("a`b"); got[0].Table.Name != name || i != 2 {
				t.Errorf("a row of %q has the table %q and the columns %+v", name, got[0].Table.Name, got[0].Table.Columns)
			}
		}
	})
}

// A view has no rows in the binlog, and a system-versioned table has more than were inserted.
func TestRejectsViewsAndVersionedTables(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		unusable := []string{"CREATE VIEW outbox AS SELECT * FROM events"}
		if flavor(server) == "mariadb" {
			unusable = append(unusable, "CREATE TABLE outbox (id INT) WITH SYSTEM VERSIONING")
		}
		for _, statement := range unusable {
			d := newDatabase(t, server, "CREATE TABLE events (id INT)")
			d.exec(t, statement)
			_, err := newSource(t, d.config()).Acquire(t.Context(), nil)
			if f := fault.As(err); f == nil || f.Code != fault.CodeTableUnusable || f.Exit != fault.ExitConfig || f.Fix.String() == "" {
				t.Errorf("%s: %v", statement, err)
			}
		}
	})
}

// Checksums can be switched off and on, whether or not a stream is open.
func TestChecksumsSwitched(t *testing.T) {
	t.Parallel()
	eachExclusive(t, positionKinds, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		s := newSource(t, d.config())
		st := sourcesuite.Open(t, s, begin(t, s))
		w := d.session(t)
		before := w.value(t, "SELECT @@global.binlog_checksum")
		t.Cleanup(func() { _, _ = d.db.Exec("SET GLOBAL binlog_checksum = " + before) })
		for i, algorithm := range []string{"NONE", "CRC32", "NONE"} {
			w.exec(t, "SET GLOBAL binlog_checksum = "+algorithm)
			id := fmt.Sprint(i)
			d.write(t, true, id)
			got, at := rows(t, st, 1)
			equal(t, sourcesuite.IDs(got), id)
			if err := st.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
			st = sourcesuite.Open(t, s, at)
			d.write(t, true, "9"+id)
			got, _ = rows(t, st, 1)
			equal(t, sourcesuite.IDs(got), "9"+id)
		}
	})
}
