package e2e

import (
	"strconv"

	"github.com/outboxd/outboxd/test/support/harness"
)

// WithMarking makes the connector set published_at, and grants it the privilege.
func (f *Fixture) WithMarking() *Fixture {
	f.T.Helper()
	if f.Shape != harness.Plain {
		f.Exec("ALTER TABLE outbox ADD published_at TIMESTAMP NULL")
	}
	f.Env["OUTBOXD_MARK_DELIVERED"] = "published_at = now()"
	f.Exec("GRANT UPDATE ON outbox TO " + f.MarkingUser())
	return f
}

func (f *Fixture) MarkingUser() string {
	if m, ok := f.DB.(*harness.MySQL); ok {
		return m.Name
	}
	return "cdc"
}

func (f *Fixture) MarkingCount(where string) int {
	f.T.Helper()
	n, err := strconv.Atoi(f.QueryString("SELECT count(*) FROM outbox WHERE " + where))
	if err != nil {
		f.T.Fatal(err)
	}
	return n
}

// WaitUnmarked waits until p has caught up and exactly the rows that satisfy where are unmarked.
func (f *Fixture) WaitUnmarked(p *harness.Process, what, where string) {
	f.T.Helper()
	harness.Eventually(f.T, what, func() bool {
		catchingUp, ok := p.Metric("outboxd_mark_catching_up")
		return ok && catchingUp == 0 && f.MarkingCount("(published_at IS NULL) <> ("+where+")") == 0
	})
}
