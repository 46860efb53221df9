package e2e

import (
	"context"
	"database/sql/driver"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// gtidVariants returns the servers that replicate by GTID. Their tables use UUIDs, so that a new primary cannot reuse
// an event ID.
func gtidVariants() []variant {
	return []variant{{"mysql", inFile, harness.Debezium}, {"mariadb", inTopic, harness.Debezium}}
}

// withReplica starts a replica. The connector's host list becomes a proxy to the primary, followed by the replica.
func (f *fixture) withReplica() (primary, replica *harness.MySQL, proxy *faultproxy.Proxy) {
	f.t.Helper()
	primary = f.db.(*harness.MySQL)
	harness.RestartOnCleanup(f.t, primary.Service())
	replica = primary.Standby(f.t)
	proxy = f.withProxy()
	f.env["OUTBOXD_SOURCE_URL"] = strings.Replace(f.env["OUTBOXD_SOURCE_URL"], proxy.Addr(), proxy.Addr()+","+replica.Addr(), 1)
	return primary, replica, proxy
}

// The primary is killed under load and the replica is promoted. With GTIDs the connector moves to the next host in its
// list, and nothing that the new primary has is lost, duplicated or reordered. An XA transaction that was prepared on
// the old primary and committed on the new one is published too.
//
//test:tier databases
func TestFailoverContinuesByGTID(t *testing.T) {
	eachExclusive(t, gtidVariants(), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		former, xid := f.db.SQL(), "'"+harness.Unique("undecided-")+"'"
		t.Cleanup(func() { _, _ = former.Exec("XA ROLLBACK " + xid) }) // releases the table lock on the old primary
		primary, replica, proxy := f.withReplica()
		p := f.startActive()
		f.prepareXA(xid)
		l := f.startLoad(1000)
		f.waitRecords(300)
		proxy.Stall(faultproxy.ToClient) // everything published reaches the replica, as with semi-synchronous replication
		primary.WaitForStandby(t, replica)
		harness.Ctl(t, "kill", v.service)
		_, _ = l.Stop() // fails, because its database is down
		proxy.Cut()     // discards buffered events that the replica may lack
		proxy.Heal()
		replica.Promote(t)
		f.db = replica
		l = f.startLoad(1000)
		f.waitRecords(300)
		replica.Exec(t, "XA COMMIT "+xid)
		f.waitRecords(300)
		f.stopLoad(l)
		f.finish(p, "failover", 0)
	})
}

// prepareXA leaves a prepared XA transaction that contains one event.
func (f *fixture) prepareXA(xid string) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), harness.Patience)
	defer cancel()
	c, err := f.db.SQL().Conn(ctx)
	if err != nil {
		f.t.Fatal(err)
	}
	for _, statement := range []string{
		"XA START " + xid,
		"INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES (UUID(), '" + f.types[0] + "', 'xa', 'made', '{\"seq\": 1}')",
		"XA END " + xid,
		"XA PREPARE " + xid,
	} {
		if _, err := c.ExecContext(ctx, statement); err != nil {
			f.t.Fatalf("%s: %v", statement, err)
		}
	}
	_ = c.Raw(func(any) error { return driver.ErrBadConn }) // discards the session, which accepts no other statement now
}

// The connector does not follow a replica that lacks published transactions. The printed recovery command works.
//
//test:tier databases
func TestFailoverStopsIfReplicaLacksTransactions(t *testing.T) {
	eachExclusive(t, gtidVariants(), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		primary, replica, proxy := f.withReplica()
		p := f.startActive()
		f.commit(100)
		f.waitDelivered()
		primary.WaitForStandby(t, replica)
		replica.StopReplication(t)
		f.commit(20)
		f.waitDelivered()
		harness.Ctl(t, "kill", v.service)
		replica.Promote(t)
		proxy.Cut()
		code, command := "diverged", "recover"
		if v.service != "mysql" {
			code, command = "foreign", "recover --new-server"
			f.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "JSON_VALUE(payload, '$.seq') + 0" // for rows that are recovered from the table
		}
		requireExit(t, p, 3, code, "`outboxd "+command+"`", "failover")
		f.db = replica
		f.commit(50)
		f.run(0, append(strings.Fields(command), "--yes", "--accept-gap", "lost in the failover")...)
		p = f.startActive()
		f.commit(50)
		f.tail.WaitEvents(t, 220)
		p.Stop(t)
		r := f.compare("failover that loses transactions", f.committedEvents())
		if r.Missing.Count != 0 || r.Phantom.Count != 20 {
			t.Errorf("want no missing events, and 20 phantoms from the transactions that the new primary lacks\n%s", r)
		}
	})
}

// A binlog file and offset are valid on one server only, so a failover stops the connector.
//
//test:tier nightly databases
func TestFailoverStopsWithFilePosition(t *testing.T) {
	eachExclusive(t, gtidVariants(), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.exec("FLUSH BINARY LOGS") // moves to a file name that the replica does not have
		primary, replica, _ := f.withReplica()
		p := f.startActive("OUTBOXD_MYSQL_POSITION=file")
		f.commit(100)
		f.waitDelivered()
		primary.WaitForStandby(t, replica)
		harness.Ctl(t, "kill", v.service)
		replica.Promote(t)
		code := "foreign"
		if v.service != "mysql" {
			code = "position_lost"
		}
		requireExit(t, p, 3, code, "outboxd recover")
	})
}

// switchOver starts the connector, promotes a replica, and points the connector's only address at it. The old primary
// stays up, and so do the connector's connections to it.
func (f *fixture) switchOver(settings ...string) *harness.Process {
	f.t.Helper()
	primary := f.db.(*harness.MySQL)
	primary.Exec(f.t, "FLUSH BINARY LOGS") // moves to a file name that the replica does not have
	replica, proxy := primary.Standby(f.t), f.withProxy()
	p := f.startActive(settings...)
	l := f.startLoad(1000)
	f.waitRecords(300)
	f.stopLoad(l)
	f.waitDelivered()
	f.t.Cleanup(func() { _, _ = primary.SQL().Exec("SET GLOBAL read_only = OFF") })
	primary.Exec(f.t, "SET GLOBAL read_only = ON")
	primary.WaitForStandby(f.t, replica)
	replica.Promote(f.t)
	proxy.Target(replica.Addr())
	f.db = replica
	return p
}

// After a planned switchover, a connector that uses GTIDs moves to the new primary by itself.
func TestSwitchoverContinuesByGTID(t *testing.T) {
	eachExclusive(t, gtidVariants(), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.switchOver()
		l := f.startLoad(1000)
		f.waitRecords(300)
		f.stopLoad(l)
		f.finish(p, "planned switchover", 0)
	})
}

func TestSwitchoverStopsWithFilePosition(t *testing.T) {
	eachExclusive(t, gtidVariants(), func(t *testing.T, v variant) {
		code := "foreign"
		if v.service != "mysql" {
			code = "position_lost"
		}
		requireExit(t, newFixture(t, v).withTopics().switchOver("OUTBOXD_MYSQL_POSITION=file"), 3, code, "outboxd recover")
	})
}
