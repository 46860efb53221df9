package session

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

const identifyQuery = "pg_postmaster_start_time()"

// newKeepingDialer returns a server without connection limits, and a dialer that keeps a session until stop is called.
func newKeepingDialer(t *testing.T) (_ *wiretest.Server, _ Dialer, stop func()) {
	s := wiretest.NewServer(t)
	s.Answer(identifyQuery, wiretest.Row{wiretest.PID, "", "1000"})
	s.Answer("'transaction_timeout'", wiretest.Row{""})
	s.Answer("rolconnlimit", wiretest.Row{0, ""})
	s.Answer("SELECT current_user", wiretest.Row{"outboxd"})
	s.Answer("IDENTIFY_SYSTEM", wiretest.Row{"7001", 1, "0/1", "shop"})
	d := Dialer{Client: client.Client{URL: s.URL()}, Kept: new(login.Kept)}
	stop = d.Kept.Keep()
	t.Cleanup(stop)
	return s, d, stop
}

func borrow(t *testing.T, d Dialer) *catalog.Conn {
	t.Helper()
	db, err := d.Borrow(t.Context())
	require.NoError(t, "borrow", err)
	t.Cleanup(db.Close)
	return db
}

func TestBorrowReusesASession(t *testing.T) {
	s, d, stop := newKeepingDialer(t)
	first := borrow(t, d)
	first.Close()
	s.TakeStatements()
	second := borrow(t, d)
	expect.Equal(t, "the statements", strings.Join(s.TakeStatements(), "; "), "SELECT current_user")

	first.Close() // must not offer the session that is in use
	third := borrow(t, d)
	expect.Equal(t, "two callers have one session", third.Conn == second.Conn, false)

	second.Close()
	third.Close()
	expect.Equal(t, "the older session is closed", second.IsClosed(), true)
	stop()
	expect.Equal(t, "the kept session is closed", third.IsClosed(), true)
}

func TestBorrowDoesNotReuse(t *testing.T) {
	for name, change := range map[string]func(s *wiretest.Server, stop func()){
		"after stop":           func(_ *wiretest.Server, stop func()) { stop() },
		"under a limit":        func(s *wiretest.Server, _ func()) { s.Answer("rolconnlimit", wiretest.Row{3, ""}) },
		"if limits are hidden": func(s *wiretest.Server, _ func()) { s.Fail("rolconnlimit", "42501", "permission denied") },
		"a dropped role's":     func(s *wiretest.Server, _ func()) { s.Fail("SELECT current_user", "42704", "invalid role OID") },
	} {
		t.Run(name, func(t *testing.T) {
			s, d, stop := newKeepingDialer(t)
			change(s, stop)
			first := borrow(t, d)
			first.Close()
			borrow(t, d)
			expect.Equal(t, "the first session is closed", first.IsClosed(), true)
		})
	}
}

func TestBorrowBothReachesOneServer(t *testing.T) {
	s, d, _ := newKeepingDialer(t)
	old := borrow(t, d)
	old.Close()
	s.Answer(identifyQuery, wiretest.Row{wiretest.PID, "", "2000"})

	c, err := d.BorrowBoth(t.Context())
	require.NoError(t, "borrow both", err)
	defer c.Close()
	expect.Equal(t, "the SQL session's server", client.SessionOf(c.DB.PgConn()).Server, "2000")
	expect.Equal(t, "the old session is closed", old.IsClosed(), true)
}

// A purge lists rows on a session of its own, and then borrows one to find the end of the log that follows them.
func TestLoginOnAnotherServerEndsTheKeptSession(t *testing.T) {
	s, d, _ := newKeepingDialer(t)
	old := borrow(t, d)
	old.Close()
	s.Answer(identifyQuery, wiretest.Row{wiretest.PID, "", "2000"})

	other, err := d.Connect(t.Context(), nil)
	require.NoError(t, "connect", err)
	defer other.Close()
	expect.Equal(t, "the borrowed session's server", client.SessionOf(borrow(t, d).PgConn()).Server, "2000")
	expect.Equal(t, "the old session is closed", old.IsClosed(), true)
}
