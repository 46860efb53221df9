package mysqlsource

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// migrationStep is a migration followed by one insert.
type migrationStep struct {
	statements []string
	row        string // as decoded with binlog_row_metadata=FULL
}

const migratedTable = "CREATE TABLE outbox (id INT, a VARCHAR(30), b TEXT)"

// Under the servers' default row metadata, generated migrations never stop the stream, and every row is decoded as it is
// with binlog_row_metadata=FULL. The reader streams, lags and restarts at random. OUTBOXD_TEST_SEED repeats a run.
func TestMigrationsMatchFullMetadata(t *testing.T) {
	t.Parallel()
	seed, err := strconv.ParseUint(os.Getenv("OUTBOXD_TEST_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	each(t, []string{"mysql", "mysql-nogtid", "mariadb-defaults"}, func(t *testing.T, server string) {
		t.Logf("OUTBOXD_TEST_SEED=%d", seed)
		random := rand.New(rand.NewPCG(seed, uint64(len(server))))
		if logsColumnNames(server) {
			exclusive(t, server)
		}
		steps := recordMigrations(t, flavor(server), random, harness.Repetitions(15, 300))
		d := newDatabase(t, server, migratedTable)
		s := newSource(t, d.config())
		at := begin(t, s)
		if logsColumnNames(server) { // only now, as when a restart undoes the setting
			d.session(t).setGlobal(t, "binlog_row_metadata", "MINIMAL")
		}
		replayMigrations(t, d, s, at, random, steps)
	})
}

// recordMigrations generates steps on a server that logs column names. It reads each row at once, because even that
// server leaves some types and formats to the catalog.
func recordMigrations(t *testing.T, server string, random *rand.Rand, n int) (steps []migrationStep) {
	d, st := openDatabase(t, server, migratedTable)
	defer func() { _ = st.Close(t.Context()) }()
	m := migrator{Rand: random, t: t, db: d.session(t, "SET sql_mode = ''"), mariaDB: server == "mariadb"}
	for id := range n {
		statements := m.migrate()
		if m.IntN(4) == 0 {
			statements = append(statements, m.migrate()...)
		}
		statements = append(statements, m.insert(id)...)
		got, _ := rows(t, st, 1)
		steps = append(steps, migrationStep{statements, describeRow(got[0])})
	}
	return steps
}

func describeRow(r source.Row) (text string) {
	for i, c := range r.Table.Columns {
		if !strings.HasPrefix(c.Name, "DB_ROW_HASH_") { // numbered differently
			text += fmt.Sprintf("%+v = %d %q\n", c, r.Values[i].State, r.Values[i].Data)
		}
	}
	return text
}

func replayMigrations(t *testing.T, d testDB, s database.Database, at source.Position, random *rand.Rand, steps []migrationStep) {
	w := d.session(t, "SET sql_mode = ''")
	written, read := 0, 0
	write := func(n int) {
		for ; n > 0 && written < len(steps); n-- {
			for _, statement := range steps[written].statements {
				w.exec(t, statement)
			}
			written++
		}
	}
	defer func() {
		if t.Failed() {
			for _, step := range steps[max(0, read-3):written] {
				t.Log(strings.Join(step.statements[:len(step.statements)-2], ";\n"))
			}
		}
	}()
	for read < len(steps) {
		write(1 + random.IntN(6))
		r := sourcesuite.Read(t, s, at)
		write(random.IntN(3))
		for stop := read + 1 + random.IntN(written-read); read < stop; {
			b, err := r.TryNext()
			if err != nil {
				if racedWithSwap(err) {
					break
				}
				t.Fatalf("after %d rows: %v", read, err)
			}
			n := min(len(b.Rows), stop-read)
			for _, row := range b.Rows[:n] {
				if got := describeRow(row); got != steps[read].row {
					t.Fatalf("row %d is\n%swant\n%s", read, got, steps[read].row)
				}
				read++
			}
			at = b.At(n)
		}
		r.Close()
	}
}

// racedWithSwap reports whether a stream has read the catalog while a migration was replacing the table. That is no
// fault, so the engine opens another stream at its last position.
func racedWithSwap(err error) bool {
	return err != nil && fault.As(err) == nil && strings.Contains(err.Error(), "it was just replaced")
}

// withoutColumnLists returns a position as a release that keeps no column lists saves it.
func withoutColumnLists(t *testing.T, at source.Position) source.Position {
	t.Helper()
	return source.Position(strings.Replace(string(at), "&columns="+url.QueryEscape(field(t, at, "columns")), "", 1))
}

// A position without column lists gains them as soon as its stream has caught up, even if the outbox is idle.
func TestIdleStreamLearnsColumns(t *testing.T) {
	t.Parallel()
	each(t, withoutMetadata, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		s := newSource(t, d.config())
		st := sourcesuite.Open(t, s, withoutColumnLists(t, begin(t, s)))
		d.exec(t, "CREATE TABLE other (id INT)") // a current event shows the end of the binlog sooner than a heartbeat
		var at source.Position
		for !strings.Contains(string(at), "&columns=") {
			_, at = rows(t, st, 0)
		}
		_ = st.Close(t.Context())
		d.emit(t, "outbox", 1)
		d.exec(t, "ALTER TABLE outbox ADD x TEXT FIRST")
		d.emit(t, "outbox", 2)
		d.exec(t, "ALTER TABLE outbox DROP x")
		expectIDs(t, s, at, "1", "2")
	})
}

// The search for a snapshot's position reads earlier rows, which may predate a migration.
func TestSnapshotAfterMigration(t *testing.T) {
	t.Parallel()
	each(t, withoutMetadata, func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE events (id INT AUTO_INCREMENT PRIMARY KEY, a TEXT)")
		d.exec(t, "RENAME TABLE events TO outbox") // so the file does not show its columns
		d.exec(t, "INSERT INTO outbox (id) VALUES (1)")
		d.exec(t, "ALTER TABLE outbox ADD b TEXT FIRST")
		s := newSource(t, d.config())
		r := sourcesuite.Read(t, s, beginSnapshot(t, s)).Until(1)
		d.exec(t, "INSERT INTO outbox (id) VALUES (2)")
		equal(t, sourcesuite.IDs(r.Until(2).Rows), "1", "2")
	})
}

// Migration tools recreate a table with IF NOT EXISTS, and reset a database by dropping it.
func TestMigrationAfterRecreation(t *testing.T) {
	t.Parallel()
	each(t, withoutMetadata, func(t *testing.T, server string) {
		for name, statements := range map[string]string{
			"table":                  "DROP TABLE outbox",
			"database":               "DROP DATABASE %s;CREATE DATABASE %s DEFAULT CHARACTER SET = latin1",
			"collation":              "DROP DATABASE %s;CREATE SCHEMA %s COLLATE utf16_bin",
			"server's character set": "DROP DATABASE %s;SET character_set_server = cp850;CREATE DATABASE %s",
		} {
			t.Run(name, func(t *testing.T) {
				d := newDatabase(t, server, migratedTable)
				s := newSource(t, d.config())
				at := begin(t, s)
				d.session(t, strings.Split(strings.ReplaceAll(statements, "%s", d.name), ";")...)
				d.session(t, "USE "+d.name, "CREATE TABLE IF NOT EXISTS outbox (id INT, b TEXT, a TEXT)",
					"INSERT INTO outbox VALUES (1, 'b', 'é')", "ALTER TABLE outbox ADD x INT FIRST")
				got, _ := rows(t, sourcesuite.Open(t, s, at), 1)
				equal(t, []string{string(got[0].Values[got[0].Table.Column("a")].Data)}, "é")
			})
		}
	})
}

// A column list is not used if the binlog cannot vouch for it.
func TestDoubtfulColumnListStops(t *testing.T) {
	t.Parallel()
	each(t, withoutMetadata, func(t *testing.T, server string) {
		for name, statements := range map[string][]string{
			"unlogged":       {"SET sql_log_bin = 0", "ALTER TABLE outbox RENAME COLUMN a TO b, RENAME COLUMN b TO a", "SET sql_log_bin = 1"},
			"unknown table":  {"RENAME TABLE outbox TO old, older TO outbox"},
			"possible no-op": {"CREATE TABLE IF NOT EXISTS older LIKE outbox", "RENAME TABLE outbox TO old, older TO outbox"},
			"other escapes":  {"SET sql_mode = 'NO_BACKSLASH_ESCAPES'", `ALTER TABLE outbox MODIFY a TEXT COMMENT '\' AFTER b`},
		} {
			t.Run(name, func(t *testing.T) {
				d := newDatabase(t, server, "CREATE TABLE outbox (id INT, a TEXT, b TEXT)")
				d.exec(t, "CREATE TABLE older (id INT, b TEXT, a TEXT)")
				s := newSource(t, d.config())
				at := begin(t, s)
				d.session(t, statements...)
				d.emit(t, "outbox", 1)
				d.exec(t, "ALTER TABLE outbox ADD x INT")
				_ = streamStops(t, s, at, fault.CodeSchemaUnknown)
			})
		}
	})
}

// With binlog_alter_two_phase, MariaDB logs the text of an ALTER TABLE twice, even if it fails.
func TestTwoPhaseAlter(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mariadb-defaults", "CREATE TABLE outbox (id INT, a INT, b INT)")
	s := newSource(t, d.config())
	at := begin(t, s)
	w := d.session(t, "SET binlog_alter_two_phase = ON")
	w.exec(t, "INSERT INTO outbox VALUES (1, 10, 20), (2, 10, 20)")
	const swap = "ALTER TABLE outbox RENAME COLUMN a TO b, RENAME COLUMN b TO a, ALGORITHM=COPY"
	if _, err := w.ExecContext(t.Context(), swap+", ADD UNIQUE (a)"); err == nil {
		t.Fatal("the duplicates were accepted")
	}
	w.exec(t, "INSERT INTO outbox (id, a, b) VALUES (3, 10, 20)")
	w.exec(t, swap)
	w.exec(t, "INSERT INTO outbox (id, a, b) VALUES (4, 10, 20)")
	w.exec(t, "ALTER TABLE outbox DROP b")
	got, _ := rows(t, sourcesuite.Open(t, s, at), 4)
	for _, r := range got {
		equal(t, []string{string(r.Values[r.Table.Column("a")].Data)}, "10")
	}
}
