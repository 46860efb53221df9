package operations

import (
	"fmt"
	"net/url"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

func connectionsCheck(f *e2e.Fixture) string {
	if f.IsPostgres() {
		return "pg.connections"
	}
	return "mysql.connections"
}

// newLimitedFixture returns a connector whose user may open that many connections. Its first start publishes some old
// rows, which it then purges and marks.
func newLimitedFixture(t *testing.T, v e2e.Variant, limit int) *e2e.Fixture {
	t.Helper()
	f := e2e.NewFixture(t, v).AllowPurge().WithMarking().WithTopics()
	f.CommitOld("old", 3)
	f.Env["OUTBOXD_START"] = "snapshot"
	f.Env["OUTBOXD_PURGE_AFTER"] = "1h"

	source, err := url.Parse(f.Env["OUTBOXD_SOURCE_URL"])
	require.NoError(t, "parse the URL", err)
	if f.IsPostgres() { // the usual role is shared with other tests
		role := harness.Unique("limited_")
		f.Exec(fmt.Sprintf("CREATE ROLE %s LOGIN REPLICATION PASSWORD 'limited-pw' CONNECTION LIMIT %d IN ROLE cdc", role, limit))
		source.User = url.UserPassword(role, "limited-pw")
		f.Env["OUTBOXD_SOURCE_URL"] = source.String()
	} else {
		f.Exec(fmt.Sprintf("ALTER USER %s WITH MAX_USER_CONNECTIONS %d", source.User.Username(), limit))
	}
	return f
}

func requirePurgingAndMarking(t *testing.T, f *e2e.Fixture) {
	t.Helper()
	p := f.StartActive()
	f.Tail.WaitEvents(t, 3)
	f.Exec(f.PurgeInsert("outbox", "later", 3, "2037-01-01 00:00:00", 0))
	f.WaitRows(e2e.RowCounts{"later": 3})
	f.WaitUnmarked(p, "every row is marked", "1 = 0")
	p.Stop(t)
}

//test:tier nightly=postgres,mariadb
func TestConnectionLimitIsChecked(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := newLimitedFixture(t, v, 3)
		problem := f.Problem(connectionsCheck(f))
		expect.Equal(t, "the status", problem.Status, preflight.StatusFail)

		plain := f.CopyWith("OUTBOXD_START="+harness.DatedNow, "OUTBOXD_PURGE_AFTER=", "OUTBOXD_MARK_DELIVERED=")
		expect.Equal(t, "the status of a connector that only publishes", plain.Problem(connectionsCheck(f)).Status, preflight.StatusWarn)

		f.Paste(problem.Commands...)
		expect.Equal(t, "the status after the fix", f.Problem(connectionsCheck(f)).Status, "")
		requirePurgingAndMarking(t, f)
	})
}

func TestWaitingForVisibilityNeedsAnotherConnection(t *testing.T) {
	t.Parallel()
	f := newLimitedFixture(t, e2e.On("mariadb"), 4)
	f.Env["OUTBOXD_WAIT_FOR_VISIBILITY"] = "true"
	problem := f.Problem(connectionsCheck(f))
	expect.Equal(t, "the status", problem.Status, preflight.StatusFail)
	f.Paste(problem.Commands...)
	requirePurgingAndMarking(t, f)
}

func TestFourConnectionsAreEnough(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := newLimitedFixture(t, v, 4)
		expect.Equal(t, "the status", f.Problem(connectionsCheck(f)).Status, "")
		requirePurgingAndMarking(t, f)
		if f.IsPostgres() {
			return
		}

		// The server keeps the dump of a stopped instance until a write to it fails, and counts it meanwhile.
		for range 2 {
			p := f.StartActive()
			harness.Eventually(t, "a pass of purging has succeeded", func() bool {
				at, _ := p.Metric("outboxd_purge_last_success_timestamp_seconds")
				return at > 0
			})
			p.Stop(t)
			e2e.RequireText(t, p.Log(), "max_user_connections", false)
		}
	})
}
