package mysqlsource

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	driver "github.com/go-sql-driver/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

// runPrintedSQL runs the statements in a fix and returns them.
func (d testDB) runPrintedSQL(t *testing.T, f *fault.Error) []string {
	t.Helper()
	statements := regexp.MustCompile("(CREATE TABLE|GRANT SELECT ON) `[^;]+;").FindAllString(f.Fix.String(), -1)
	if len(statements) == 0 {
		t.Fatalf("no SQL in %q", f.Fix)
	}
	for _, statement := range statements {
		d.exec(t, statement)
		if grant, ok := strings.CutPrefix(statement, "GRANT"); ok {
			t.Cleanup(func() { _, _ = d.db.Exec("REVOKE" + strings.Replace(grant, " TO ", " FROM ", 1)) })
		}
	}
	return statements
}

// printedPosition returns what the nth `checkpoint set` of a fix would store.
func printedPosition(t *testing.T, s *mysql.Source, err error, n int) source.Position {
	t.Helper()
	f := fault.As(err)
	if f == nil {
		t.Fatalf("got %v, want an error with a fix", err)
	}
	commands := regexp.MustCompile(`outboxd checkpoint set --to '([^']+)'`).FindAllStringSubmatch(f.Fix.String(), -1)
	if len(commands) <= n {
		t.Fatalf("%v: no command in %q", f, f.Fix)
	}
	at, err := s.Locate(t.Context(), commands[n][1], "")
	if err != nil {
		t.Fatal(err)
	}
	return at
}

func (d testDB) sourceFor(t *testing.T, table string) *mysql.Source {
	t.Helper()
	config := d.config()
	config.Tables[0].Name = table
	return newSource(t, config)
}

// emit inserts a row and deletes it, so that only the binlog has it.
func (d testDB) emit(t *testing.T, table string, id int) {
	t.Helper()
	d.exec(t, fmt.Sprintf("INSERT INTO %s (id) VALUES (%d)", table, id))
	d.exec(t, "DELETE FROM "+table)
}

// expectIDs reads from a position up to the last of the wanted rows, and returns the position after it.
func expectIDs(t *testing.T, s database.Database, at source.Position, want ...string) source.Position {
	t.Helper()
	st := sourcesuite.Open(t, s, at)
	defer func() { _ = st.Close(t.Context()) }()
	got, at := rows(t, st, len(want))
	equal(t, sourcesuite.IDs(got), want...)
	return at
}

func TestConfiguredNameFollowsRename(t *testing.T) {
	t.Parallel()
	each(t, []string{"mysql-nogtid", "mariadb"}, func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE outbox (id INT UNSIGNED PRIMARY KEY, u BINARY(16))") // the table is queried even under FULL
		s := newSource(t, d.config())
		before := begin(t, s)
		d.emit(t, "outbox", 1)
		d.exec(t, "RENAME TABLE outbox TO x")
		d.emit(t, "x", 2)
		d.exec(t, "RENAME TABLE x TO events")
		d.emit(t, "events", 3)
		after := expectIDs(t, s, before, "1", "2", "3")
		d.emit(t, "events", 4)
		s = d.sourceFor(t, "events")
		for _, at := range []source.Position{expectIDs(t, s, before, "1", "2", "3", "4"), expectIDs(t, s, after, "4")} {
			if strings.Contains(string(at), "renamed=") {
				t.Errorf("earlier names remain in %s", at)
			}
		}
	})
}

func TestTableReplacedWithoutRename(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql", smallTable)
	at := begin(t, newSource(t, d.config()))
	d.emit(t, "outbox", 1)
	d.exec(t, "CREATE TABLE events LIKE outbox")
	d.emit(t, "outbox", 2)
	d.exec(t, "DROP TABLE outbox")
	d.emit(t, "events", 3)
	s := d.sourceFor(t, "events")
	_, err := s.Open(t.Context(), at)
	expectIDs(t, s, printedPosition(t, s, err, 0), "1", "2", "3")
	sourcesuite.Open(t, s, printedPosition(t, s, err, 1))
}

func TestUnloggedRename(t *testing.T) {
	t.Parallel()
	eachImmediately(t, withoutMetadata, func(t *testing.T, server string) {
		d, st := openDatabase(t, server, smallTable)
		d.emit(t, "outbox", 1)
		rows(t, st, 1)
		d.session(t, "SET SESSION sql_log_bin = 0").exec(t, "RENAME TABLE outbox TO events")
		d.emit(t, "events", 2)
		_, err := readUntilError(t, st)
		s := d.sourceFor(t, "events")
		expectIDs(t, s, printedPosition(t, s, err, 0), "2")
	})
}

func TestTableReplacedByView(t *testing.T) {
	t.Parallel()
	each(t, withoutMetadata, func(t *testing.T, server string) {
		for _, remove := range []string{"DROP TABLE outbox", "RENAME TABLE outbox TO retired"} {
			d, st := openDatabase(t, server, smallTable)
			d.exec(t, "CREATE TABLE events LIKE outbox")
			d.exec(t, remove)
			d.exec(t, "CREATE VIEW outbox AS SELECT * FROM events")
			d.emit(t, "outbox", 1)
			_, err := readUntilError(t, st)
			s := d.sourceFor(t, "events")
			expectIDs(t, s, printedPosition(t, s, err, 0), "1")
		}
	})
}

// Both fixes for schema_unknown work for a user who may read only the outbox.
func TestSchemaUnknownRecovery(t *testing.T) {
	t.Parallel()
	each(t, withoutMetadata, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		user := d.newAccount(t, "")
		d.exec(t, "REVOKE SELECT ON "+d.name+".* FROM "+user.name)
		d.exec(t, "GRANT SELECT ON outbox TO "+user.name)
		s := newSource(t, user.config(d, true, "ssl-mode=DISABLED"))
		at := withoutColumnLists(t, begin(t, s))
		d.emit(t, "outbox", 1)
		d.exec(t, "ALTER TABLE outbox ADD x INT FIRST")
		d.emit(t, "outbox", 2)
		f := streamStops(t, s, at, fault.CodeSchemaUnknown)
		if plan := planRestart(t, s, at); plan.Complete || !strings.Contains(f.Fix.String(), "As a last resort, run this command, which publishes the unread events from the table as it is now: `outboxd recover`") {
			t.Errorf("plan %+v, fix: %s", plan, f.Fix)
		}
		template := strings.Fields(d.runPrintedSQL(t, f)[0])[2]
		if f := streamStops(t, s, at, fault.CodeSchemaUnknown); !strings.Contains(f.Fix.String(), template) {
			t.Errorf("a template with the wrong columns is not named: %s", f.Fix)
		}
		d.exec(t, "ALTER TABLE "+template+" DROP x")
		at = expectIDs(t, s, at, "1", "2")

		d.emit(t, "outbox", 3)
		d.exec(t, "CREATE TABLE ghost LIKE outbox")
		d.exec(t, "RENAME TABLE outbox TO old, ghost TO outbox")
		expectIDs(t, s, at, "3") // the position has a column list by now
		at = withoutColumnLists(t, at)
		d.runPrintedSQL(t, streamStops(t, s, at, fault.CodeSchemaUnknown))
		expectIDs(t, s, at, "3")
	})
}

// These changes keep the binlog's column types and give the same bytes another meaning. Only a column list has the old one.
func TestAmbiguousColumnChangeStops(t *testing.T) {
	t.Parallel()
	each(t, withoutMetadata, func(t *testing.T, server string) {
		for _, change := range []string{"MODIFY id INT UNSIGNED", "MODIFY e ENUM('b', 'a')", "MODIFY body TEXT CHARACTER SET latin1"} {
			d := newDatabase(t, server, "CREATE TABLE outbox (id INT, e ENUM('a', 'b'), body TEXT CHARACTER SET utf8mb4)")
			s := newSource(t, d.config())
			at := begin(t, s)
			d.emit(t, "outbox", 1)
			d.exec(t, "ALTER TABLE outbox "+change)
			expectIDs(t, s, at, "1")
			if f := streamStops(t, s, withoutColumnLists(t, at), fault.CodeSchemaUnknown); !strings.Contains(f.Summary(), "outbox") {
				t.Errorf("%s: %v", change, f)
			}
		}
	})
}

// MariaDB reports the change time of the .frm file as CREATE_TIME, and Kubernetes changes file modes when it mounts a volume.
func TestDefinitionFileModeChanged(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mariadb-defaults", smallTable)
	s := newSource(t, d.config())
	at := begin(t, s)
	d.emit(t, "outbox", 1)
	d.exec(t, "DO SLEEP(1.1)")
	if err := os.Chmod(filepath.Join(d.session(t).value(t, "SELECT @@datadir"), d.name, "outbox.frm"), 0o660); err != nil {
		t.Fatal(err)
	}
	d.exec(t, "FLUSH LOCAL TABLES outbox")
	expectIDs(t, s, at, "1")
}

func TestStatementLoggedLoadIntoOtherTable(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb-defaults")
	d, st := openDatabase(t, "mariadb-defaults", smallTable)
	d.exec(t, "CREATE TABLE imported (line TEXT)")
	driver.RegisterReaderHandler(d.name, func() io.Reader { return strings.NewReader(strings.Repeat(strings.Repeat("x", 299)+"\n", 1000)) })
	defer driver.DeregisterReaderHandler(d.name)
	d.session(t, "SET SESSION binlog_format = 'STATEMENT'").exec(t, "LOAD DATA LOCAL INFILE 'Reader::"+d.name+"' INTO TABLE imported")
	d.emit(t, "outbox", 1)
	got, _ := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), "1")
}

// An incident stops every reader of the server.
func TestIncidentRecovery(t *testing.T) {
	t.Parallel()
	eachExclusive(t, positionKinds, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		d.exec(t, "CREATE TABLE large (body LONGTEXT) ENGINE=MyISAM")
		s := newSource(t, d.config())
		at := begin(t, s)
		admin := d.session(t)
		for _, name := range []string{"binlog_stmt_cache_size", "max_binlog_stmt_cache_size"} {
			defer admin.exec(t, "SET GLOBAL "+name+" = "+admin.value(t, "SELECT @@global."+name))
			admin.exec(t, "SET GLOBAL "+name+" = 4096")
		}
		d.connect(t)
		if _, err := d.db.Exec("INSERT INTO large VALUES (REPEAT('x', 100000)), (REPEAT('y', 100000))"); err == nil {
			t.Fatal("the statement fit into the binlog cache")
		}
		d.emit(t, "outbox", 1)
		equal(t, sourcesuite.IDs(d.applyFix(t, s, at, streamStops(t, s, at, fault.CodePositionLost))), "4711")
	})
}
