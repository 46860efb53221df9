package e2e

import (
	"net/http"
	"testing"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// SIGKILL arrives after a number of records or just after a save. Only events delivered since the last save are
// duplicated.
//
//test:tier core=postgres,mysql race databases
func TestRecoversWhenKilled(t *testing.T) {
	eachParallel(t, append(allDatabases(0), variant{"postgres", inTopic, harness.Debezium}), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics().smallWindow()
		p := f.startActive()
		l := f.startLoad(1000)
		counts := []int{1, 250, 97, 600, 333}
		kills := harness.Repetitions(6, 40)
		for i := range kills {
			if i%2 == 0 {
				f.waitRecords(counts[i%len(counts)])
			} else {
				f.waitSaves(1 + i%3)
			}
			p.Kill()
			p = f.startActive()
		}
		f.stopLoad(l)
		f.finish(p, "killed", kills*maxDuplicates)
	})
}

// When an administrator terminates the replication connection, the connector reconnects without duplicates.
func TestReconnectsWhenReplicationIsTerminated(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		l := f.startLoad(500)
		for range harness.Repetitions(4, 20) {
			f.waitRecords(50)
			harness.Eventually(t, "a replication connection is killed", func() bool { return f.db.KillLogReaders(t) > 0 })
		}
		f.stopLoad(l)
		f.finish(p, "replication connection terminated", 0)
	})
}

// The same process continues through repeated database crashes.
//
//test:tier core=postgres,mysql race databases
func TestRecoversWhenDatabaseIsKilled(t *testing.T) {
	eachExclusive(t, allServers(1)[:4], func(t *testing.T, v variant) {
		harness.RestartOnCleanup(t, v.service)
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		l := f.startLoad(500)
		for range harness.Repetitions(2, 5) {
			f.waitRecords(200)
			p = f.crashDatabase(p)
		}
		f.waitRecords(200)
		f.stopLoad(l)
		f.finish(p, "database killed", 0)
	})
}

// crashDatabase kills and restarts the database under a running load, and waits until p has passed the crash. Now and
// then the kill tears an event of MariaDB's binlog. A host crash that lost rows looks the same, so p must then stop,
// and its advice is followed. It returns the running connector.
func (f *fixture) crashDatabase(p *harness.Process) *harness.Process {
	f.t.Helper()
	harness.Ctl(f.t, "kill", f.service)
	harness.Ctl(f.t, "start", f.service)
	committed := len(f.committedEvents())
	harness.Eventually(f.t, "an event from after the crash is published, or outboxd stops", func() bool {
		_, events := f.tail.Counts()
		return events > committed || !p.Running()
	})
	if p.Running() {
		return p
	}
	f.t.Log(p.Ending())
	requireExit(f.t, p, 3, "position_lost", harness.TornBinlog)
	f.run(0, "recover", "--yes")
	return f.startActive()
}

// A clean Postgres shutdown waits for replication connections, so the connector must disconnect.
func TestRecoversWhenDatabaseRestarts(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, v variant) {
		harness.RestartOnCleanup(t, v.service)
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		l := f.startLoad(1000)
		f.waitRecords(200)
		harness.Ctl(t, "stop", v.service)
		harness.Eventually(t, "/readyz reports the database outage", func() bool {
			code, _ := p.Get("/readyz")
			return code == 503
		})
		harness.Ctl(t, "start", v.service)
		f.waitRecords(200)
		f.stopLoad(l)
		f.finish(p, "database restarted", 0)
	})
}

// A restarted broker still deduplicates retried batches.
//
//test:tier core race
func TestRecoversWhenBrokerIsKilled(t *testing.T) {
	testBrokerOutage(t, "kill", variant{"mysql", inTopic, harness.Debezium})
}

func TestRecoversWhenBrokerRestarts(t *testing.T) { testBrokerOutage(t, "stop", on("postgres")) }

// testBrokerOutage takes an at-least-once and an exactly-once connector through the same broker outages.
func testBrokerOutage(t *testing.T, action string, v variant) {
	t.Helper()
	t.Parallel()
	harness.Exclusive(t, "kafka")
	harness.RestartOnCleanup(t, "kafka")
	all := []*fixture{newFixture(t, v).withTopics(), newFixture(t, v).exactlyOnce().withTopics()}
	running, loads := make([]*harness.Process, len(all)), make([]*load.Load, len(all))
	for i, f := range all {
		running[i], loads[i] = f.startActive(), f.startLoad(100)
	}
	more := func() {
		for _, f := range all {
			f.waitRecords(50)
		}
	}
	more()
	for range harness.Repetitions(1, 4) {
		harness.Ctl(t, action, "kafka")
		harness.Ctl(t, "start", "kafka")
		more()
	}
	for i, f := range all {
		f.stopLoad(loads[i])
		f.finish(running[i], "broker "+action, 0)
	}
}

// Nothing is lost or duplicated when the database connection breaks, even in the middle of a message.
func TestReconnectsWhenDatabaseConnectionIsCut(t *testing.T) {
	eachParallel(t, allDatabases(3), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		proxy := f.withProxy()
		p := f.startActive()
		l := f.startLoad(400)
		for i := range harness.Repetitions(4, 30) {
			f.waitResumed()
			if i%2 == 0 {
				proxy.Cut()
			} else {
				proxy.CutAfter(faultproxy.ToClient, int64(1000+777*i))
			}
		}
		f.waitResumed()
		proxy.Heal() // no cut may be pending at the stop, which needs the lease to save
		f.waitResumed()
		f.stopLoad(l)
		f.finish(p, "connection cut", 0)
	})
}

// When the database stops responding without closing its connections, the connector becomes not ready. It continues
// when the database responds again.
func TestDetectsUnresponsiveDatabase(t *testing.T) {
	eachParallel(t, bothSources(2), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		proxy := f.withProxy()
		p := f.startActive()
		l := f.startLoad(200)
		f.waitRecords(100)
		proxy.Stall(faultproxy.Both)
		p.WaitCode(t, "/readyz", 503)
		p.WaitCode(t, "/livez", 200)
		proxy.Heal()
		p.WaitActive(t)
		f.waitResumed()
		f.stopLoad(l)
		f.finish(p, "database unresponsive", 0)
	})
}

// A server that hangs with its connections open is distinguished from an idle one. The connector is not ready until the
// server continues, and nothing is lost or duplicated. A connector with nothing to send stays ready while the broker
// hangs.
//
//test:tier nightly
func TestDetectsFrozenServers(t *testing.T) {
	t.Run("kafka", func(t *testing.T) {
		t.Parallel()
		harness.Exclusive(t, "kafka")
		f := newFixture(t, on("postgres")).withTopics()
		p := f.startActive()
		f.commit(50)
		f.waitDelivered()
		freeze(t, "kafka")
		p.WaitCode(t, "/readyz", http.StatusOK) // nothing to send yet
		f.commit(50)
		p.WaitCode(t, "/readyz", http.StatusServiceUnavailable)
		harness.Ctl(t, "thaw", "kafka")
		f.waitDelivered()
		p.WaitCode(t, "/readyz", http.StatusOK)
		f.finish(p, "the broker was frozen", 0)
	})
	eachExclusive(t, []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(50)
		f.waitDelivered()
		p.WaitCode(t, "/readyz", http.StatusOK)
		freeze(t, v.service)
		p.WaitCode(t, "/readyz", http.StatusServiceUnavailable)
		p.WaitCode(t, "/livez", http.StatusOK)
		harness.Ctl(t, "thaw", v.service)
		p.WaitCode(t, "/readyz", http.StatusOK)
		f.commit(50)
		f.finish(p, "the database was frozen", 0)
	})
}

// freeze suspends a service's processes. They are resumed at the end of the test at the latest.
func freeze(t *testing.T, service string) {
	t.Helper()
	t.Cleanup(func() { harness.Ctl(t, "thaw", service) })
	harness.Ctl(t, "freeze", service)
}
