package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/faultproxy"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

// SIGKILL after counted records and right after counted saves: only what was
// delivered since the last save comes again.
func TestKilled(t *testing.T) {
	eachParallel(t, append(allDatabases(0), variant{"postgres", inTopic, harness.Debezium}), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics().smallWindow()
		p := s.startActive()
		l := s.startLoad(1000)
		counts := []int{1, 250, 97, 600, 333}
		kills := harness.Repetitions(6, 40)
		for i := range kills {
			if i%2 == 0 {
				s.waitRecords(counts[i%len(counts)])
			} else {
				s.waitSaves(1 + i%3)
			}
			p.Kill()
			p = s.startActive()
		}
		s.stopLoad(l)
		s.finish(p, "killed", kills*maxDuplicates)
	})
}

// An administrator ends the connection that reads the log: it goes on by itself and repeats nothing.
func TestReaderEnded(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		l := s.startLoad(500)
		for range harness.Repetitions(4, 20) {
			s.waitRecords(50)
			harness.Eventually(t, "the log is read", func() bool { return s.db.KillLogReaders(t) > 0 })
		}
		s.stopLoad(l)
		s.finish(p, "reader ended", 0)
	})
}

// E21: the database is killed and comes back, again and again; the process stays.
func TestDatabaseKilled(t *testing.T) {
	eachExclusive(t, allServers(1)[:4], func(t *testing.T, at variant) {
		harness.RestartOnCleanup(t, at.service)
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		l := s.startLoad(500)
		for range harness.Repetitions(2, 5) {
			s.waitRecords(200)
			harness.Ctl(t, "kill", at.service)
			harness.Ctl(t, "start", at.service)
		}
		s.waitRecords(200)
		s.stopLoad(l)
		s.finish(p, "database killed", 0)
	})
}

// A clean restart of the database: Postgres waits for its readers, so the connector must let go.
func TestDatabaseRestarted(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, at variant) {
		harness.RestartOnCleanup(t, at.service)
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		l := s.startLoad(1000)
		s.waitRecords(200)
		harness.Ctl(t, "stop", at.service)
		harness.Eventually(t, "not ready without a database", func() bool {
			code, _ := p.Get("/readyz")
			return code == 503
		})
		harness.Ctl(t, "start", at.service)
		s.waitRecords(200)
		s.stopLoad(l)
		s.finish(p, "database restarted", 0)
	})
}

// The broker is killed and comes back: it knows what it was sent before.
func TestBrokerKilled(t *testing.T) {
	brokerFault(t, "kill", variant{"mysql", inTopic, harness.Debezium})
}

func TestBrokerRestarted(t *testing.T) { brokerFault(t, "stop", on("postgres")) }

// brokerFault takes an at-least-once and an exactly-once connector through the same faults.
func brokerFault(t *testing.T, action string, at variant) {
	t.Helper()
	t.Parallel()
	harness.Exclusive(t, "kafka")
	harness.RestartOnCleanup(t, "kafka")
	all := []*fixture{newFixture(t, at).withTopics(), newFixture(t, at).exactlyOnce().withTopics()}
	running, loads := make([]*harness.Process, len(all)), make([]*load.Load, len(all))
	for i, s := range all {
		running[i], loads[i] = s.startActive(), s.startLoad(100)
	}
	more := func() {
		for _, s := range all {
			s.waitRecords(50)
		}
	}
	more()
	for range harness.Repetitions(1, 4) {
		harness.Ctl(t, action, "kafka")
		harness.Ctl(t, "start", "kafka")
		more()
	}
	for i, s := range all {
		s.stopLoad(loads[i])
		s.finish(running[i], "broker "+action, 0)
	}
}

// proxied puts a proxy between the connector and its database.
func (s *fixture) proxied() *faultproxy.Proxy {
	s.t.Helper()
	addr := s.db.Addr()
	proxy, err := faultproxy.Listen(harness.FreeAddr(s.t), addr)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(proxy.Close)
	s.env["OUTBOXD_SOURCE_URL"] = strings.Replace(s.env["OUTBOXD_SOURCE_URL"], addr, proxy.Addr(), 1)
	return proxy
}

// The network to the database breaks, in mid-message too: nothing is lost or repeated.
func TestDatabaseConnectionCut(t *testing.T) {
	eachParallel(t, allDatabases(3), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		proxy := s.proxied()
		p := s.startActive()
		l := s.startLoad(400)
		for i := range harness.Repetitions(4, 30) {
			s.waitResumed()
			if i%2 == 0 {
				proxy.Cut()
			} else {
				proxy.CutAfter(faultproxy.ToClient, int64(1000+777*i))
			}
		}
		s.waitResumed()
		proxy.Heal() // no cut may be pending at the stop, which needs the lease to save
		s.waitResumed()
		s.stopLoad(l)
		s.finish(p, "connection cut", 0)
	})
}

// The database goes silent without closing a connection: the connector
// notices, is not ready, and goes on when it is back.
func TestDatabaseSilent(t *testing.T) {
	eachParallel(t, bothSources(2), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		proxy := s.proxied()
		p := s.startActive()
		l := s.startLoad(200)
		s.waitRecords(100)
		proxy.Stall(faultproxy.Both)
		p.WaitCode(t, "/readyz", 503)
		p.WaitCode(t, "/livez", 200)
		proxy.Heal()
		p.WaitActive(t)
		s.waitResumed()
		s.stopLoad(l)
		s.finish(p, "database silent", 0)
	})
}
