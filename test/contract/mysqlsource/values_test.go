package mysqlsource

import (
	"encoding/hex"
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// sample is a column with sample values, as SQL.
type sample struct {
	column string // its definition after the name
	values []string
	text   string // SQL that returns the expected text of %s in hex; by default from CAST(%s AS CHAR)
	only   string // "mysql" or "mariadb"
	since  string // the first version of that server that supports it
}

const raw = "HEX(%s)" // for binary values

func bits(bytes int) string { return fmt.Sprintf("LPAD(HEX(%%s), %d, '0')", 2*bytes) }

func integers(name string, bits uint) []sample {
	sign := uint64(1) << (bits - 1)
	limit := sign - 1 + sign
	return []sample{
		{column: name, values: []string{fmt.Sprintf("-%d", sign), fmt.Sprint(sign - 1), "-1", "0", "1"}},
		{column: name + " UNSIGNED", values: []string{fmt.Sprint(limit), fmt.Sprint(sign), fmt.Sprint(sign - 1), "0", fmt.Sprint(limit - 1)}},
	}
}

func samples() []sample {
	var all []sample
	for i, name := range []string{"TINYINT", "SMALLINT", "MEDIUMINT", "INT", "BIGINT"} {
		all = append(all, integers(name, []uint{8, 16, 24, 32, 64}[i])...)
	}
	nines := strings.Repeat("9", 38)
	all = append(all,
		sample{column: "BOOLEAN", values: []string{"TRUE", "FALSE"}},
		sample{column: "DECIMAL(38,0)", values: []string{nines, "-" + nines, "0", "-1", "10000000000000000000000000000000000001"}},
		sample{column: "DECIMAL(38,30)", values: []string{"0.000000000000000000000000000001", "-99999999.999999999999999999999999999999", "0"}},
		sample{column: "DECIMAL(10,2)", values: []string{"1.10", "-1.10", "0.05", "-0.05", "99999999.99", "0", "-0.00"}},
		sample{column: "DECIMAL(65,30)", values: []string{"12345678901234567890123456789012345.123456789012345678901234567890", "-0.000000000000000000000000000001"}},
		sample{column: "DECIMAL(1,1)", values: []string{"0.1", "-0.9"}},
		sample{column: "DECIMAL(18,9)", values: []string{"123456789.123456789", "-0.000000001"}},
		sample{column: "DECIMAL(19,10) UNSIGNED", values: []string{"1.0000000001", "0"}},
		sample{column: "DECIMAL(38,38)", values: []string{"0." + nines, "-0." + nines, "0.00000000000000000000000000000000000001"}, only: "mariadb"},
		sample{column: "FLOAT", values: floats},
		sample{column: "DOUBLE", values: doubles},
		sample{column: "FLOAT(7,3)", values: []string{"1.5", "-1.5", "0", "1234.5678", "-0.0004", "9999.999"}},
		sample{column: "FLOAT(5,0)", values: []string{"7.6", "-0.4", "99999"}},
		sample{column: "DOUBLE(10,2)", values: []string{"3.14159", "-0.005", "99999999.99", "0.015", "-0.001"}},
		sample{column: "DOUBLE(53,30)", values: []string{"0.1", "-123456789.123456789", "1e-30"}},
		sample{column: "TINYINT ZEROFILL", values: []string{"7", "255", "0"}},
		sample{column: "SMALLINT(9) ZEROFILL", values: []string{"7", "65535"}},
		sample{column: "MEDIUMINT(3) ZEROFILL", values: []string{"7", "16777215"}},
		sample{column: "INT(6) ZEROFILL", values: []string{"42", "4294967295", "0", "123456"}},
		sample{column: "BIGINT ZEROFILL", values: []string{"42", "18446744073709551615"}},
		sample{column: "DECIMAL(8,2) ZEROFILL", values: []string{"7.5", "999999.99", "0"}},
		sample{column: "DECIMAL(8,0) ZEROFILL", values: []string{"7"}},
		sample{column: "FLOAT ZEROFILL", values: []string{"1.25", "3e38", "1e-20"}},
		sample{column: "DOUBLE ZEROFILL", values: []string{"1.25", "1.7976931348623157e308", "0.30000000000000004"}},
		sample{column: "DOUBLE(10,2) ZEROFILL", values: []string{"2.5", "99999999.99"}},
		sample{column: "YEAR", values: []string{"1901", "2155", "'0000'", "2026", "1"}},
		sample{column: "BIT(1)", values: []string{"b'0'", "b'1'"}, text: bits(1)},
		sample{column: "BIT(9)", values: []string{"b'100000001'", "b'0'"}, text: bits(2)},
		sample{column: "BIT(64)", values: []string{"18446744073709551615", "1", "72057594037927936"}, text: bits(8)},
	)
	all = append(all, temporals()...)
	all = append(all, labels()...)
	all = append(all, texts()...)
	all = append(all, mariadb()...)
	return append(all,
		sample{column: "BINARY(16)", text: raw, values: []string{"x'00112233445566778899AABBCCDDEE00'", "x'000000'", "x'FFFFFFFFFFFFFFFFFFFFFFFFFFFF0000'", "''", "'a '"}},
		sample{column: "BINARY(255)", text: raw, values: []string{"''", "REPEAT(x'20', 255)", "x'00FF00'"}},
		sample{column: "BINARY(0)", text: raw, values: []string{"''"}},
		sample{column: "VARBINARY(10)", text: raw, values: []string{"x'0000'", "''", "x'00FF20'"}},
		sample{column: "VARBINARY(300)", text: raw, values: []string{"x'0000'", "''", "REPEAT(x'00', 300)"}},
		sample{column: "TINYBLOB", text: raw, values: []string{"x'00FF'", "''", "REPEAT(x'FF', 255)"}},
		sample{column: "BLOB", text: raw, values: []string{"x'00FF'", "''", "REPEAT(x'00', 65535)"}},
		sample{column: "MEDIUMBLOB", text: raw, values: []string{"x'00FF'", "REPEAT(x'80', 70000)"}},
		sample{column: "LONGBLOB", text: raw, values: []string{"x'00FF'", "REPEAT(x'81', 300000)"}},
		sample{column: "GEOMETRY", text: raw, values: []string{"ST_GeomFromText('POINT(1 -2.5)')", "ST_GeomFromText('LINESTRING(0 0, 1 1)', 4326)"}},
		sample{column: "POINT", text: raw, values: []string{"POINT(1, -2.5)"}},
		sample{column: "POLYGON", text: raw, values: []string{"ST_GeomFromText('POLYGON((0 0, 1 0, 1 1, 0 0))')"}},
		sample{column: "GEOMETRYCOLLECTION", text: raw, values: []string{"ST_GeomFromText('GEOMETRYCOLLECTION(POINT(1 1), MULTIPOINT(1 1, 2 2))')"}},
		sample{column: "JSON", values: []string{`'{"b": 1, "a": [1.0, 2.50, "\\u20ac"]}'`, `'null'`, `'[]'`, `'{}'`, `'"x"'`, `'-0'`, `'1e20'`}},
		sample{column: "VECTOR(3)", text: raw, only: "mysql", since: "9.0", values: []string{"STRING_TO_VECTOR('[1.05,-17.8,32]')"}},
		sample{column: "VECTOR", text: raw, only: "mysql", since: "9.0", values: []string{"STRING_TO_VECTOR('[1.05]')", "STRING_TO_VECTOR(CONCAT('[0', REPEAT(',1.5', 2000), ']'))"}},
		sample{column: "VECTOR(3)", text: raw, only: "mariadb", since: "11.7", values: []string{"VEC_FromText('[1.05,-17.8,32]')", "VEC_FromText('[0,0,0]')"}},
	)
}

var floats = []string{
	"0", "1", "-1", "0.1", "-0.1", "16777216", "16777217", "3.402823466e38", "-3.402823466e38", "1.175494351e-38", "1.4e-45", "1e15", "1e14", "1e-5", "1e-4",
	"0.001", "123456", "1234567", "0.5", "0.3333333", "999999.5", "99999.95", "1e6", "1e16", "1e-14", "1e-15", "1e-16", "-0e0",
}

var doubles = []string{
	"0", "1", "-1", "0.1", "1e15", "-1e15", "1e14", "1e16", "1e-5", "1e-14", "1e-15", "1e-16", "16777216", "9007199254740993", "1.7976931348623157e308", "-1.7976931348623157e308",
	"2.2250738585072014e-308", "4.9e-324", "0.30000000000000004", "123456789012345.6", "1234567890123456.7", "12345678901234567", "-1234567890123456.7",
	"0.00012345678901234567", "1.2345678901234567e-10", "-1.2345678901234567e-10", "1.2345678901234567e-5", "-1.2345678901234567e-4", "1e22", "1e23", "123e-7", "-0e0", "1e100", "1e-100",
}

func temporals() []sample {
	all := []sample{
		{column: "DATE", values: []string{"'2026-01-02'", "'1000-01-01'", "'9999-12-31'", "'0000-00-00'", "'2026-00-00'", "'0001-01-01'"}},
	}
	for n := range 7 {
		at := func(text, fraction string) string {
			if n > 0 {
				text += "." + fraction[:n]
			}
			return "'" + text + "'"
		}
		all = append(all,
			sample{column: fmt.Sprintf("TIME(%d)", n), values: []string{
				at("838:59:58", "999999"), at("-838:59:58", "999999"), at("00:00:00", "000000"), at("-00:00:00", "000001"), at("-00:00:01", "900000"),
				at("12:34:56", "123456"), at("-12:34:56", "123456"), at("100:00:00", "000001"), at("-99:59:59", "999999"),
			}},
			sample{column: fmt.Sprintf("DATETIME(%d)", n), values: []string{
				at("2026-11-30 12:34:56", "123456"), at("9999-12-31 23:59:59", "499999"), at("1000-01-01 00:00:00", "000000"),
				at("0000-00-00 00:00:00", "000000"), at("2026-00-00 00:00:00", "900000"), at("1969-12-31 23:59:59", "999999"),
			}},
			sample{column: fmt.Sprintf("TIMESTAMP(%d) NULL", n), values: []string{
				at("2026-11-30 12:34:56", "123456"), at("1970-01-01 00:00:01", "000000"), at("0000-00-00 00:00:00", "000000"),
				at("2038-01-19 03:14:07", "499999"), at("2000-02-29 23:59:59", "999999"),
			}},
		)
	}
	return all
}

func labels() []sample {
	many, last := "", ""
	for i := range 300 {
		last = fmt.Sprintf("'label %d'", i)
		many += "," + last
	}
	flags, all := "", ""
	for i := range 64 {
		flags += fmt.Sprintf(",'f%d'", i)
		all += fmt.Sprintf(",f%d", i)
	}
	return []sample{
		{column: `ENUM('OrderCreated','it''s','a,b','','back\\slash','"q"','naïve €','日本','x'' y','\n\r\t')`, values: []string{"1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "0"}},
		{column: "ENUM(" + many[1:] + ")", values: []string{"1", "255", "256", "300", last}},
		{column: "ENUM('é','€') CHARACTER SET latin1", values: []string{"1", "2"}},
		{column: "ENUM('é','€') CHARACTER SET utf16", values: []string{"1", "2"}},
		{column: "ENUM('中','b') CHARACTER SET gbk", values: []string{"1", "2"}},
		{column: `SET('a','it''s','ü','"q"')`, values: []string{"0", "1", "2", "3", "15", "8"}},
		{column: `SET('','a')`, values: []string{"0", "1", "2", "3"}},
		{column: "SET(" + flags[1:] + ")", values: []string{"18446744073709551615", "1", "9223372036854775808", "'" + all[1:] + "'"}},
		{column: "SET('é','ö','中') CHARACTER SET utf16", values: []string{"1", "3", "7"}},
	}
}

func texts() []sample {
	var all []sample
	for _, c := range []struct {
		charset string
		values  []string
	}{
		{"latin1", []string{"'café'", "_latin1 x'80'", "_latin1 x'818D8F909D'", "_latin1 x'A0FFE4'", "''", "'end  '"}},
		{"utf8mb3", []string{"'café €'", "'日本'", "''"}},
		{"utf8mb4", []string{"'café € 😀'", "_utf8mb4 x'00'", "'tab\\tnl\\n'", "''", "' end '"}},
		{"ascii", []string{"'plain'", "''"}},
		{"gbk", []string{"'中文€'", "'a中'", "''"}},
		{"utf16", []string{"'café 😀'", "'日本'", "''", "'end '"}},
		{"ucs2", []string{"'café'", "'日本'"}},
		{"utf32", []string{"'café 😀'"}},
		{"utf16le", []string{"'café 😀'"}},
		{"sjis", []string{"'日本ｱ'"}},
		{"cp1251", []string{"'привет'"}},
	} {
		for _, form := range []string{"CHAR(20)", "CHAR(120)", "VARCHAR(40)", "VARCHAR(300)", "TINYTEXT", "TEXT", "MEDIUMTEXT", "LONGTEXT"} {
			all = append(all, sample{column: form + " CHARACTER SET " + c.charset, values: c.values})
		}
	}
	return all
}

// mariadb returns the types that only MariaDB has.
func mariadb() []sample {
	var addresses []string
	for i := range 1 << 8 { // every combination of zero and nonzero words
		address := ""
		for word := range 8 {
			address += fmt.Sprintf(":%x", (i>>word&1)*(0x1f<<word))
		}
		addresses = append(addresses, "'"+address[1:]+"'")
	}
	addresses = append(addresses, "'::1.2.3.4'", "'::ffff:1.2.3.4'", "'::ffff:0:1'", "'::1:ffff:1.2.3.4'", "'ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff'", "'::0.1.0.0'")
	all := []sample{
		{column: "UUID", values: []string{"'123e4567-e89b-12d3-a456-426655440000'", "'123e4567-e89b-72d3-a456-426655440000'", "'00000000-0000-0000-0000-000000000000'", "'FFFFFFFF-FFFF-FFFF-FFFF-FFFFFFFFFF00'"}},
		{column: "INET4", values: []string{"'1.2.3.0'", "'0.0.0.0'", "'255.255.255.255'"}},
		{column: "INET6", values: addresses},
		{column: "BINARY(4)", values: []string{"x'01020300'", "''"}, text: raw},
	}
	all = append(all, sample{column: "TIMESTAMP(3) NULL", values: []string{"'1970-01-01 00:00:00.280'", "'2038-01-19 03:14:07.999'"}})
	words := []string{"''", "'a'", "REPEAT('é', 99)", "REPEAT('ab', 200)", "'  '"}
	for _, form := range []string{"VARCHAR(50) COMPRESSED", "VARCHAR(400) COMPRESSED", "VARCHAR(400) COMPRESSED CHARACTER SET latin1", "TINYTEXT COMPRESSED", "TEXT COMPRESSED", "LONGTEXT COMPRESSED CHARACTER SET utf16"} {
		all = append(all, sample{column: form, values: words})
	}
	all = append(all,
		sample{column: "VARBINARY(400) COMPRESSED", values: []string{"x'00FF'", "REPEAT(x'00', 400)", "''"}, text: raw},
		sample{column: "MEDIUMBLOB COMPRESSED", values: []string{"x'00FF'", "REPEAT(x'00', 70000)", "''"}, text: raw},
	)
	for i := range all {
		all[i].only = "mariadb"
	}
	return append(all, sample{column: "TIMESTAMP(6) NULL", values: []string{"'2038-01-19 03:14:08.000001'", "'2106-02-07 06:28:15.999999'"}, only: "mariadb", since: "11.5"})
}

// MariaDB's temporal formats from before 10.1 are only partly described by the binlog.
func TestLegacyTemporalFormats(t *testing.T) {
	t.Parallel()
	eachExclusive(t, mariaDBs, func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE unused (id INT)")
		var columns, printed []string
		var values [5][]string
		for n := range 7 {
			at := func(text string) string {
				if n == 0 {
					return "'" + text + "'"
				}
				return "'" + text + "." + "987654"[:n] + "'"
			}
			columns = append(columns, fmt.Sprintf("t%d TIME(%[1]d), d%[1]d DATETIME(%[1]d), s%[1]d TIMESTAMP(%[1]d) NULL", n))
			printed = append(printed, fmt.Sprintf("HEX(CAST(t%d AS CHAR)), HEX(CAST(d%[1]d AS CHAR)), HEX(CAST(s%[1]d AS CHAR))", n))
			for i, of := range [][]string{
				{at("838:59:58"), at("9999-12-31 23:59:59"), at("2038-01-19 03:14:06")}, {at("-838:59:58"), at("1000-01-01 00:00:01"), at("1970-01-01 00:00:01")},
				{at("-00:00:00"), at("0000-00-00 00:00:00"), "'0000-00-00 00:00:00'"}, {at("12:34:56"), at("2026-02-00 12:34:56"), at("2000-02-29 23:59:59")}, {"NULL", "NULL", "NULL"},
			} {
				values[i] = append(values[i], of...)
			}
		}
		d.exec(t, "SET GLOBAL mysql56_temporal_format = OFF") // there is no session variable
		t.Cleanup(func() { _, _ = d.db.Exec("SET GLOBAL mysql56_temporal_format = ON") })
		d.exec(t, "CREATE TABLE outbox (id INT, "+strings.Join(columns, ", ")+", trailer INT)")
		d.exec(t, "SET GLOBAL mysql56_temporal_format = ON")
		s := newSource(t, d.config())
		st := sourcesuite.Open(t, s, begin(t, s))
		w := d.session(t, "SET SESSION sql_mode = '', time_zone = '+00:00'")
		for i, v := range values {
			w.exec(t, fmt.Sprintf("INSERT INTO outbox VALUES (%d, %s, 7)", i, strings.Join(v, ", ")))
		}
		if n := w.value(t, "SELECT COUNT(*) FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE() AND COLUMN_TYPE LIKE '%mariadb-5.3%'"); n != "21" {
			t.Errorf("%s columns have the old format, want 21", n)
		}
		got, _ := rows(t, st, len(values))
		for i, row := range w.table(t, "SELECT "+strings.Join(printed, ", ")+", HEX(CAST(trailer AS CHAR)) FROM outbox ORDER BY id") {
			for c, text := range row {
				column := got[i].Table.Columns[c+1]
				check(t, fmt.Sprintf("%s: %s, row %d", server, column.Name, i), got[i].Values[c+1], text)
			}
		}
	})
}

func flavor(server string) string {
	name, _, _ := strings.Cut(server, "-")
	return name
}

// Every value decodes to what the server prints: text as CAST(column AS CHAR) in UTF-8 and UTC, and binary values as
// the bytes that selecting the column returns. Those are big-endian for BIT, a four-byte SRID and the WKB for GEOMETRY,
// and four-byte floats for VECTOR.
func TestValuesMatchServer(t *testing.T) {
	t.Parallel()
	each(t, allServers, func(t *testing.T, server string) {
		for i, group := range inTables(t, samples(), server) {
			t.Run(fmt.Sprint("table ", i), func(t *testing.T) { compare(t, server, group) })
		}
	})
}

// inTables groups samples so that no row exceeds the server's size limit.
func inTables(t *testing.T, all []sample, server string) (groups [][]sample) {
	for _, s := range all {
		if s.only != "" && s.only != flavor(server) || s.since != "" && !harness.AtLeast(t, server, s.since) {
			continue
		}
		if n := len(groups); n == 0 || len(groups[n-1]) == 40 {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], s)
	}
	return groups
}

// compare writes each sample's values, one per row, and compares the decoded rows with a SELECT.
func compare(t *testing.T, server string, group []sample) {
	var columns, want []string
	limit := 0
	for i, s := range group {
		name := fmt.Sprintf("c%d", i)
		columns = append(columns, name+" "+s.column)
		text := s.text
		if text == "" {
			text = "HEX(CAST(CAST(%s AS CHAR) AS CHAR CHARACTER SET utf8mb4))"
		}
		want = append(want, fmt.Sprintf(text, name))
		limit = max(limit, len(s.values))
	}
	d := newDatabase(t, server, "CREATE TABLE outbox (id INT PRIMARY KEY, "+strings.Join(columns, ", ")+")")
	source := newSource(t, d.config())
	st := sourcesuite.Open(t, source, begin(t, source))
	w := d.session(t, "SET SESSION sql_mode = '', time_zone = '+00:00'")
	for row := range limit + 1 { // the last row is all NULL
		if flavor(server) == "mariadb" { // alternate between the two formats of a COMPRESSED column
			w.exec(t, "SET SESSION column_compression_zlib_wrap = ?", row%2)
		}
		names, values := []string{"id"}, []string{fmt.Sprint(row)}
		for i, s := range group {
			if row < len(s.values) {
				names, values = append(names, fmt.Sprintf("c%d", i)), append(values, s.values[row])
			}
		}
		w.exec(t, fmt.Sprintf("INSERT INTO outbox (%s) VALUES (%s)", strings.Join(names, ", "), strings.Join(values, ", ")))
	}
	got, _ := rows(t, st, limit+1)
	printed := w.table(t, "SELECT "+strings.Join(want, ", ")+" FROM outbox ORDER BY id")
	for row := range printed {
		for i, s := range group {
			v := got[row].Values[got[row].Table.Column(fmt.Sprintf("c%d", i))]
			check(t, fmt.Sprintf("%s, row %d", s.column, row), v, printed[row][i])
		}
	}
}

// check compares a decoded value with the server's text for it, given in hex.
func check(t *testing.T, what string, v source.Value, printed *string) {
	t.Helper()
	if printed == nil {
		if v.State != source.Null {
			t.Errorf("%.60s: %.60q (%d), want NULL", what, v.Data, v.State)
		}
		return
	}
	want, err := hex.DecodeString(*printed)
	if err != nil {
		t.Fatal(err)
	}
	if v.State == source.Present && string(v.Data) == string(want) {
		return
	}
	at := 0
	for at < len(v.Data) && at < len(want) && v.Data[at] == want[at] {
		at++
	}
	from := max(0, at-20)
	t.Errorf("%.60s: (%d) …%.60q of %d bytes, the server prints …%.60q of %d", what, v.State, v.Data[from:], len(v.Data), want[from:], len(want))
}
