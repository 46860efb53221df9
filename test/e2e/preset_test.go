package e2e

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// One connector reads every framework's table, each with its preset and at most a key. The first two rows of each come
// from the snapshot and the third from the log. On Postgres, a fourth is recovered after the slot is lost.
func TestPresetsYieldFrameworkRecords(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		f := frameworkFixture{newFixture(t, v), harness.Unique("x")}
		f.createTables()
		f.withTopics()
		rows := 3
		f.insert(1)
		f.insert(2)
		p := f.startActive("OUTBOXD_START=snapshot")
		f.tail.WaitRecords(t, 2*len(frameworkCases))
		f.insert(3)
		f.tail.WaitRecords(t, rows*len(frameworkCases))
		p.Stop(t)
		if f.isPostgres() {
			rows++
			f.insert(4)
			f.losePosition()
			f.recoverJSON(0, nil)
		}
		records := harness.Records(t, f.topics...)
		for i := range frameworkCases {
			f.requireRecords(&frameworkCases[i], records, rows)
		}
		result := f.verify(0)
		result.requireCounts(t, "verify", nil)
		if result.Report.Matched != rows*len(frameworkCases) {
			t.Errorf("verify matched %d rows, want %d", result.Report.Matched, rows*len(frameworkCases))
		}
		if r := f.requireReplay(0, 0, nil, "--dry-run", "--table", "modulith", "--where", "1 = 1"); r.Selected != rows {
			t.Errorf("replay selected %d rows of a filtered table, want %d", r.Selected, rows)
		}
		f.requireSuggestions()
	})
}

type frameworkFixture struct {
	*fixture
	unique string
}

// requireSuggestions checks two tables without their presets.
func (f frameworkFixture) requireSuggestions() {
	f.t.Helper()
	maps.DeleteFunc(f.env, func(name, _ string) bool { return strings.HasPrefix(name, "OUTBOXD_TABLE_") })
	f.env["OUTBOXD_NAME"], f.env["OUTBOXD_TABLES"] = harness.Unique("plain-"), "outbox_event,messenger_messages"
	f.env["OUTBOXD_CHECKPOINT"], f.env["OUTBOXD_START"] = "file:another", "now"
	out := f.run(2, "check")
	if !strings.Contains(out, "OUTBOXD_PRESET=symfony") || !f.isPostgres() && !strings.Contains(out, "OUTBOXD_COLUMN_ID='id|uuid'") {
		f.t.Errorf("check lacks a suggestion:\n%s", out)
	}
	requireExit(f.t, f.start(), 2, "table_unusable", "OUTBOXD_PRESET=symfony")
}

func (f frameworkFixture) expand(text string, n int) string {
	return strings.NewReplacer("{u}", f.unique, "{n}", strconv.Itoa(n)).Replace(text)
}

// sql adapts a statement's quoted names to the server.
func (f frameworkFixture) sql(statement string) string {
	if !f.isPostgres() {
		statement = strings.ReplaceAll(statement, `"`, "`")
	}
	return f.expand(statement, 0)
}

func (f frameworkFixture) createTables() {
	var tables []string
	f.topics = nil
	for i := range frameworkCases {
		c := &frameworkCases[i]
		if f.isPostgres() {
			f.exec(f.sql(fmt.Sprintf(`CREATE TABLE "%s" (%s); ALTER TABLE "%[1]s" OWNER TO cdc`, c.table, c.postgres)))
		} else {
			f.exec(f.sql(fmt.Sprintf(`CREATE TABLE "%s" (%s)`, c.table, c.mysql)))
		}
		tables = append(tables, f.sql(c.name+`="`+c.table+`"`))
		f.topics = append(f.topics, f.expand(c.topic, 0))
		prefix := "OUTBOXD_TABLE_" + strings.ToUpper(c.name)
		f.env[prefix+"_PRESET"], f.env[prefix+"_COLUMN_AGGREGATE_ID"] = c.preset, c.keyField
	}
	f.env["OUTBOXD_TABLES"] = strings.Join(tables, ",")
}

// insert writes row n of every table.
func (f frameworkFixture) insert(n int) {
	for i := range frameworkCases {
		c := &frameworkCases[i]
		if c.otherRow != nil {
			f.insertRow(c, c.otherRow, n)
		}
		if c.mysqlRow != nil && !f.isPostgres() {
			f.insertRow(c, c.mysqlRow, n)
		} else {
			f.insertRow(c, c.row, n)
		}
	}
}

func (f frameworkFixture) insertRow(c *frameworkCase, row []string, n int) {
	args, marks := make([]any, len(row)), make([]string, len(row))
	for i, value := range row {
		value = f.expand(value, n)
		args[i], marks[i] = value, "?"
		if digits, ok := strings.CutPrefix(value, "0x"); ok {
			binary, err := hex.DecodeString(digits)
			if err != nil {
				f.t.Fatal(err)
			}
			args[i] = binary
		}
		if f.isPostgres() {
			marks[i] = "$" + strconv.Itoa(i+1)
		}
	}
	into := `"` + c.table + `"`
	if c.columns != "" {
		into += " (" + c.columns + ")"
	}
	f.exec(f.sql("INSERT INTO "+into+" VALUES ("+strings.Join(marks, ", ")+")"), args...)
}

// requireRecords requires the case's topic to hold the records of rows 1 to rows, in order if they share a key.
func (f frameworkFixture) requireRecords(c *frameworkCase, records []checker.Record, rows int) {
	f.t.Helper()
	describe := func(key, value string, headers []string) string {
		slices.Sort(headers)
		return fmt.Sprintf("key %s, value %s, headers %s", key, value, headers)
	}
	var got, want []string
	for _, r := range records {
		if r.Topic != f.expand(c.topic, 0) {
			continue
		}
		var headers []string
		for _, h := range r.Headers {
			headers = append(headers, h.Name+"="+cmp.Or(string(h.Value), nullHeader))
		}
		got = append(got, describe(string(r.Key), string(r.Value), headers))
	}
	for n := 1; n <= rows; n++ {
		var headers []string
		for name, value := range c.headers {
			if name == "id" && !f.isPostgres() {
				value = cmp.Or(c.mysqlID, value)
			}
			headers = append(headers, name+"="+value)
		}
		want = append(want, f.expand(describe(c.key, c.value, headers), n))
	}
	if strings.Contains(c.key, "{n}") {
		slices.Sort(got)
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("%s: got\n%s\nwant\n%s", c.name, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
