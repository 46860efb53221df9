package schema

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

var outbox = sqltext.TableName{Schema: "shop", Name: "outbox"}

// follow applies statements, separated by semicolons, to a latin1 outbox with the columns id, a and b.
func follow(statements string, mariaDB bool) *Set {
	s := new(Set)
	s.PutDatabase("shop", "utf8mb4")
	for text := range strings.SplitSeq("CREATE TABLE outbox (id INT, a TEXT, b TEXT) CHARSET latin1;"+statements, ";") {
		ddl := sqltext.ParseDDL(text, "shop", false)
		def, _ := sqltext.ParseDefinition(text, "shop", false, mariaDB)
		s.Apply(Statement{DDL: &ddl, Definition: def}, []sqltext.TableName{outbox})
		s = Parse(s.Encode()) // a restart may follow any statement
	}
	return s
}

// The test module compares ordinary statements with the servers. These are the cases that its generator leaves out.
func TestApply(t *testing.T) {
	t.Parallel()
	const unchanged, unknown = "id int, a text latin1, b text latin1", ""
	const swap = ";RENAME TABLE outbox TO old, new TO outbox"
	const ensure = ";CREATE TABLE IF NOT EXISTS outbox (a TEXT)"
	for statements, want := range map[string]string{
		"ALTER TABLE outbox ORDER BY a, charset":                                  unchanged,
		"ALTER TABLE outbox DROP PARTITION p1, p2":                                unchanged,
		"ALTER TABLE outbox ALTER a SET DEFAULT 'x', RENAME INDEX a TO b":         unchanged,
		"ALTER TABLE archive.outbox DROP a":                                       unchanged,
		"CREATE TABLE IF NOT EXISTS outbox (x INT)":                               unchanged,
		"RENAME TABLE outbox TO x, x TO outbox":                                   unchanged,
		"ALTER TABLE outbox DROP b, RENAME TO x;RENAME TABLE x TO outbox":         "id int, a text latin1",
		"ALTER TABLE outbox DROP b PARTITION BY KEY (id)":                         "id int, a text latin1",
		"ALTER TABLE outbox ADD c INT REFERENCES first (id)":                      unchanged + ", c int",
		"ALTER TABLE outbox ADD c SERIAL":                                         unchanged + ", c bigint unsigned",
		"ALTER TABLE outbox ADD c TEXT AS (CONCAT(a, ',')) STORED AFTER id":       "id int, c text latin1, a text latin1, b text latin1",
		"ALTER TABLE outbox CONVERT TO CHARACTER SET DEFAULT":                     "id int, a text utf8mb4, b text utf8mb4",
		"CREATE TABLE new (LIKE outbox);ALTER TABLE new DROP a" + swap:            "id int, b text latin1",
		"DROP TABLE outbox;CREATE TABLE outbox (a TEXT)":                          "a text utf8mb4",
		"ALTER DATABASE shop CHARSET gbk;CREATE OR REPLACE TABLE outbox (a TEXT)": "a text ",

		"DROP TABLE outbox" + ensure:                                                "a text utf8mb4",
		"RENAME TABLE outbox TO old" + ensure:                                       "a text utf8mb4",
		"DROP TABLE outbox;CREATE TABLE outbox (x INT)" + ensure:                    "x int",
		"DROP DATABASE shop;CREATE DATABASE shop CHARSET gbk" + ensure:              "a text gbk",
		"CREATE OR REPLACE DATABASE shop COLLATE gbk_bin" + ensure:                  "a text gbk",
		"DROP TABLE outbox;CREATE DATABASE IF NOT EXISTS shop CHARSET gbk" + ensure: "a text utf8mb4",
		"DROP TABLE outbox;RENAME TABLE other TO outbox" + ensure:                   unknown,
		"DROP TABLE outbox;CREATE TABLE outbox (x NOVEL)" + ensure:                  unknown,
		"RENAME TABLE outbox TO old, other TO outbox" + ensure:                      unknown,

		"DROP DATABASE shop":                                                            unknown,
		"CREATE TABLE new (id INT)" + swap:                                              unknown,
		"CREATE TABLE IF NOT EXISTS new LIKE outbox" + swap:                             unknown,
		"CREATE OR REPLACE TABLE outbox (id INT) SELECT * FROM x":                       unknown,
		"ALTER TABLE outbox ADD SYSTEM VERSIONING":                                      unknown,
		"ALTER TABLE outbox DROP SYSTEM VERSIONING":                                     unknown,
		"ALTER TABLE outbox ADD c NOVEL":                                                unknown,
		"ALTER TABLE outbox ADD a INT":                                                  unknown,
		"ALTER TABLE outbox DROP c":                                                     unknown,
		"ALTER TABLE outbox ADD c INT AFTER d":                                          unknown,
		"ALTER TABLE outbox DROP a, ADD IF NOT EXISTS a INT":                            unknown,
		"ALTER TABLE outbox ADD c ENUM(x'41')":                                          unknown,
		"ALTER TABLE outbox ADD c ENUM('日')":                                            unknown,
		"ALTER TABLE outbox ADD c ENUM('x'), CONVERT TO CHARSET utf16":                  "id int, a text utf16, b text utf16, c enum('x') utf16",
		"ALTER TABLE outbox ADD c SET('x');ALTER TABLE outbox CONVERT TO CHARSET utf16": unknown,
		"ALTER TABLE outbox ADD c INT /*M! FIRST */":                                    unknown,
	} {
		table, _ := follow(statements, false).Table(outbox)
		var columns []string
		for _, c := range table.Columns {
			columns = append(columns, strings.TrimSuffix(c.Name+" "+c.Type+" "+c.Charset, " binary"))
		}
		if got := strings.Join(columns, ", "); got != want {
			t.Errorf("%s\n got %q\nwant %q", statements, got, want)
		}
	}
}

func TestCopiesAreLimited(t *testing.T) {
	t.Parallel()
	var statements []string
	for day := range 100 {
		statements = append(statements, fmt.Sprintf("CREATE TABLE outbox_%d LIKE outbox", day))
	}
	s := follow(strings.Join(statements, ";"), false)
	_, hasOutbox := s.Table(outbox)
	_, hasNewest := s.Table(sqltext.TableName{Schema: "shop", Name: "outbox_99"})
	if !hasOutbox || !hasNewest || len(s.tables) != 2+spareTables {
		t.Errorf("tables %+v", s.tables)
	}
}

func TestEncodingStaysSmall(t *testing.T) {
	t.Parallel()
	table, _ := follow(`CREATE OR REPLACE TABLE outbox (id BIGINT UNSIGNED, aggregate_type VARCHAR(255), aggregate_id VARCHAR(255),
		event_type VARCHAR(255), payload JSON, created_at TIMESTAMP(6))`, false).Table(outbox)
	s := new(Set)
	for n := 1; n <= 200; n++ {
		table.Name.Schema = fmt.Sprint("tenant_", n)
		s.Put(table)
		s.PutDatabase(table.Name.Schema, "utf8mb4")
		if n != 1 && n != 200 {
			continue
		}
		text := s.Encode()
		t.Logf("%d tables: %d bytes", n, len(text))
		if len(text) > 250+12*n || !Parse(text).equal(s) {
			t.Errorf("%d tables: %s", n, text)
		}
	}
}

// The text is a stored format. Never regenerate it.
func TestParseStoredText(t *testing.T) {
	t.Parallel()
	const stored = "ZIsxCgIxFAV7jzH1awQLyVU-KRJXMaCJ6F-IhNxd0EbYZooZZrAQBq9rexBY_XK85wNTOMHGl78o2uq5dcQteal7ojgRzCgLolRH5FLT802UkRB-7v4_GHlr44xz9wkAAP__"
	if got, want := Parse(stored), follow("", false); !got.equal(want) {
		t.Errorf("got %+v, want %+v, which is %s", got, want, want.Encode())
	}
	if got := Parse(stored[:len(stored)/2]); !got.IsEmpty() {
		t.Errorf("damaged text gives %+v", got)
	}
}

func FuzzApply(f *testing.F) {
	f.Add("ALTER TABLE outbox ADD (c ENUM('x'), d INT(3) ZEROFILL), CHANGE a b TEXT FIRST, DROP b;CREATE TABLE _outbox LIKE outbox", true)
	f.Fuzz(func(t *testing.T, statements string, mariaDB bool) {
		if table, ok := follow(statements, mariaDB).Table(outbox); ok && (len(table.Definitions()) == 0 || hasDuplicates(table.Columns)) {
			t.Errorf("columns %+v", table.Columns)
		}
	})
}
