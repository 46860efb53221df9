package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/faultproxy"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

// SIGKILL arrives after a number of records or just after a save. Only events delivered since the last save are
// duplicated.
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

// When an administrator terminates the replication connection, the connector reconnects without duplicates.
func TestReaderEnded(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		l := s.startLoad(500)
		for range harness.Repetitions(4, 20) {
			s.waitRecords(50)
			harness.Eventually(t, "a replication connection is killed", func() bool { return s.db.KillLogReaders(t) > 0 })
		}
		s.stopLoad(l)
		s.finish(p, "replication connection terminated", 0)
	})
}

// The same process continues through repeated database crashes.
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

// A clean Postgres shutdown waits for replication connections, so the connector must disconnect.
func TestDatabaseRestarted(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, at variant) {
		harness.RestartOnCleanup(t, at.service)
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		l := s.startLoad(1000)
		s.waitRecords(200)
		harness.Ctl(t, "stop", at.service)
		harness.Eventually(t, "/readyz reports the database outage", func() bool {
			code, _ := p.Get("/readyz")
			return code == 503
		})
		harness.Ctl(t, "start", at.service)
		s.waitRecords(200)
		s.stopLoad(l)
		s.finish(p, "database restarted", 0)
	})
}

// A restarted broker still deduplicates retried batches.
func TestBrokerKilled(t *testing.T) {
	brokerFault(t, "kill", variant{"mysql", inTopic, harness.Debezium})
}

func TestBrokerRestarted(t *testing.T) { brokerFault(t, "stop", on("postgres")) }

// testBrokerOutage takes an at-least-once and an exactly-once connector through the same broker outages.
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

// withProxy puts a fault proxy between the connector and its database.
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

// Nothing is lost or duplicated when the database connection breaks, even in the middle of a message.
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

// When the database stops responding without closing its connections, the connector becomes not ready. It continues
// when the database responds again.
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
		s.finish(p, "database unresponsive", 0)
	})
}
