package validate

import (
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

func TestLoadRefuses(t *testing.T) {
	for stored, code := range map[source.Position]string{
		source.RecoveryKind + "1?": fault.CodeUnfinished,
		"mysql1?gtid=":             fault.CodeForeign,
		"pg9?lsn=0/1":              fault.CodeCheckpointUnreadable,
		"pg1?timeline=x":           fault.CodeCheckpointUnreadable,
		"???":                      fault.CodeCheckpointUnreadable,
	} {
		t.Run(string(stored), func(t *testing.T) {
			_, err := Load(t.Context(), nil, stored, nil)
			expect.Fault(t, err, code)
		})
	}
}

func TestLoadFollowsRenames(t *testing.T) {
	rename := func(s *scene) { s.tables[0].name, s.configured[0] = events, events }
	tests := []struct {
		name   string
		change func(*scene)
		want   []pgsql.Table // the tables that the position covers
	}{
		{"nothing is renamed", func(*scene) {}, []pgsql.Table{outbox}},
		{"the OID reveals a rename", func(s *scene) { rename(s); s.tables[0].entries = "999" }, []pgsql.Table{events}},
		{"the publication's entry reveals a rename", func(s *scene) { rename(s); s.pos.OIDs = "" }, []pgsql.Table{events}},
		{"another table is no rename",
			func(s *scene) { rename(s); s.tables[0].oid, s.tables[0].entries = 998, "999" }, []pgsql.Table{outbox}},
		{"a table that is still configured keeps its name",
			func(s *scene) { s.tables[0].name, s.configured = events, []pgsql.Table{outbox, events} }, []pgsql.Table{outbox}},
		{"a tenant is left to the caller",
			func(s *scene) { s.addTenants(); s.tables[1].name, s.configured[1] = events, events },
			[]pgsql.Table{outbox, tenantA, tenantB}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := newScene(t)
			test.change(s)
			pos, err := Load(t.Context(), s.db(), s.pos.Encode(), s.configured)
			require.NoError(t, "load", err)
			expect.Equal(t, "the covered tables", pgsql.Join(pos.Tables(nil), " "), pgsql.Join(test.want, " "))
		})
	}
}

// Without the answer, a renamed table would count as a new one.
func TestLoadFailsIfARenameCannotBeChecked(t *testing.T) {
	for n := 1; n <= 2; n++ {
		s := newScene(t)
		s.tables[0].name, s.configured[0] = events, events
		s.FailNth(n)
		_, err := Load(t.Context(), s.db(), s.pos.Encode(), s.configured)
		expect.ErrorText(t, err, wiretest.InjectedFailure)
	}
}
