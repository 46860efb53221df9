package e2e

import (
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

const recoveredLine = "recovered from a lost position"

func newRecoveringFixture(t *testing.T, v variant) *fixture {
	t.Helper()
	f := newFixture(t, v)
	f.env["OUTBOXD_ON_LOST_POSITION"] = "recover"
	return f
}

// Writers are running. The gap includes a row with a lower id than delivered ones, and the first start left rows out.
func TestAutoRecoveryFillsTheGap(t *testing.T) {
	eachExclusive(t, allServers(0)[:4], func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newRecoveringFixture(t, v)
		if v.service == "mariadb" || v.isPostgres() {
			f.exactlyOnce()
		}
		f.withTopics()
		f.commit(30)
		leftOut := f.committedEvents()
		p := f.startActive("OUTBOXD_START=now")
		f.commit(50)
		late := f.insertUncommitted()
		f.commit(50)
		f.tail.WaitEvents(t, 100)
		p.Stop(t)
		if err := late.Commit(); err != nil {
			t.Fatal(err)
		}
		f.commit(200)
		f.losePosition()

		writers := f.startLoad(200)
		p = f.start()
		p.WaitLog(t, `"action":"recover"`, 0)
		f.waitState(p, "active")
		f.waitRecords(50)
		f.stopLoad(writers)
		f.verify(0, "--wait")
		p.Stop(t)
		f.requireDelivered("recovered", without(f.committedEvents(), leftOut), 0)
	})
}
