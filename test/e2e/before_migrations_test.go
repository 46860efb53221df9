package e2e

import (
	"net/url"
	"testing"

	"github.com/outboxd/outboxd/fault"
)

// A supervisor restarts outboxd until the migrations have run, so the refused starts must leave nothing in its way.
func TestStartBeforeMigrationsNamesThem(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		if _, err := f.db.SQL().ExecContext(t.Context(), "DROP TABLE outbox"); err != nil {
			t.Fatal(err)
		}
		noDatabase, err := url.Parse(f.db.URL("cdc"))
		if err != nil {
			t.Fatal(err)
		}
		noDatabase.Path += "_absent"
		settings := []string{"OUTBOXD_TABLES=outbox", "OUTBOXD_TABLES=absent.outbox", "OUTBOXD_SOURCE_URL=" + noDatabase.String()}
		if !v.isPostgres() { // the server admits that a database is missing only to a user with a grant on it
			noDatabase.User = url.UserPassword("cdc", "cdc-pw")
			settings = append(settings, "OUTBOXD_SOURCE_URL="+noDatabase.String())
		}
		for _, setting := range settings {
			p := f.start(setting)
			if code := p.Wait(t); code != fault.ExitConfig {
				t.Errorf("%s: exit code %d, want %d", setting, code, fault.ExitConfig)
			}
			requireText(t, p.Log(), "application's migrations", true)
		}

		f.db.CreateOutbox(t, v.shape)
		p := f.startActive()
		f.commit(10)
		f.finish(p, "after the migrations", 0)
	})
}
