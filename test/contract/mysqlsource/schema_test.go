package mysqlsource

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// hidden has invisible and generated columns before and between the ordinary ones. MySQL also adds a generated
// invisible primary key in front.
var hidden = map[string]string{
	"mysql": `CREATE TABLE outbox (hidden TIMESTAMP(3) NULL DEFAULT '2026-01-02 03:04:05.678' INVISIBLE,
		kept VARCHAR(40) GENERATED ALWAYS AS (CONCAT('s-', id)) STORED, made INT GENERATED ALWAYS AS (id * 2) VIRTUAL,
		made2 VARCHAR(300) GENERATED ALWAYS AS (UPPER(payload->>'$.k')) VIRTUAL INVISIBLE, id INT, late BINARY(4) DEFAULT (x'0100') INVISIBLE, payload JSON)`,
	"mariadb": `CREATE TABLE outbox (hidden TIMESTAMP(3) NULL DEFAULT '2026-01-02 03:04:05.678' INVISIBLE,
		kept VARCHAR(40) GENERATED ALWAYS AS (CONCAT('s-', id)) STORED, made INT GENERATED ALWAYS AS (id * 2) VIRTUAL,
		made2 VARCHAR(300) GENERATED ALWAYS AS (UPPER(JSON_VALUE(payload, '$.k'))) VIRTUAL INVISIBLE, id INT, late BINARY(4) INVISIBLE DEFAULT x'0100', payload JSON)`,
}

func TestHiddenColumnsKeepValuesAligned(t *testing.T) {
	t.Parallel()
	each(t, allServers, func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE unused (id INT)")
		create := d.session(t, "SET SESSION time_zone = '+00:00'")
		if flavor(server) == "mysql" {
			create.exec(t, "SET SESSION sql_generate_invisible_primary_key = ON")
		}
		create.exec(t, hidden[flavor(server)])
		if flavor(server) == "mysql" { // functional indexes add hidden columns too
			create.exec(t, "ALTER TABLE outbox ADD INDEX ((id + 1)), ADD INDEX ((CAST(payload->'$.list' AS UNSIGNED ARRAY)))")
		}
		s := newSource(t, d.config())
		st := sourcesuite.Open(t, s, begin(t, s))
		create.exec(t, `INSERT INTO outbox (id, payload) VALUES (1, '{"k": "v"}'), (2, NULL)`)
		got, _ := rows(t, st, 2)
		names := []string{"hidden", "kept", "made", "made2", "id", "payload"}
		if flavor(server) == "mysql" {
			names = append(names, "my_row_id")
		}
		var hex []string
		for _, n := range names {
			hex = append(hex, fmt.Sprintf("HEX(CAST(%s AS CHAR))", n))
		}
		names, hex = append(names, "late"), append(hex, "HEX(late)")
		for row, printed := range create.table(t, "SELECT "+strings.Join(hex, ", ")+" FROM outbox ORDER BY id") {
			for i, n := range names {
				check(t, fmt.Sprintf("%s of row %d", n, row), got[row].Values[got[row].Table.Column(n)], printed[i])
			}
		}
	})
}

// MariaDB adds a column, visible only in the binlog, for each unique key that is too long for an index.
func TestLongUniqueKeyColumns(t *testing.T) {
	t.Parallel()
	each(t, mariaDBs, func(t *testing.T, server string) {
		d, st := openDatabase(t, server, "CREATE TABLE outbox (id INT PRIMARY KEY, dedup TEXT UNIQUE, source VARCHAR(4000) NOT NULL, payload TEXT, UNIQUE (source, id))")
		d.exec(t, "INSERT INTO outbox VALUES (1, 'a', 'b', 'p1'), (2, NULL, 'b', 'p2')")
		got, _ := rows(t, st, 2)
		for i, want := range []string{"p1", "p2"} {
			if v := got[i].Values[got[i].Table.Column("payload")]; string(v.Data) != want {
				t.Errorf("payload %q, want %q", v.Data, want)
			}
		}
	})
}

// A label that information_schema cannot show is decoded if the binlog has the labels, and otherwise stops the stream.
func TestLabelBeyondTheBMP(t *testing.T) {
	t.Parallel()
	each(t, allServers, func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE outbox (id INT, e ENUM('plain', '😀'))")
		s := newSource(t, d.config())
		st := sourcesuite.Open(t, s, begin(t, s))
		d.exec(t, "INSERT INTO outbox VALUES (1, 1)")
		if got, _ := rows(t, st, 1); string(got[0].Values[1].Data) != "plain" {
			t.Errorf("label %q", got[0].Values[1].Data)
		}
		d.exec(t, "INSERT INTO outbox VALUES (2, 2)")
		if server == "mysql" || server == "mariadb" {
			if got, _ := rows(t, st, 1); string(got[0].Values[1].Data) != "😀" {
				t.Errorf("label %q", got[0].Values[1].Data)
			}
			return
		}
		read, err := readUntilError(t, st)
		if f := fault.As(err); len(read) > 0 || f == nil || f.Code != fault.CodeSchemaUnknown || !strings.Contains(f.Summary(), `"e"`) {
			t.Errorf("%d rows, %v", len(read), err)
		}
	})
}

// logsColumnNames reports whether the server logs column names.
func logsColumnNames(server string) bool { return server == "mysql" || server == "mariadb" }

// Each row has the column names that it was written with.
func TestSchemaChangesWhileRead(t *testing.T) {
	t.Parallel()
	each(t, schemaSources, func(t *testing.T, server string) {
		d, st := openDatabase(t, server, "CREATE TABLE outbox (id INT, a VARCHAR(20), b VARCHAR(20))")
		next := func(want map[string]string) {
			t.Helper()
			got, _ := rows(t, st, 1)
			r := got[0]
			if len(r.Table.Columns) != len(want)+1 {
				t.Errorf("columns %+v", r.Table.Columns)
			}
			for name, value := range want {
				if i := r.Table.Column(name); i < 0 || string(r.Values[i].Data) != value {
					t.Errorf("row %s: column %s is %q, want %q", sourcesuite.IDs(got)[0], name, r.Values[max(i, 0)].Data, value)
				}
			}
		}
		d.exec(t, "INSERT INTO outbox (id, a, b) VALUES (1, 'a1', 'b1')")
		next(map[string]string{"a": "a1", "b": "b1"})
		d.exec(t, "ALTER TABLE outbox RENAME COLUMN a TO c, RENAME COLUMN b TO a") // the logged types stay the same
		d.exec(t, "INSERT INTO outbox (id, a, c) VALUES (2, 'a2', 'c2')")
		next(map[string]string{"a": "a2", "c": "c2"})
		d.exec(t, "ALTER TABLE outbox MODIFY c VARCHAR(20) AFTER a")
		d.exec(t, "INSERT INTO outbox (id, a, c) VALUES (3, 'a3', 'c3')")
		next(map[string]string{"a": "a3", "c": "c3"})
		d.exec(t, "ALTER TABLE outbox ADD COLUMN first INT FIRST")
		d.exec(t, "INSERT INTO outbox (id, a, c, first) VALUES (4, 'a4', 'c4', 44)")
		next(map[string]string{"a": "a4", "c": "c4", "first": "44"})
		d.exec(t, "ALTER TABLE outbox DROP COLUMN first, ADD d DECIMAL(10,2)")
		d.exec(t, "INSERT INTO outbox (id, a, c, d) VALUES (5, 'a5', 'c5', 5.5)")
		next(map[string]string{"a": "a5", "c": "c5", "d": "5.50"})
		d.session(t, "SET SESSION sql_log_bin = 0").exec(t, "ALTER TABLE outbox RENAME COLUMN a TO c, RENAME COLUMN c TO a") // not logged
		d.exec(t, "INSERT INTO outbox (id, a, c, d) VALUES (55, 'a55', 'c55', 5.5)")
		next(map[string]string{"a": "a55", "c": "c55", "d": "5.50"})
		d.exec(t, "FLUSH TABLES outbox") // changes the table ID
		d.exec(t, "INSERT INTO outbox (id, a, c, d) VALUES (56, 'a56', 'c56', 5.5)")
		next(map[string]string{"a": "a56", "c": "c56", "d": "5.50"})
		d.exec(t, "CREATE TABLE ghost LIKE outbox")
		d.exec(t, "ALTER TABLE ghost RENAME COLUMN a TO x, RENAME COLUMN c TO a")
		d.exec(t, "RENAME TABLE outbox TO old, ghost TO outbox") // the final step of gh-ost and pt-osc
		d.exec(t, "INSERT INTO outbox (id, a, x, d) VALUES (6, 'a6', 'x6', 6)")
		next(map[string]string{"a": "a6", "x": "x6", "d": "6.00"})
		d.exec(t, "ALTER TABLE outbox DROP x, DROP d, ADD e ENUM('OrderCreated')")
		d.exec(t, "INSERT INTO outbox (id, a, e) VALUES (7, 'a7', 'OrderCreated')")
		next(map[string]string{"a": "a7", "e": "OrderCreated"})
		d.exec(t, "ALTER TABLE outbox MODIFY e ENUM('OrderCreated', 'OrderPaid')") // the row has only the label's number
		d.exec(t, "INSERT INTO outbox (id, a, e) VALUES (8, 'a8', 'OrderPaid')")
		next(map[string]string{"a": "a8", "e": "OrderPaid"})
	})
}

// A column is added at any ordinal, instantly or by copying, between large inserts.
func TestColumnAddedBetweenLargeInserts(t *testing.T) {
	t.Parallel()
	each(t, narrowed(schemaSources, withoutMetadata...), func(t *testing.T, server string) {
		d, st := openDatabase(t, server, "CREATE TABLE outbox (id INT, a INT UNSIGNED, b VARCHAR(20))")
		n := harness.Repetitions(500, 10000)
		insert := func(columns, values string) {
			t.Helper()
			d.exec(t, "INSERT INTO outbox ("+columns+") VALUES "+strings.TrimSuffix(strings.Repeat("("+values+"),", n), ","))
			got, _ := rows(t, st, n)
			want := strings.Split(strings.ReplaceAll(values, "'", ""), ", ")
			for i, name := range strings.Split(columns, ", ") {
				for _, r := range got {
					if v := r.Values[r.Table.Column(name)].Data; string(v) != want[i] {
						t.Fatalf("%s is %q, want %s", name, v, want[i])
					}
				}
			}
		}
		columns, values := "id, a, b", "1, 4294967295, 'bb'"
		insert(columns, values)
		for i, ordinal := range []string{"FIRST", "AFTER a", ""} {
			for _, algorithm := range []string{"COPY", "INSTANT"} {
				name := fmt.Sprintf("added_%d_%s", i, algorithm)
				d.exec(t, fmt.Sprintf("ALTER TABLE outbox ADD %s INT UNSIGNED %s, ALGORITHM=%s", name, ordinal, algorithm))
				columns, values = columns+", "+name, values+fmt.Sprintf(", %d", 4294967290+i)
				insert(columns, values)
			}
		}
	})
}

// If the table changed while outboxd was stopped, rows have the right names. From a position without column lists the
// stream may stop instead, but values never appear under the wrong names.
func TestSchemaChangedWhileStopped(t *testing.T) {
	t.Parallel()
	changes := map[string]string{
		"added":     "ALTER TABLE outbox ADD z INT FIRST",
		"dropped":   "ALTER TABLE outbox DROP b",
		"retyped":   "ALTER TABLE outbox MODIFY b VARCHAR(21)",
		"reordered": "ALTER TABLE outbox MODIFY b VARCHAR(20) AFTER id",
		"renamed":   "ALTER TABLE outbox RENAME COLUMN a TO c, RENAME COLUMN b TO a",
		"truncated": "TRUNCATE outbox",
		"analyzed":  "ANALYZE TABLE outbox",
		"kept":      "CREATE TABLE IF NOT EXISTS outbox (id INT)",  // as a service runs on startup
		"swapped":   "RENAME TABLE outbox TO old, ghost TO outbox", // the final step of gh-ost and pt-osc
		"gone":      "DROP TABLE outbox",
	}
	type stopped struct {
		testDB
		source *mysql.Source
		at     source.Position
	}
	each(t, schemaSources, func(t *testing.T, server string) {
		all := map[string]stopped{}
		for name := range changes {
			// Logged names depend on no catalog, so these three suffice.
			if logsColumnNames(server) && !harness.ExtraCases() && !slices.Contains([]string{"renamed", "swapped", "gone"}, name) {
				continue
			}
			d := newDatabase(t, server, "CREATE TABLE outbox (id INT, a VARCHAR(20), b VARCHAR(20))")
			d.exec(t, "CREATE TABLE ghost (id INT, b VARCHAR(20), a VARCHAR(20))") // older than the row
			s := newSource(t, d.config())
			all[name] = stopped{testDB: d, source: s, at: begin(t, s)}
		}
		all["gone"].exec(t, "DO SLEEP(1.1)") // CREATE_TIME has a resolution of one second
		for _, d := range all {
			d.exec(t, "INSERT INTO outbox (id, a, b) VALUES (1, 'a1', 'b1')")
		}
		for name, d := range all {
			t.Run(name, func(t *testing.T) {
				d.exec(t, changes[name])
				requireRow := func(st database.Stream) {
					defer func() { _ = st.Close(t.Context()) }()
					got, _ := rows(t, st, 1)
					if v := got[0].Values[got[0].Table.Column("a")].Data; string(v) != "a1" {
						t.Errorf("a is %q", v)
					}
				}
				requireRow(sourcesuite.Open(t, d.source, d.at))
				if logsColumnNames(server) {
					return
				}
				st := sourcesuite.Open(t, d.source, withoutColumnLists(t, d.at))
				if slices.Contains([]string{"truncated", "analyzed", "kept", "swapped"}, name) { // the row's table still exists with the same columns
					requireRow(st)
					return
				}
				read, err := readUntilError(t, st)
				if f := fault.As(err); len(read) > 0 || f == nil || f.Code != fault.CodeSchemaUnknown || f.Fix.String() == "" {
					t.Errorf("%d rows, %v", len(read), err)
				}
			})
		}
	})
}

// Losing SELECT while the columns are needed is reported as a missing privilege, not a schema change, and skips
// nothing.
func TestRevokedSelectStopsWithoutLoss(t *testing.T) {
	t.Parallel()
	each(t, withoutMetadata, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		l := d.newAccount(t, "")
		s := newSource(t, l.config(d, true, "ssl-mode=DISABLED"))
		at := begin(t, s)
		st := sourcesuite.Open(t, s, at)
		d.write(t, true, "1")
		_, after := rows(t, st, 1)
		d.exec(t, "ALTER TABLE outbox ADD c INT")
		d.exec(t, "REVOKE SELECT ON "+d.name+".* FROM "+l.name)
		d.exec(t, "INSERT INTO outbox VALUES (2, 'a', '{}', 2)")
		read, err := readUntilError(t, st)
		if f := fault.As(err); len(read) > 0 || f == nil || f.Code != fault.CodeGrantMissing {
			t.Errorf("%d rows, %v", len(read), err)
		}
		d.exec(t, "GRANT SELECT ON "+d.name+".* TO "+l.name)
		got, _ := rows(t, sourcesuite.Open(t, s, after), 1)
		equal(t, sourcesuite.IDs(got), "2")
	})
}

// Column names and labels are correct whatever the server's default character set.
func TestServerOfAnotherCharset(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb-defaults")
	d := newDatabase(t, "mariadb-defaults", "CREATE TABLE outbox (id INT, `日本` INT, e ENUM('é日') CHARACTER SET utf8mb4, g VARCHAR(20) CHARACTER SET gbk)")
	set := func(charset string) {
		for _, name := range []string{"character_set_server", "character_set_client", "character_set_results"} {
			_, _ = d.db.Exec("SET GLOBAL " + name + " = " + charset)
		}
	}
	t.Cleanup(func() { set("utf8mb4") })
	set("latin1")
	s := newSource(t, d.config())
	st := sourcesuite.Open(t, s, begin(t, s))
	d.session(t).exec(t, "INSERT INTO outbox VALUES (1, 2, 1, '中')")
	got, _ := rows(t, st, 1)
	if r := got[0]; r.Table.Columns[1].Name != "日本" || string(r.Values[2].Data) != "é日" || string(r.Values[3].Data) != "中" {
		t.Errorf("columns %+v, values %q %q", r.Table.Columns, r.Values[2].Data, r.Values[3].Data)
	}
}
