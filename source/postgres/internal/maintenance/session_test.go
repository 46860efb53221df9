package maintenance

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/tenant"
)

func TestSessionGivesWayToTheApplication(t *testing.T) {
	const defaultDeadlockTimeout, dropLockTimeout = time.Second, 750 * time.Millisecond
	duration := func(setting string) time.Duration {
		d, err := time.ParseDuration(Settings()[setting])
		require.NoError(t, "parse "+setting, err)
		expect.AtLeast(t, setting+", which 0 would turn off", d, time.Millisecond)
		return d
	}
	expect.AtMost(t, "lock_timeout", duration("lock_timeout"), min(defaultDeadlockTimeout, dropLockTimeout)-1)
	duration("idle_in_transaction_session_timeout")
}

func TestOpen(t *testing.T) {
	run(t, "refuses a standby", func(t *testing.T, s *scene) {
		s.Answer("SELECT pg_is_in_recovery()", row{true})
		_, err := s.connect()
		expect.Fault(t, err, fault.CodeServerSetting)
	})

	unusable := fault.Config(fault.CodeTableUnusable, "add it", nil, "a column is missing")
	transient := errors.New("try again")
	for _, test := range []struct {
		name      string
		tenant    bool
		err, want error
	}{
		{"skips a tenant that needs an operator", true, unusable, nil},
		{"fails for a named table that needs an operator", false, unusable, unusable},
		{"fails for a tenant's transient error", true, transient, transient},
	} {
		run(t, test.name, func(t *testing.T, s *scene) {
			if test.tenant {
				_, s.objects.Tenants = tenant.Select([]pgsql.Table{{Schema: tenant.Wildcard, Name: "outbox"}})
			}
			s.cfg.Columns = func(*source.Table) (string, string, error) { return "", "", test.err }
			session, err := s.connect()
			expect.ErrorIs(t, err, test.want)
			if err == nil {
				expect.Equal(t, "tables", len(session.Tables()), 0)
			}
		})
	}

	t.Run("stops at a failure", func(t *testing.T) {
		expectStopsAtFailure(t, func(t *testing.T, s *scene) func() error {
			return func() error { _, err := s.connect(); return err }
		})
	})
}

func TestRowsWithoutAnIDAreNotMaintained(t *testing.T) {
	run(t, "no id column", func(t *testing.T, s *scene) {
		s.id = ""
		table := s.open()
		_, listErr := table.Candidates(t.Context(), database.CandidateQuery{Limit: 1})
		_, deleteErr := table.Deleter(t.Context(), "")
		_, markErr := table.Marker(t.Context(), "sent_at = now()", nil)
		for _, err := range []error{listErr, deleteErr, markErr} {
			expect.ErrorText(t, err, "purging or marking")
		}
		expectSteps(t, s.TakeStatements())
	})
}

func TestGrants(t *testing.T) {
	const onTable = `GRANT SELECT, DELETE ON "public"."outbox" TO "outboxd";`
	run(t, "on the table", func(t *testing.T, s *scene) {
		expect.Equal(t, "grants", strings.Join(s.open().Grants(), " "), onTable)
	})
	run(t, "on its schema and its hidden rows", func(t *testing.T, s *scene) {
		s.canUseSchema, s.rowSecurity = false, true
		expect.Equal(t, "grants", strings.Join(s.open().Grants(), " "),
			`GRANT USAGE ON SCHEMA "public" TO "outboxd"; `+onTable+` ALTER ROLE "outboxd" BYPASSRLS;`)
	})
}
