package e2e

import (
	"strings"
	"testing"
)

// The log is lost twice: the first recovery is automatic, and the second is the command.
func TestTenantsRecoverWhileANewOneWaits(t *testing.T) {
	eachExclusive(t, tenantVariants, func(t *testing.T, v variant) {
		f := newTenantFixture(newRecoveringFixture(t, v).withShortTimers()).withPublication()
		denied, odd := f.outbox("denied"), f.outbox("odd")
		f.create("other", 0)
		p := f.startActive()
		f.createSchema("denied")
		f.move("denied", 3)
		f.waitProblem(p, denied, "cannot be published yet")
		f.write(f.outbox("other"), 1)
		f.waitLast()
		p.Stop(t)

		f.write(denied, 2)
		f.createReadableSchema("odd")
		f.write(odd, 2, f.createSQL(odd))
		f.exec("ALTER TABLE " + odd + " RENAME COLUMN payload TO misnamed")
		f.write(f.outbox("other"), 2)
		f.losePosition()
		p = f.start()
		p.WaitLog(t, recoveredLine, 0)
		f.waitLast()
		f.waitProblem(p, denied, "cannot be published yet")
		p.Stop(t)

		f.write(f.outbox("other"), 2)
		f.losePosition()
		if log := f.runProcess(0, "recover", "--yes").Log(); !strings.Contains(log, "leaves it waiting") {
			t.Errorf("recover does not mention the waiting tenants:\n%s", log)
		}
		f.waitLast()

		f.exec("ALTER TABLE " + odd + " RENAME COLUMN misnamed TO payload")
		p = f.start()
		f.exec(f.waitProblem(p, denied, "cannot be published yet"))
		f.finish(p)
		f.run(0, "verify")
	})
}

func TestTenantsRecoverWhileANewOneIsOutsideThePublication(t *testing.T) {
	eachExclusive(t, postgresOnly, func(t *testing.T, v variant) {
		f := newTenantFixture(newRecoveringFixture(t, v).withShortTimers())
		f.create("other", 0)
		f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "listed"
		f.exec("CREATE PUBLICATION listed FOR TABLE " + f.outbox("other") + " WITH (publish = 'insert', publish_via_partition_root = true)")
		p := f.startActive()
		f.write(f.outbox("other"), 1)
		f.finish(p)

		f.create("new", 2)
		f.write(f.outbox("other"), 2)
		f.losePosition()
		p = f.start()
		p.WaitLog(t, recoveredLine, 0)
		f.waitLast()
		f.waitProblem(p, f.outbox("new"), "cannot be published yet")
		f.exec("ALTER PUBLICATION listed ADD TABLE " + f.outbox("new"))
		f.finish(p)
	})
}
