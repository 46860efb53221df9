package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestRecoveryStopsIfTheOutageOutlastsTheCleanUpJob(t *testing.T) {
	eachParallel(t, defaultServers, func(t *testing.T, v variant) {
		s := newShop(t, v.service, serialTable, false)
		p := s.startActive()
		s.age = 10 * day
		s.work()
		s.waitDelivered()
		p.Stop(t)
		s.age = 5 * day
		s.work()
		s.age = 0
		s.work()
		s.exec("DELETE FROM outbox WHERE type <> 'aged 0'")
		s.losePosition()
		s.requireRecoveryStops("has read is gone")
	})
}

func TestTableThatPurgeHasEmptiedRecovers(t *testing.T) {
	eachParallel(t, defaultServers, func(t *testing.T, v variant) {
		s := newShop(t, v.service, serialTable, false)
		p := s.startActive()
		s.work()
		s.waitDelivered()
		p.Stop(t)
		s.run(0, "purge", "--older-than", "0s", "--yes")
		if text, works := s.forecast(); !works {
			t.Errorf("check expects no recovery:\n%s", text)
		}
		s.losePosition()
		s.recoverAndStop()
	})
}

// The copy has other events under the ids that were delivered. The connector reads the swap and the next insert together.
func TestPurgeKeepsOtherEventsUnderDeliveredIDs(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mysql")).withTopics().allowPurge()
	p := f.startActive()
	f.commitOld("delivered", 3)
	f.waitDelivered()
	p.Stop(t)
	f.exec("CREATE TABLE other LIKE outbox")
	f.exec(f.purgeInsert("other", "unpublished", 3, purgeOld, 0))
	f.exec("RENAME TABLE outbox TO retired, other TO outbox")
	f.commitOld("later", 1)
	p = f.start()
	f.tail.WaitEvents(t, 4)
	f.waitPurgeable()
	p.Stop(t)
	f.purge()
	if kept := f.rowsByAggregate("outbox")["unpublished"]; kept != 3 {
		t.Errorf("%d of the 3 unpublished rows are kept", kept)
	}
}

// A row with a random id and a creation time among the delivered ones shows only in the number of rows.
func TestPurgeKeepsAnUnloggedRowThatVerifyCallsMissing(t *testing.T) {
	t.Parallel()
	s := newShop(t, "mysql-nogtid", uuidNowTable, false)
	p := s.startActive()
	s.work()
	unlogged := s.begin(0)
	unlogged.do("COMMIT", "SET sql_log_bin = 0")
	unlogged.insert(0).do("SET sql_log_bin = 1")
	s.must(unlogged.commit())
	id := s.queryString("SELECT id FROM outbox ORDER BY created_at DESC LIMIT 1")
	s.must(s.begin(0).insert(1).commit())
	s.tail.WaitEvents(t, 43)
	p.Stop(t)
	s.verify(1).requireCounts(t, "an unlogged row", map[string]int{"missing": 1})
	s.run(0, "purge", "--older-than", "0s", "--yes")
	if s.queryString("SELECT count(*) FROM outbox WHERE id = '"+id+"'") != "1" {
		t.Fatal("purge has deleted the row")
	}
	s.run(2, "teardown", "--yes")
	s.run(0, "recover", "--yes", "--allow-reorder")
	s.waitDelivered()
}

func TestVerifySaysThatNothingRuns(t *testing.T) {
	eachParallel(t, defaultServers, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(1)
		f.commitEvent("pending", 1)
		p := harness.Start(t, f.commandWithArgs("verify", "--wait=1h"))
		p.WaitLog(t, "no instance", 0)
		f.startActive()
		if code := p.Wait(t); code != 0 {
			t.Errorf("exit code %d after the start, want 0", code)
		}
	})
}

func eachRecoveringTenantFixture(t *testing.T, test func(t *testing.T, f *tenantFixture)) {
	eachExclusive(t, defaultServers, func(t *testing.T, v variant) {
		test(t, newTenantFixture(newRecoveringFixture(t, v)).withPublication())
	})
}

// insertAged commits an event that was created some days ago.
func (f *tenantFixture) insertAged(tenant string, id, days int) {
	f.t.Helper()
	f.exec(fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload, created_at)
		VALUES (%d, '%s', '%s', 'created', '{"seq": %[2]d}', now() - INTERVAL '%[5]d' DAY)`, f.outbox(tenant), id, f.types[0], tenant, days))
}

// The job has deleted a dormant tenant's last row. Another tenant has never had one, and a third is half migrated.
func TestIdleTenantsDoNotStopARecovery(t *testing.T) {
	eachRecoveringTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		for _, tenant := range []string{"active", "dormant", "empty"} {
			f.create(tenant, 0)
		}
		p := f.startActive()
		f.insertAged("dormant", 1, 40)
		f.insertAged("active", 2, 20)
		f.insertAged("active", 3, 0)
		f.tail.WaitEvents(t, 3)
		p.Stop(t)
		f.exec("DELETE FROM " + f.outbox("dormant"))
		if text, works := f.forecast(); !works {
			t.Errorf("check expects no recovery:\n%s", text)
		}
		f.insertAged("active", 4, 0)
		f.losePosition()
		f.recoverAndStop()
		f.tail.WaitEvents(t, 4)
	})
}

func TestHalfMigratedTenantDoesNotStopARecovery(t *testing.T) {
	eachRecoveringTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		f.create("active", 0)
		p := f.startActive()
		f.write(f.outbox("active"), 2)
		f.waitAll(p)
		p.Stop(t)
		f.createReadableSchema("half")
		f.exec("CREATE TABLE " + f.outbox("half") + " (id BIGINT PRIMARY KEY)")
		f.write(f.outbox("active"), 2)
		f.losePosition()
		p = f.start()
		p.WaitLog(t, recoveredLine, 0)
		f.waitLast()

		f.exec("ALTER TABLE " + f.outbox("half") + " ADD aggregate_type VARCHAR(255), ADD aggregate_id VARCHAR(255), ADD event_type VARCHAR(255), ADD payload JSON")
		f.exec(fmt.Sprintf(`INSERT INTO %s VALUES (99, '%s', 'half', 'created', '{"seq": 99}')`, f.outbox("half"), f.types[0]))
		f.tail.WaitEvents(t, 5)
	})
}

// Both tenants write the same event at the same time. The first one's row is purged, so its record could be the second's.
func TestPurgedTenantsRecordDoesNotVouchForAnother(t *testing.T) {
	eachRecoveringTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		f.create("a", 0)
		f.create("b", 0)
		insert := func(tenant string) {
			f.exec(fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload, created_at) VALUES (1, '%s', 'same', 'created', '{}', '%s')`,
				f.outbox(tenant), f.types[0], purgeOld))
		}
		p := f.startActive()
		insert("a")
		f.tail.WaitRecords(t, 1)
		p.Stop(t)
		f.run(0, "purge", "--older-than", "0s", "--yes")
		insert("b")
		f.losePosition()
		f.run(0, "recover", "--yes", "--accept-gap", "nothing was deleted")
		f.requireRecords(2)
	})
}

// With so many tables, the checkpoint has room for only two spans of each. Rollbacks leave holes in the ids.
//
//test:tier nightly
func TestManyPurgedTenantsRecover(t *testing.T) {
	eachRecoveringTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		const tenants = 180
		ages := []int{30, 20, 9, 8, 1, 0}
		for i := range tenants {
			f.create(fmt.Sprint(i), 0)
		}
		p := f.startActive()
		for n, days := range ages {
			for i := range tenants {
				f.insertAged(fmt.Sprint(i), 100*i+2*n+1, days)
			}
			f.tail.WaitEvents(t, (n+1)*tenants)
			if days == 8 {
				harness.DeleteRecords(t, f.topics...)
			}
		}
		p.Stop(t)
		if out := f.run(0, "purge", "--older-than", "10d", "--yes"); !strings.Contains(out, fmt.Sprint(2*tenants)) {
			t.Fatalf("purge has not deleted two rows of each tenant:\n%s", out)
		}
		f.insertAged("0", 99, 0)
		f.losePosition()
		f.recoverAndStop()
		f.requireRecords(2*tenants + 1)
	})
}

// The purge ran after the last delivered row was committed, but that row was too young for it.
func TestPurgeOfOldRowsDoesNotExplainOtherDeletions(t *testing.T) {
	eachParallel(t, defaultServers, func(t *testing.T, v variant) {
		s := newShop(t, v.service, serialTable, false)
		if v.store == inTopic {
			s.env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.NewCheckpointTopic(t)
		}
		s.deliverHistory()
		s.run(0, "purge", "--older-than", "7d", "--yes")
		s.overtake()
		s.exec("DELETE FROM outbox")
		s.overtake()
		s.losePosition()
		s.requireRecoveryStops("has read is gone")
	})
}
