package records

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config/preset"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// One connector reads every framework's table, each with its preset and at most a key. The first two rows of each come
// from the snapshot and the third from the log. On Postgres, a fourth is recovered after the slot is lost.
//
//test:tier nightly=mysql
func TestPresetsYieldFrameworkRecords(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := frameworkFixture{e2e.NewFixture(t, v).WithName(), harness.Unique("x")}
		f.createTables()
		f.WithTopics()
		rows := 3
		f.insert(1)
		f.insert(2)
		p := f.StartActive("OUTBOXD_START=snapshot")
		f.Tail.WaitRecords(t, 2*len(frameworkCases))
		f.insert(3)
		f.Tail.WaitRecords(t, rows*len(frameworkCases))
		p.Stop(t)
		if f.IsPostgres() {
			rows++
			f.insert(4)
			f.LosePosition()
			f.RecoverJSON(0, nil)
		}
		records := harness.Records(t, f.Topics...)
		for i := range frameworkCases {
			f.requireRecords(&frameworkCases[i], records, rows)
		}
		result := f.Verify(0)
		result.RequireCounts(t, "verify", nil)
		if result.Report.Matched != rows*len(frameworkCases) {
			t.Errorf("verify matched %d rows, want %d", result.Report.Matched, rows*len(frameworkCases))
		}
		if r := f.RequireReplay(0, 0, nil, "--dry-run", "--table", "modulith", "--where", "1 = 1"); r.Selected != rows {
			t.Errorf("replay selected %d rows of a filtered table, want %d", r.Selected, rows)
		}
		f.requireSuggestions()
	})
}

type frameworkFixture struct {
	*e2e.Fixture
	unique string
}

// requireSuggestions checks two tables without their presets.
func (f frameworkFixture) requireSuggestions() {
	f.T.Helper()
	maps.DeleteFunc(f.Env, func(name, _ string) bool { return strings.HasPrefix(name, "OUTBOXD_TABLE_") })
	f.Env["OUTBOXD_NAME"], f.Env["OUTBOXD_TABLES"] = harness.Unique("plain-"), "outbox_event,messenger_messages"
	f.Env["OUTBOXD_CHECKPOINT"], f.Env["OUTBOXD_START"] = "file:another", harness.DatedNow
	out := f.Run(2, "check")
	if !strings.Contains(out, "OUTBOXD_PRESET=symfony") || !f.IsPostgres() && !strings.Contains(out, "OUTBOXD_COLUMN_ID='id|uuid'") {
		f.T.Errorf("check lacks a suggestion:\n%s", out)
	}
	e2e.RequireExit(f.T, f.Start(), 2, "table_unusable", "OUTBOXD_PRESET=symfony")
}

func (f frameworkFixture) expand(text string, n int) string {
	return strings.NewReplacer("{u}", f.unique, "{n}", strconv.Itoa(n)).Replace(text)
}

func (f frameworkFixture) schema() string {
	if f.IsPostgres() {
		return "public"
	}
	return e2e.DatabaseName(f.DB)
}

// sql adapts a statement's quoted names to the server.
func (f frameworkFixture) sql(statement string) string {
	if !f.IsPostgres() {
		statement = strings.ReplaceAll(statement, `"`, "`")
	}
	return f.expand(statement, 0)
}

func (f frameworkFixture) createTables() {
	var tables []string
	f.Topics = nil
	for i := range frameworkCases {
		c := &frameworkCases[i]
		if f.IsPostgres() {
			f.Exec(f.sql(fmt.Sprintf(`CREATE TABLE "%s" (%s); ALTER TABLE "%[1]s" OWNER TO cdc`, c.table, c.postgres)))
		} else {
			f.Exec(f.sql(fmt.Sprintf(`CREATE TABLE "%s" (%s)`, c.table, c.mysql)))
		}
		tables = append(tables, f.sql(c.name+`="`+c.table+`"`))
		f.Topics = append(f.Topics, f.expand(c.topic, 0))
		prefix := "OUTBOXD_TABLE_" + strings.ToUpper(c.name)
		f.Env[prefix+"_PRESET"], f.Env[prefix+"_COLUMN_AGGREGATE_ID"] = c.preset, c.keyField
	}
	f.Env["OUTBOXD_TABLES"] = strings.Join(tables, ",")
}

// insert writes row n of every table.
func (f frameworkFixture) insert(n int) {
	for i := range frameworkCases {
		c := &frameworkCases[i]
		if c.otherRow != nil {
			f.insertRow(c, c.otherRow, n)
		}
		if c.mysqlRow != nil && !f.IsPostgres() {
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
				f.T.Fatal(err)
			}
			args[i] = binary
		}
		if f.IsPostgres() {
			marks[i] = "$" + strconv.Itoa(i+1)
		}
	}
	into := `"` + c.table + `"`
	if c.columns != "" {
		into += " (" + c.columns + ")"
	}
	f.Exec(f.sql("INSERT INTO "+into+" VALUES ("+strings.Join(marks, ", ")+")"), args...)
}

// RequireRecords requires the case's topic to hold the records of rows 1 to rows, in order if they share a key.
func (f frameworkFixture) requireRecords(c *frameworkCase, records []checker.Record, rows int) {
	f.T.Helper()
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
			if name == "id" && !f.IsPostgres() {
				value = cmp.Or(c.mysqlID, value)
			}
			headers = append(headers, name+"="+value)
		}
		if preset.Named(c.preset).Settings["HEADERS"] == "" { // the default headers of several tables
			headers = append(headers, "source=/"+f.Env["OUTBOXD_NAME"]+"/"+f.schema()+"."+c.table)
		}
		want = append(want, f.expand(describe(c.key, c.value, headers), n))
	}
	if strings.Contains(c.key, "{n}") {
		slices.Sort(got)
	}
	if !slices.Equal(got, want) {
		f.T.Errorf("%s: got\n%s\nwant\n%s", c.name, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
