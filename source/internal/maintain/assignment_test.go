package maintain

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
)

var testColumns = []Column{
	{Name: "id", Quoted: "<id>", Protected: ProtectedKey}, {Name: "status", Quoted: "<status>"}, {Name: "n", Quoted: "<n>", StartsNull: true},
	{Name: "sent_at", Quoted: "<sent_at>", StartsNull: true}, {Name: "Sent, At", Quoted: "<Sent, At>", StartsNull: true}, {Name: "updated_at", Quoted: "<updated_at>"},
}

func TestParseAssignment(t *testing.T) {
	for _, c := range []struct {
		dialect            Dialect
		sql, set, unmarked string
	}{
		{Postgres, "SENT_AT=now()", "<sent_at> = (now())", "(<sent_at> IS NULL)"},
		{Postgres, `"Sent, At" = date_trunc('second', now())`, "<Sent, At> = (date_trunc('second', now()))", "(<Sent, At> IS NULL)"},
		{Postgres, "status = 'a;--''b'::public.state", "<status> = ('a;--''b'::public.state)", "(<status> IS DISTINCT FROM ('a;--''b'::public.state))"},
		{Postgres, "sent_at = 'now'", "<sent_at> = ('now')", "(<sent_at> IS NULL)"},
		{Postgres, "sent_at = coalesce(sent_at, now()), n = n + 1", "<sent_at> = (coalesce(sent_at, now())), <n> = (n + 1)", "(<sent_at> IS NULL)"},
		{Postgres, "status = TRUE, n = NULL, updated_at = DEFAULT", "<status> = (TRUE), <n> = (NULL), <updated_at> = DEFAULT", "(<status> IS DISTINCT FROM (TRUE))"},
		{MySQL, "`STATUS` = \"done\", sent_at = now(3), updated_at = now()", `<status> = ("done"), <sent_at> = (now(3)), <updated_at> = (now())`, `(NOT (<status> <=> ("done")) OR <sent_at> IS NULL)`},
		{Postgres, `"status" = $v$a', $$); --$v$, n = $$1$$`, "<status> = ($v$a', $$); --$v$), <n> = ($$1$$)", "(<status> IS DISTINCT FROM ($v$a', $$); --$v$) OR <n> IS DISTINCT FROM ($$1$$))"},
		{MySQL, "n = -1.5", "<n> = (-1.5)", "(NOT (<n> <=> (-1.5)))"},
	} {
		a, err := c.dialect.ParseAssignment(c.sql, "t", testColumns)
		if err != nil || a.Set != c.set || a.Unmarked != c.unmarked {
			t.Errorf("%s: got %+v, %v", c.sql, a, err)
		}
	}
}

func TestParseAssignmentRejects(t *testing.T) {
	for sql, want := range map[string]string{
		"":                            "not a list",
		"sent_at":                     "not a list",
		"sent_at = now(),":            "not a list",
		"(n, sent_at) = (1, now())":   "not a list",
		"t.n = 1":                     "not a list",
		"n = 1 WHERE true":            "WHERE",
		"n = 1 FROM other":            "FROM",
		"n = 1 LIMIT 1":               "LIMIT",
		"n = 1; SELECT 1":             `";"`,
		"n = 1 -- why":                "comment",
		"n = 1 /*! , id = 2 */":       "comment",
		"n = 1), id = (2":             "unbalanced",
		"n = (1":                      "unbalanced",
		"status = $1":                 `"$"`,
		"status = a$v$, id = b$v$":    `"$"`,
		`status = 'a\', id = 1'`:      "backslash",
		"status = 'a":                 "unclosed",
		"n = 1, n = 2":                "twice",
		"id = 1":                      ProtectedKey,
		"absent = 1":                  "does not have",
		"updated_at = now()":          "does not distinguish",
		"n = n + 1":                   "does not distinguish",
		"sent_at = NULL":              "does not distinguish",
		"sent_at = updated_at, n = n": "does not distinguish",
	} {
		for _, d := range []Dialect{Postgres, MySQL} {
			if _, err := d.ParseAssignment(sql, "t", testColumns); !fault.Is(err, fault.CodeConfig) || !strings.Contains(err.Error(), want) {
				t.Errorf("%q in dialect %d: got %v, want %s", sql, d, err, want)
			}
		}
	}
}

func TestDollarQuotesAreOnlyForPostgres(t *testing.T) {
	_, err := MySQL.ParseAssignment("status = $v$a$v$", "t", testColumns)
	expect.Contains(t, "on MySQL", fmt.Sprint(err), `"$"`)
	_, err = Postgres.ParseAssignment("status = $v$a$V$", "t", testColumns)
	expect.Contains(t, "with another tag at the end", fmt.Sprint(err), "unclosed")
}

func TestParseTableName(t *testing.T) {
	for written, want := range map[string]string{"Old": "|old", `audit."Old.""Rows"`: `audit|Old."Rows`, "a.b.c": "", "a b": "", `""`: "", `"a`: ""} {
		schema, name, err := Postgres.ParseTableName(written)
		if got := schema + "|" + name; (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("%s: got %s, %v", written, got, err)
		}
	}
}
