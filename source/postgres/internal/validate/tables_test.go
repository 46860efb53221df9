package validate

import (
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
	"github.com/outboxd/outboxd/source/tenant"
)

var (
	unlogged  = catalog.DDLTrace{ID: "u100", Table: outboxOID, Gap: "it is unlogged", Repair: "SET LOGGED"}
	rewritten = catalog.DDLTrace{ID: "t7", Table: outboxOID, Gap: "it was rewritten"}
	migrated  = catalog.DDLTrace{ID: "t7", Table: outboxOID, Gap: "it was rewritten", ColumnsTraceID: "c2"}

	unloggedTenant = catalog.DDLTrace{ID: "u200", Table: tenantAOID, Gap: "it is unlogged", Repair: "SET LOGGED"}
)

// touchPublication keeps the position invalid after a repair has removed the evidence.
const touchPublication = `ALTER PUBLICATION "pub" SET (publish = 'insert')`

func (s *scene) trace(traces ...catalog.DDLTrace) { s.traces = traces }

func lost(found string) outcome { return outcome{code: fault.CodePublicationLost, found: found} }

func TestTables(t *testing.T) {
	tests := []struct {
		name   string
		change func(*scene)
		want   outcome
	}{
		{"accepts an unchanged catalog", func(*scene) {}, outcome{}},
		{"accepts a renamed table", func(s *scene) { s.tables[0].name = events }, outcome{}},

		{"refuses an unlogged table", func(s *scene) { s.trace(unlogged) },
			outcome{code: fault.CodePublicationLost, found: "it is unlogged. Rows committed after LSN 0/450", fix: touchPublication + "; SET LOGGED; Then run"}},
		{"refuses a table that was unlogged at the last validation too", func(s *scene) { s.trace(unlogged); s.pos.DDL = "u100" },
			lost("it is unlogged")},
		{"refuses an unlogged table at the first validation", func(s *scene) { s.trace(unlogged); s.pos.Validated = 0 },
			lost("after LSN 0/500")},
		{"refuses a rewrite since the last validation", func(s *scene) { s.trace(rewritten); s.pos.DDL = "t6" },
			outcome{code: fault.CodePublicationLost, found: "it was rewritten", notInFix: "then"}},
		{"accepts a rewrite that is accounted for", func(s *scene) { s.trace(rewritten); s.pos.DDL = "c1.t7" }, outcome{}},
		{"accepts a rewrite before the first validation", func(s *scene) { s.trace(rewritten); s.pos.Validated = 0 }, outcome{}},
		{"refuses a gap of unknown origin", func(s *scene) { s.trace(catalog.DDLTrace{ID: "t7", Gap: "it was rewritten"}) }, lost("it was rewritten")},
		{"accepts harmless DDL", func(s *scene) { s.trace(catalog.DDLTrace{ID: "t7", Table: outboxOID}) }, outcome{}},
		{"leaves a rewrite with changed columns undecided", func(s *scene) { s.trace(migrated); s.pos.DDL = "c1" }, outcome{}},
		{"refuses a rewrite with unchanged columns", func(s *scene) { s.trace(migrated); s.pos.DDL = "c2" }, lost("it was rewritten")},
		{"refuses a new attachment on PostgreSQL 14",
			func(s *scene) {
				s.Version = "14.9"
				s.Answer("concat('a', i.inhrelid", row{"a1x2", "public.part", "pub", true, outboxOID})
			},
			outcome{code: fault.CodePublicationLost, found: "was attached", fix: "publish_via_partition_root = true); Then"}},
		{"refuses a hypertable",
			func(s *scene) {
				s.Answer("c.relname = 'hypertable'", row{true})
				s.Answer("FROM _timescaledb_catalog.hypertable", row{"public", "outbox"})
				s.Answer("string_agg(quote_ident(attname)", row{"id"})
			},
			outcome{code: fault.CodeTableUnusable, found: "hypertable"}},

		{"refuses a publication without inserts", func(s *scene) { s.publication.inserts = false },
			outcome{code: fault.CodePublicationLost, found: "does not include inserts", fix: touchPublication}},
		{"refuses a table outside the publication", func(s *scene) { s.addTable(400, events); s.tables[1].entries = "" },
			outcome{code: fault.CodePublicationLost, found: `does not include table "public"."events"`, fix: "ADD TABLE ONLY"}},
		{"refuses a table that was removed and added again", func(s *scene) { s.tables[0].entries = "999" }, lost("added again")},
		{"accepts a table that has kept one of its entries", func(s *scene) { s.tables[0].entries = "999+101" }, outcome{}},
		{"accepts a table that the position does not cover", func(s *scene) { s.pos.Fingerprint = "700" }, outcome{}},
		{"refuses changed options", func(s *scene) { s.publication.version = "701" }, lost("its options or its owner")},
		{"accepts a position from before fingerprints", func(s *scene) { s.pos.Fingerprint = "" }, outcome{}},
		{"refuses a repaired interruption", func(s *scene) { s.pos = s.pos.WithInterrupted(s.configured) },
			lost("for a while, so its events may be missing")},

		{"loses nothing by a renamed publication", func(s *scene) { s.publication.name = "new" },
			outcome{code: fault.CodeConfig, found: "Nothing is lost", fix: "OUTBOXD_POSTGRES_PUBLICATION=new."}},
		{"loses nothing by a renamed publication without a fingerprint", func(s *scene) { s.publication.name, s.pos.Fingerprint = "new", "" },
			outcome{code: fault.CodeConfig, found: "Nothing is lost"}},
		{"refuses a renamed and altered publication", func(s *scene) { s.publication.name, s.publication.version = "new", "701" },
			lost(`was altered and is called "new"`)},
		{"refuses a recreated publication", func(s *scene) { s.publication.oid = 51 }, lost("dropped and recreated")},
		{"refuses a dropped publication", func(s *scene) { s.publication.oid = 0 }, lost("is gone")},
		{"refuses a dropped publication without a fingerprint", func(s *scene) { s.publication.oid, s.pos.Fingerprint = 0, "" }, lost("is gone")},
		{"refuses a publication that never existed", func(s *scene) { s.publication.oid, s.pos.Publication = 0, 0 }, lost("does not exist")},

		{"reports a dropped table", func(s *scene) { s.addTable(400, events); s.tables = s.tables[:1] },
			outcome{code: fault.CodeTableMissing}},
		{"reports a gap before a dropped table", func(s *scene) { s.addTable(400, events); s.tables = s.tables[:1]; s.trace(unlogged) },
			lost("it is unlogged")},
		{"reports a dropped table before an interrupted tenant", func(s *scene) { s.addTenants(); s.tables = s.tables[1:]; s.trace(unloggedTenant) },
			outcome{code: fault.CodeTableMissing}},
		{"accepts a dropped tenant", func(s *scene) { s.addTenants(); s.tables = s.tables[:2] }, outcome{}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := newScene(t)
			test.change(s)
			_, _, err := Tables(t.Context(), s.db(), s.pos, s.configured)
			test.want.check(t, err)
			expect.Equal(t, "the interruption", tenant.InterruptionIn(err), nil)
		})
	}
}

func TestTablesRecordsTheValidation(t *testing.T) {
	s := newScene(t)
	s.trace(catalog.DDLTrace{ID: "c1", Table: outboxOID}, catalog.DDLTrace{ID: "t7", Table: outboxOID})
	got, publication, err := Tables(t.Context(), s.db(), s.pos, s.configured)
	require.NoError(t, "validate", err)
	expect.Equal(t, "the validation", got, position.Validation{OIDs: "public.outbox:100", DDL: "c1.t7", Validated: s.walEnd})
	expect.Equal(t, "the publication", publication.OID, s.publication.oid)
}

func TestGapInATenant(t *testing.T) {
	tests := []struct {
		name        string
		change      func(*scene)
		interrupted []pgsql.Table // nil if all publishing stops
	}{
		{"interrupts an unlogged tenant", func(s *scene) { s.trace(unloggedTenant) }, []pgsql.Table{tenantA}},
		{"interrupts an unpublished tenant", func(s *scene) { s.tables[2].entries = "" }, []pgsql.Table{tenantB}},
		{"interrupts each tenant once",
			func(s *scene) { s.trace(unloggedTenant); s.tables[1].entries, s.tables[2].entries = "", "" }, []pgsql.Table{tenantA, tenantB}},
		{"stops all for a tenant that is published again", func(s *scene) { s.tables[1].entries = "999" }, nil},
		{"stops all for a tenant with only an unlogged partition",
			func(s *scene) {
				s.trace(catalog.DDLTrace{ID: "u201", Table: tenantAOID, Gap: "a partition is unlogged", Repair: "SET LOGGED"})
			}, nil},
		{"stops all if a named table has a gap too", func(s *scene) { s.trace(unloggedTenant, unlogged) }, nil},
		{"stops all if the publication was altered too", func(s *scene) { s.trace(unloggedTenant); s.publication.version = "701" }, nil},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := newScene(t)
			s.addTenants()
			test.change(s)
			_, _, err := Tables(t.Context(), s.db(), s.pos, s.configured)
			require.Fault(t, err, fault.CodePublicationLost)

			var got []pgsql.Table
			if interruption := tenant.InterruptionIn(err); interruption != nil {
				for _, name := range interruption.Tables {
					got = append(got, name)
				}
				expect.Prefix(t, "the fix", fault.As(err).Fix.String(), "Do not delete its rows. Stop every instance.")
			}
			expect.Equal(t, "the interrupted tenants", pgsql.Join(got, " "), pgsql.Join(test.interrupted, " "))
		})
	}
}

func TestTablesIsUndecidedDuringDDL(t *testing.T) {
	s := newScene(t)
	s.on(findTablesQuery, func() []row {
		s.tables[0].version++
		return s.findTables()
	})
	_, _, err := Tables(t.Context(), s.db(), s.pos, s.configured)
	expect.ErrorIs(t, err, errConcurrentDDL)
}

// One transaction unpublishes a table and makes it unlogged, between the query for traces and that for the publication.
func TestFixCoversDDLThatWasSeenInPart(t *testing.T) {
	s := newScene(t)
	s.on(tracesQuery, func() []row {
		before := wiretest.Rows(s.traces...)
		s.trace(unlogged)
		s.tables[0].entries = ""
		return before
	})
	_, _, err := Tables(t.Context(), s.db(), s.pos, s.configured)
	outcome{code: fault.CodePublicationLost, fix: "SET LOGGED"}.check(t, err)
}

func TestLogged(t *testing.T) {
	pub := &catalog.Publication{Name: "pub", OID: 50}
	tests := []struct {
		name        string
		publication *catalog.Publication
		trace       catalog.DDLTrace
		want        outcome
	}{
		{"accepts a past gap", pub, rewritten, outcome{}},
		{"refuses an unlogged table", pub, unlogged, outcome{code: fault.CodeTableUnusable, fix: touchPublication + "; SET LOGGED; Then"}},
		{"refuses an unlogged table without a publication", nil, unlogged,
			outcome{code: fault.CodeTableUnusable, fix: "SET LOGGED", notInFix: "PUBLICATION"}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := newScene(t)
			s.trace(test.trace)
			test.want.check(t, Logged(t.Context(), s.db(), test.publication, s.configured))
		})
	}
}

func TestLoggedFailsIfAQueryFails(t *testing.T) {
	for _, query := range []string{findTablesQuery, tracesQuery} {
		s := newScene(t)
		s.Fail(query, "XX000", wiretest.InjectedFailure)
		expect.ErrorText(t, Logged(t.Context(), s.db(), nil, s.configured), wiretest.InjectedFailure)
	}
}
