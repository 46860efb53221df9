package e2e

import (
	"context"
	"database/sql/driver"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/faultproxy"
	"github.com/outboxd/outboxd/test/harness"
)

// gtidVariants returns the servers that replicate by GTID. Their tables use UUIDs, so that a new primary cannot reuse
// an event ID.
func replicated() []variant {
	return []variant{{"mysql", inFile, harness.Debezium}, {"mariadb", inTopic, harness.Debezium}}
}

// withReplica starts a replica. The connector's host list becomes a proxy to the primary, followed by the replica.
func (s *fixture) withReplica() (primary, replica *harness.MySQL, proxy *faultproxy.Proxy) {
	s.t.Helper()
	primary = s.db.(*harness.MySQL)
	harness.RestartOnCleanup(s.t, primary.Service())
	replica = primary.Standby(s.t)
	proxy = s.proxied()
	s.env["OUTBOXD_SOURCE_URL"] = strings.Replace(s.env["OUTBOXD_SOURCE_URL"], proxy.Addr(), proxy.Addr()+","+replica.Addr(), 1)
	return primary, replica, proxy
}

// The primary is killed under load and the replica is promoted. With GTIDs the connector moves to the next host in its
// list, and nothing that the new primary has is lost, duplicated or reordered. An XA transaction that was prepared on
// the old primary and committed on the new one is published too.
func TestFailoverByGTID(t *testing.T) {
	eachExclusive(t, replicated(), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		former, xid := s.db.SQL(), "'"+harness.Unique("undecided-")+"'"
		t.Cleanup(func() { _, _ = former.Exec("XA ROLLBACK " + xid) }) // releases the table lock on the old primary
		primary, replica, proxy := s.withReplica()
		p := s.startActive()
		s.prepare(xid)
		l := s.startLoad(1000)
		s.waitRecords(300)
		proxy.Stall(faultproxy.ToClient) // everything published reaches the replica, as with semi-synchronous replication
		primary.WaitForStandby(t, replica)
		harness.Ctl(t, "kill", at.service)
		_, _ = l.Stop() // fails, because its database is down
		proxy.Cut()     // discards buffered events that the replica may lack
		proxy.Heal()
		replica.Promote(t)
		s.db = replica
		l = s.startLoad(1000)
		s.waitRecords(300)
		replica.Exec(t, "XA COMMIT "+xid)
		s.waitRecords(300)
		s.stopLoad(l)
		s.finish(p, "failover", 0)
	})
}

// prepareXA leaves a prepared XA transaction that contains one event.
func (s *fixture) prepare(xid string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), harness.Patience)
	defer cancel()
	c, err := s.db.SQL().Conn(ctx)
	if err != nil {
		s.t.Fatal(err)
	}
	for _, statement := range []string{
		"XA START " + xid,
		"INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES (UUID(), '" + s.types[0] + "', 'xa', 'made', '{\"seq\": 1}')",
		"XA END " + xid,
		"XA PREPARE " + xid,
	} {
		if _, err := c.ExecContext(ctx, statement); err != nil {
			s.t.Fatalf("%s: %v", statement, err)
		}
	}
	_ = c.Raw(func(any) error { return driver.ErrBadConn }) // discards the session, which accepts no other statement now
}

var setCommand = regexp.MustCompile("checkpoint set --to '?([^`']+)'?`")

// The connector does not follow a replica that lacks published transactions. The printed recovery command works.
func TestFailoverThatLosesTransactions(t *testing.T) {
	eachExclusive(t, replicated(), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		primary, replica, proxy := s.withReplica()
		p := s.startActive()
		s.commit(100)
		s.waitDelivered()
		primary.WaitForStandby(t, replica)
		replica.StopReplication(t)
		s.commit(20)
		s.waitDelivered()
		harness.Ctl(t, "kill", at.service)
		replica.Promote(t)
		proxy.Cut()
		code := "diverged"
		if at.service != "mysql" {
			code = "foreign"
		}
		requireExit(t, p, 3, code, "checkpoint set --to", "took over")
		lines := p.Lines()
		fix, _ := lines[len(lines)-1].Fields["fix"].(string)
		way := setCommand.FindStringSubmatch(fix)
		if way == nil {
			t.Fatalf("no recovery command in %s", fix)
		}
		s.db = replica
		s.commit(50)
		s.run(0, "checkpoint", "set", "--yes", "--to", way[1])
		p = s.startActive()
		s.commit(50)
		s.tail.WaitEvents(t, 220)
		p.Stop(t)
		r := s.compare("failover that loses transactions", s.committedEvents())
		if r.Missing.Count != 0 || r.Phantom.Count != 20 {
			t.Errorf("want no missing events, and 20 phantoms from the transactions that the new primary lacks\n%s", r)
		}
	})
}

// A binlog file and offset are valid on one server only, so a failover stops the connector.
func TestFailoverByFile(t *testing.T) {
	eachExclusive(t, replicated(), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		s.exec("FLUSH BINARY LOGS") // moves to a file name that the replica does not have
		primary, replica, _ := s.withReplica()
		p := s.startActive("OUTBOXD_MYSQL_POSITION=file")
		s.commit(100)
		s.waitDelivered()
		primary.WaitForStandby(t, replica)
		harness.Ctl(t, "kill", at.service)
		replica.Promote(t)
		code := "foreign"
		if at.service != "mysql" {
			code = "position_lost"
		}
		requireExit(t, p, 3, code, "checkpoint delete")
	})
}

// switchOver starts the connector, promotes a replica, and points the connector's only address at it. The old primary
// stays up, and so do the connector's connections to it.
func (s *fixture) switched(settings ...string) *harness.Process {
	s.t.Helper()
	primary := s.db.(*harness.MySQL)
	primary.Exec(s.t, "FLUSH BINARY LOGS") // moves to a file name that the replica does not have
	replica, proxy := primary.Standby(s.t), s.proxied()
	p := s.startActive(settings...)
	l := s.startLoad(1000)
	s.waitRecords(300)
	s.stopLoad(l)
	s.waitDelivered()
	s.t.Cleanup(func() { _, _ = primary.SQL().Exec("SET GLOBAL read_only = OFF") })
	primary.Exec(s.t, "SET GLOBAL read_only = ON")
	primary.WaitForStandby(s.t, replica)
	replica.Promote(s.t)
	proxy.Target(replica.Addr())
	s.db = replica
	return p
}

// After a planned switchover, a connector that uses GTIDs moves to the new primary by itself.
func TestAddressSwitchedByGTID(t *testing.T) {
	eachExclusive(t, replicated(), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		p := s.switched()
		l := s.startLoad(1000)
		s.waitRecords(300)
		s.stopLoad(l)
		s.finish(p, "planned switchover", 0)
	})
}

func TestAddressSwitchedByFile(t *testing.T) {
	eachExclusive(t, replicated(), func(t *testing.T, at variant) {
		code := "foreign"
		if at.service != "mysql" {
			code = "position_lost"
		}
		requireExit(t, newFixture(t, at).withTopics().switched("OUTBOXD_MYSQL_POSITION=file"), 3, code, "checkpoint delete")
	})
}
