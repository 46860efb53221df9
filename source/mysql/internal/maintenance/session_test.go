package maintenance

import (
	"context"
	"slices"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
)

func TestOpenSetsUpASessionThatYieldsToTheApplication(t *testing.T) {
	s := newServer(t)
	m, err := open(t.Context(), s, s, s.config)
	must(t, err)
	for why, setting := range map[string]string{
		"takes no gap locks":             "ISOLATION LEVEL READ COMMITTED",
		"gives up on a row lock":         " innodb_lock_wait_timeout = 1,",
		"gives up on a table lock":       " lock_wait_timeout = 1,",
		"changes rows only by index":     "sql_safe_updates = 1",
		"archives values unchanged":      "sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO'",
		"sees the current counter":       "information_schema_stats_expiry = 0",
		"looks up a long list of values": "in_predicate_conversion_threshold = 0",
	} {
		if len(s.sentWith(setting)) == 0 {
			t.Errorf("a session %s only with %q, but its set-up is %q", why, setting, s.sent)
		}
	}

	m.Close()
	if !s.closed {
		t.Error("Close left the connection open")
	}
}

func TestOpenRefusesAReadOnlyServer(t *testing.T) {
	s := newServer(t)
	s.readOnly = true
	_, err := open(t.Context(), s, s, s.config)
	wantFault(t, err, fault.CodeServerSetting, "read-only")
}

func TestOpenOmitsAnUnusableTenantButNotANamedTable(t *testing.T) {
	s := newServer(t)
	s.tables["tenant"] = newDefinition()
	s.config.Tenants = inShop("gone", "tenant")
	m, err := open(t.Context(), s, s, s.config)
	must(t, err)
	var names []string
	for _, table := range m.Tables() {
		names = append(names, table.Table().Name)
	}
	if want := []string{"outbox", "tenant"}; !slices.Equal(names, want) {
		t.Errorf("the tables are %q, want %q", names, want)
	}

	s.config.Tables = inShop("outbox", "gone")
	_, err = open(t.Context(), s, s, s.config)
	wantFault(t, err, fault.CodeTableMissing)
}

// That includes an error about a tenant, which would otherwise go unpurged for as long as the session lasts.
func TestOpenReturnsTemporaryErrors(t *testing.T) {
	for _, step := range []string{
		"READ COMMITTED", "sql_safe_updates", "@@version", "IsReadOnly", "Columns outbox", "Columns tenant",
		"information_schema.COLUMNS", "Indexes outbox", "SUBPARTITION_EXPRESSION",
	} {
		t.Run(step, func(t *testing.T) {
			s := newServer(t)
			s.tables["tenant"] = newDefinition()
			s.config.Tenants = inShop("tenant")
			s.on(step, broken)
			_, err := open(t.Context(), s, s, s.config)
			wantError(t, err, errBroken)
			if s.closed {
				t.Error("the connection was closed, although the caller still owns it")
			}
		})
	}
}

func TestOpenReadsDefinitionsOnTheCatalogConnection(t *testing.T) {
	s, catalog := newServer(t), newServer(t)
	s.tables = nil // the maintenance user sees none
	_, err := open(t.Context(), s, catalog, s.config)
	must(t, err)
	catalog.wantSent()
}

func TestAConnectionThatCannotReleaseItsLocksIsClosed(t *testing.T) {
	t.Run("the rollback fails", func(t *testing.T) {
		s := newServer(t)
		d := s.deleter("")
		s.on("FOR UPDATE", broken)
		s.on("ROLLBACK", broken)
		_, err := d.Delete(t.Context(), []database.Candidate{{Key: "1"}})
		wantError(t, err, errBroken)
		if !s.closed {
			t.Error("the connection is open")
		}
	})
	t.Run("the context ends", func(t *testing.T) {
		s := newServer(t)
		d := s.deleter("")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		s.on("FOR UPDATE", reply{before: cancel})
		_, err := d.Delete(ctx, []database.Candidate{{Key: "1"}})
		wantError(t, err, context.Canceled)
		if !s.closed {
			t.Error("the connection is open")
		}
	})
}
