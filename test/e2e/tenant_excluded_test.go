package e2e

import (
	"net/http"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
)

// PostgreSQL 19 records FOR ALL TABLES EXCEPT as a row in pg_publication_rel. Earlier versions lack the syntax, so the
// test writes that row itself.
//
//test:tier databases
func TestTenantInExceptClauseIsReported(t *testing.T) {
	eachParallel(t, postgresOnly, func(t *testing.T, v variant) {
		f := newTenantFixture(newFixture(t, v)).withPublication()
		f.create("other", 0)
		f.startActive().Stop(t)
		f.create("excluded", 0)
		excluded := f.outbox("excluded")
		f.exec(`INSERT INTO pg_publication_rel (oid, prpubid, prrelid)
			SELECT pg_nextoid('pg_publication_rel', 'oid', 'pg_publication_rel_oid_index'), oid, $1::text::regclass
			FROM pg_publication`, excluded)

		p := f.start()
		if fix := f.waitProblem(p, excluded, "cannot be published yet"); !strings.Contains(fix, "SET ALL TABLES") {
			t.Errorf("the fix does not change the EXCEPT clause: %s", fix)
		}
		if r := f.problem("table.tenants"); r.status != preflight.Fail || !strings.Contains(r.found, "EXCEPT") {
			t.Errorf("check does not report the clause: %+v", r)
		}
		f.write(f.outbox("other"), 1)
		f.waitLast()

		standby := f.start() // a waiting tenant blocks no rollout
		standby.WaitCode(t, rolloutProbe, http.StatusOK)
		standby.Stop(t)

		f.exec("DELETE FROM pg_publication_rel") // what the fix does
		p.WaitReady(t)
		f.write(excluded, 2)
		f.finish(p)
	})
}
