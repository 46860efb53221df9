package accounting

import (
	"database/sql"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const uncompared = "were not compared with their records"

// withMaintenanceUser makes a new user without privileges on the outbox purge and mark its rows.
func withMaintenanceUser(f *e2e.Fixture) (user string) {
	f.T.Helper()
	user = harness.Unique("janitor_")
	if f.IsPostgres() {
		f.Exec("CREATE ROLE " + user + " LOGIN PASSWORD 'pw-of-janitor'")
		f.T.Cleanup(func() { _, _ = f.DB.SQL().Exec("DROP OWNED BY " + user + "; DROP ROLE " + user) })
	} else {
		f.Exec("CREATE USER " + user + " IDENTIFIED BY 'pw-of-janitor'")
		f.T.Cleanup(func() { _, _ = f.DB.SQL().Exec("DROP USER " + user) })
	}
	u, err := url.Parse(f.DB.URL("cdc"))
	if err != nil {
		f.T.Fatal(err)
	}
	u.User = url.UserPassword(user, "pw-of-janitor")
	f.Env["OUTBOXD_MAINTENANCE_URL"] = u.String()
	return user
}

// mayRead reports whether a user has the SELECT privilege for a column of the outbox.
func mayRead(f *e2e.Fixture, user, column string) bool {
	f.T.Helper()
	query := fmt.Sprintf("SELECT has_column_privilege('%s', 'outbox', '%s', 'SELECT')", user, column)
	if !f.IsPostgres() {
		where := "WHERE GRANTEE LIKE '''" + user + "''@%' AND PRIVILEGE_TYPE = 'SELECT'"
		query = fmt.Sprintf(`SELECT EXISTS (SELECT 1 FROM information_schema.TABLE_PRIVILEGES %s)
			OR EXISTS (SELECT 1 FROM information_schema.COLUMN_PRIVILEGES %[1]s AND COLUMN_NAME = '%s')`, where, column)
	}
	var granted sql.NullBool
	if err := f.DB.SQL().QueryRowContext(f.T.Context(), query).Scan(&granted); err != nil {
		f.T.Fatal(err)
	}
	return granted.Bool
}

//test:tier nightly=mysql,mariadb
func TestMarksAndPurgesWithoutReadingThePayload(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		f.CommitOld("swept", 3)
		f.Tail.WaitEvents(t, 3)
		p.Stop(t)

		user := withMaintenanceUser(f.WithMarking())
		columns := "id, created_at, published_at"
		if f.IsPostgres() {
			columns += ", tableoid, ctid, xmin, xmax"
		}
		f.Exec("GRANT SELECT (" + columns + "), UPDATE (published_at), DELETE ON outbox TO " + user)
		p = f.StartActive()
		f.CommitOld("queued", 2)
		f.WaitUnmarked(p, "every row is marked", "1 = 0")
		p.Stop(t)
		if n := e2e.CountWarnings(p, "mark"); n > 0 {
			t.Errorf("marking caused %d warnings\n%s", n, p.Log())
		}

		expect.Equal(t, "warnings of purge", e2e.CountWarnings(f.RunProcess(0, "purge", "--older-than", "1d", "--yes"), uncompared), 1)
		f.RequireRows("outbox", e2e.RowCounts{})
	})
}

// The user may purge, but may not read the payload. The printed grant makes the row of a lost record stay.
//
//test:tier nightly=mysql,mariadb
func TestPurgingWarnsOfAColumnThatItMayNotRead(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := withOneTopic(e2e.NewFixture(t, v))
		f.Exec("ALTER TABLE outbox ADD card_number varchar(19)")
		user := withMaintenanceUser(f.Fixture)
		columns := "id, created_at, event_type"
		if f.IsPostgres() {
			columns += ", tableoid, ctid, xmin, xmax"
		}
		f.Exec("GRANT SELECT (" + columns + "), UPDATE (event_type), DELETE ON outbox TO " + user)

		p := f.StartActive("OUTBOXD_PURGE_AFTER=1s")
		for range 2 {
			f.CommitOld("uncompared", 2)
			f.WaitRows(e2e.RowCounts{})
		}
		p.Stop(t)
		expect.Equal(t, "warnings of the instance", e2e.CountWarnings(p, uncompared), 1)
		logged, _ := p.WaitLog(t, uncompared, 0)
		grant := harness.CommandsIn(fmt.Sprint(logged.Fields["fix"]))
		warning := f.Problem("table.purge")
		expect.Contains(t, "the warning of check", warning.Found, "purging deletes rows that were not compared")
		expect.Equal(t, "the grant of check", fmt.Sprint(warning.Commands), fmt.Sprint(grant))

		f.deliver("lost", 3)
		f.recreateTopic()
		question, _, _ := strings.Cut(f.AnswerInTerminal("no", "purge", "--older-than", "1d"), "[yes/no]")
		expect.Contains(t, "what purge shows before it asks", question, uncompared)
		expect.Contains(t, "what purge shows before it asks", question, "GRANT SELECT")

		f.Paste(grant...)
		expect.Equal(t, "an unpublished column is revealed", mayRead(f.Fixture, user, "card_number"), false)
		expect.Lacks(t, "check after the grant", f.Reported("table.purge"), uncompared)
		output, err := f.TryInTerminal("yes", "purge", "--older-than", "1d")
		expect.Equal(t, "the end of purge after the grant", fmt.Sprint(err), "exit status 1")
		expect.Lacks(t, "purge after the grant", output, uncompared)
		f.RequireRows("outbox", e2e.RowCounts{"lost": 3})
		f.RequirePurge(0, e2e.RowCounts{"missing": 3})
	})
}

// The user begins with one column. The printed grants make marking and purging work, and reveal nothing else. Once it
// may read the published columns, rows are compared again.
//
//test:tier nightly=postgres,mariadb
func TestPrintedGrantsKeepColumnsHidden(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithMarking().WithTopics()
		f.Exec("ALTER TABLE outbox ADD card_number varchar(19)")
		user := withMaintenanceUser(f)
		f.Exec("GRANT SELECT (id) ON outbox TO " + user)
		f.Env["OUTBOXD_PURGE_AFTER"] = "10m"
		for _, id := range []string{"table.purge", "table.mark"} {
			f.ExecScript(f.CheckFix(id))
		}
		for _, column := range []string{"card_number", "payload"} {
			if mayRead(f, user, column) {
				t.Fatalf("a printed grant has revealed the column %s", column)
			}
		}

		p := f.StartActive()
		f.CommitOld("old", 2)
		f.CommitEvent("updated", 10)
		f.CommitEvent("young", 10)
		f.WaitRows(e2e.RowCounts{"updated": 1, "young": 1})
		f.WaitUnmarked(p, "the young rows are marked", "1 = 0")
		p.Stop(t)

		f.Exec("GRANT SELECT (aggregate_type, aggregate_id, event_type, payload) ON outbox TO " + user)
		f.Exec(`UPDATE outbox SET payload = '{}' WHERE aggregate_id = 'updated'`)
		f.RequirePurge(1, e2e.RowCounts{"altered": 1}, "--older-than", "0s")
	})
}

func TestPrintedGrantsKeepToTheColumnList(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	harness.RequireVersion(t, "postgres", "15") // column lists
	const published = "id, aggregate_type, aggregate_id, event_type, payload, created_at"
	f.Exec("ALTER TABLE outbox OWNER TO CURRENT_USER, ADD card_number varchar(19)")
	f.Exec("CREATE PUBLICATION listed FOR TABLE outbox (" + published + ") WITH (publish = 'insert')")
	f.Set("OUTBOXD_POSTGRES_PUBLICATION=listed", "OUTBOXD_START=snapshot")
	f.CommitOld("old", 3)
	grant := regexp.MustCompile(`GRANT SELECT .*? TO "cdc"`)
	applyFix := func(line harness.Line) {
		t.Helper()
		f.Exec(grant.FindString(fmt.Sprint(line.Fields["fix"])))
		if mayRead(f, "cdc", "card_number") {
			t.Errorf("the fix has revealed a column that is not published: %s", line.Text)
		}
	}

	f.Exec("GRANT SELECT (id) ON outbox TO cdc")
	p := f.Start()
	denied, _ := p.WaitLog(t, "may not read", 0)
	applyFix(denied)
	f.Tail.WaitEvents(t, 3)
	p.Stop(t)

	f.Exec("REVOKE SELECT ON outbox FROM cdc; GRANT SELECT (" + published + ") ON outbox TO cdc")
	lines := f.RunProcess(2, "verify").Lines()
	applyFix(lines[len(lines)-1])
	f.Run(0, "verify")
}
