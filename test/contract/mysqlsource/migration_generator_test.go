package mysqlsource

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// migrator generates migrations of the outbox and inserts into it. It runs them on a server, which rejects the invalid
// ones and says which columns the table has.
type migrator struct {
	*rand.Rand
	t       *testing.T
	db      session
	mariaDB bool
}

// Several names are also keywords.
var columnNames = []string{
	"a", "b", "c", "d", "e", "f", "Payload", "first", "after", "period", "charset", "vector", "system", "two words", "größe", "back`tick",
}

var (
	numberTypes = []string{
		"INT", "INT UNSIGNED", "INTEGER(7) ZEROFILL", "SMALLINT ZEROFILL", "BIGINT", "INT8 UNSIGNED", "TINYINT UNSIGNED DEFAULT 1", "BOOL", "MEDIUMINT SIGNED",
		"DECIMAL", "NUMERIC(12, 3)", "DEC(8,2) ZEROFILL", "FLOAT", "FLOAT(40)", "FLOAT(8,3)", "DOUBLE PRECISION", "REAL ZEROFILL", "BIT(9)", "YEAR",
	}
	otherTypes = []string{
		"DATE", "TIME(2)", "DATETIME", "DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6)", "TIMESTAMP(3) NULL", "JSON",
		"BINARY(16)", "VARBINARY(40)", "BLOB", "LONG VARBINARY",
		"NVARCHAR(30)", "NATIONAL CHAR(30)", "VARCHAR(30) ASCII", "CHAR(30) UNICODE",
		"CHAR(30) BYTE", "TEXT CHARSET utf16", "VARCHAR(30) BINARY", "POINT",
		"ENUM('größer', 'é') CHARACTER SET latin1", "SET('日本', 'b') CHARSET utf8mb4",
	}
	textTypes = []string{
		"VARCHAR(30)", "VARCHAR(300)", "CHARACTER VARYING(30)", "CHAR(30)", "TINYTEXT", "TEXT", "TEXT(70000)", "LONGTEXT", "LONG",
		"ENUM('new', 'sent')", "ENUM('sent', 'new', 'unsigned')", `ENUM('it''s, (so) ', "a\\b\n")`, "SET('x', 'y', 'z')", "SET('z', 'y')",
	}
	mariaDBTypes = []string{
		"UUID", "INET6", "TEXT COMPRESSED", "VARCHAR(100) COMPRESSED CHARACTER SET latin1", "TEXT UNIQUE", "VARCHAR(30) COLLATE uca1400_ai_ci",
	}
	charsetNames = []string{"latin1", "utf8mb4", "utf8mb3", "cp1250", "gbk"}
	attributes   = []string{"", "", "", " NULL", " NOT NULL", ` COMMENT 'first, \' after (x'`, " /* AFTER id, */", " /*!50000 COMMENT 'x' */"}
	otherClauses = []string{
		"ADD INDEX (id)", "ENGINE = InnoDB", "COMMENT 'charset, latin1'", "ALGORITHM=COPY", "FORCE", "ALTER id SET DEFAULT 0", "ADD CHECK (id IN (id, 1))",
	}
)

func (m migrator) pick(list []string) string { return list[m.IntN(len(list))] }

func backquote(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

// quote quotes a name if it needs that, and sometimes otherwise.
func (m migrator) quote(name string) string {
	if strings.ContainsAny(name, " `") || m.IntN(2) == 0 {
		return backquote(name)
	}
	return name
}

func (m migrator) columnType() string {
	switch n := m.IntN(10); {
	case n < 2:
		return m.pick(numberTypes)
	case n < 4:
		return m.pick(otherTypes)
	case n < 5 && m.mariaDB:
		return m.pick(mariaDBTypes)
	case n < 6:
		return m.pick(textTypes) + " CHARACTER SET " + m.pick(charsetNames)
	case n < 7:
		return m.pick(textTypes) + " NULL COLLATE " + m.pick(charsetNames) + "_bin"
	}
	return m.pick(textTypes)
}

// columns returns the name, DATA_TYPE and COLUMN_TYPE of each column but id.
func (m migrator) columns(table string) [][]*string {
	return m.db.table(m.t, `SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = ? AND COLUMN_NAME <> 'id' ORDER BY ORDINAL_POSITION`, table)
}

// alter returns an ALTER TABLE that the server has accepted.
func (m migrator) alter(table string) string {
	for {
		statement := "ALTER TABLE " + table + " " + m.clauses(table)
		if _, err := m.db.ExecContext(m.t.Context(), statement); err == nil || m.t.Context().Err() != nil {
			return statement
		}
	}
}

// clauses returns up to four clauses, each about other columns.
func (m migrator) clauses(table string) string {
	var existing []string
	convertible := true // outboxd does not follow the conversion of labels that are not ASCII
	for _, c := range m.columns(table) {
		existing = append(existing, *c[0])
		convertible = convertible && !strings.ContainsAny(*c[2], "é日")
	}
	if convertible && m.IntN(8) == 0 {
		return "CONVERT TO CHARACTER SET " + m.pick(charsetNames) + m.pick([]string{"", ", ADD " + m.quote(m.pick(columnNames)) + " TEXT"})
	}
	unused := slices.DeleteFunc(slices.Clone(columnNames), func(name string) bool { return slices.Contains(existing, name) })
	crowded := len(existing) > 8
	take := func(names *[]string) string {
		if len(*names) == 0 {
			return "" // a syntax error
		}
		i := m.IntN(len(*names))
		name := (*names)[i]
		*names = slices.Delete(*names, i, i+1)
		return m.quote(name)
	}
	anchors := append([]string{"id"}, columnNames[:4]...)
	anchors = append(anchors, existing...)
	definition := func() string {
		return m.columnType() + m.pick(attributes) + m.pick([]string{"", "", " FIRST", " AFTER " + m.quote(m.pick(anchors))})
	}
	column := func() string { return m.pick([]string{"", "COLUMN "}) }
	var clauses []string
	for range 1 + m.IntN(4) {
		var clause string
		switch n := m.IntN(14); {
		case n < 3 && !crowded:
			clause = "ADD " + column() + take(&unused) + " " + definition()
		case n < 5:
			clause = "DROP " + column() + take(&existing)
		case n < 7:
			clause = "MODIFY " + column() + take(&existing) + " " + definition()
		case n == 7:
			clause = "CHANGE " + column() + take(&existing) + " " + take(&unused) + " " + definition()
		case n == 8:
			clause = "RENAME COLUMN " + take(&existing) + " TO " + take(&unused)
		case n == 9:
			clause = fmt.Sprintf(m.pick([]string{
				"RENAME COLUMN %[1]s TO %[2]s, RENAME COLUMN %[2]s TO %[1]s", "CHANGE %[1]s %[2]s %[3]s, CHANGE %[2]s %[1]s %[4]s",
				"DROP %[1]s, ADD %[1]s %[3]s", "DROP %[1]s, CHANGE %[2]s %[1]s %[3]s",
			}), take(&existing), take(&existing), definition(), definition())
		case n == 10:
			clause = fmt.Sprintf("ADD (%s %s, %s %s)", take(&unused), m.columnType(), take(&unused), m.columnType())
		case n == 11 && m.mariaDB:
			clause = fmt.Sprintf(m.pick([]string{"ADD IF NOT EXISTS %[1]s %[2]s", "DROP IF EXISTS %[1]s", "MODIFY IF EXISTS %[1]s %[2]s"}),
				take([]*[]string{&existing, &unused}[m.IntN(2)]), definition())
		case n == 12:
			clause = fmt.Sprintf(m.pick([]string{"DEFAULT CHARSET = %s", "ENGINE=InnoDB CHARACTER SET %s", "COLLATE %s_bin"}), m.pick(charsetNames))
		default:
			clause = m.pick(otherClauses)
		}
		clauses = append(clauses, clause)
	}
	return strings.Join(clauses, ", ")
}

// migrate runs a migration and returns its statements.
func (m migrator) migrate() (statements []string) {
	run := func(statement string) {
		m.db.exec(m.t, statement)
		statements = append(statements, statement)
	}
	switch m.IntN(12) {
	case 0: // gh-ost
		run("create /* gh-ost */ table `_outbox_new` like `outbox`")
	case 1: // pt-online-schema-change
		definition := *m.db.table(m.t, "SHOW CREATE TABLE outbox")[0][1]
		run(constraintName.ReplaceAllString(strings.Replace(definition, "outbox", "_outbox_new", 1), ""))
	case 2:
		run("DROP TABLE outbox")
		run("CREATE TABLE outbox (id INT, a " + m.pick(textTypes) + ", KEY (id), b " + m.pick(otherTypes) + ")" +
			m.pick([]string{"", " DEFAULT CHARSET=latin1"}))
		return statements
	default:
		return []string{m.alter("outbox")}
	}
	statements = append(statements, m.alter("_outbox_new"))
	run("RENAME TABLE outbox TO _outbox_old, _outbox_new TO outbox")
	run("DROP TABLE _outbox_old")
	return statements
}

// constraintName matches the names in SHOW CREATE TABLE that must be unique in a database.
var constraintName = regexp.MustCompile("CONSTRAINT `[^`]+` ")

// insert writes a row whose values depend on each column's name, sign, character set and labels, and deletes it so
// that it cannot make a later migration fail. It returns the statements.
func (m migrator) insert(id int) []string {
	names, values := "id", fmt.Sprint(id)
	for _, c := range m.columns("outbox") {
		value := "'é " + *c[0] + "'"
		switch *c[1] {
		case "tinyint", "smallint", "mediumint", "int", "bigint":
			value = m.pick([]string{"-5", "7", "18446744073709551615"}) // clipped to the type's range
		case "decimal", "float", "double":
			value = "12.5"
		case "enum", "set", "bit", "year":
			value = fmt.Sprint(1 + m.IntN(2))
		case "date", "time", "datetime", "timestamp":
			value = "'2026-01-02 03:04:05.678'"
		case "json", "longtext":
			value = `'{"é": 1}'`
		case "point":
			value = "POINT(1, 2)"
		case "uuid":
			value = "'123e4567-e89b-12d3-a456-426655440000'"
		case "inet6":
			value = "'2001:db8::1'"
		}
		names, values = names+", "+backquote(*c[0]), values+", "+value
	}
	statements := []string{"INSERT INTO outbox (" + names + ") VALUES (" + values + ")", "DELETE FROM outbox"}
	for _, statement := range statements {
		m.db.exec(m.t, statement)
	}
	return statements
}
