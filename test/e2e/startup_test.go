package e2e

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// If the table has rows at the first start, OUTBOXD_START must be set explicitly.
func TestExistingRowsNeedStartChoice(t *testing.T) {
	eachParallel(t, allDatabases(1), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.commit(50)
		requireExit(t, f.start(), 2, "start_choice_needed", "OUTBOXD_START=snapshot", "OUTBOXD_START=now")
		before := f.committedEvents()
		p := f.startActive("OUTBOXD_START=now")
		f.commit(50)
		f.tail.WaitEvents(t, 50)
		p.Stop(t)
		checker.Require(t, f.compare("started at now", without(f.committedEvents(), before)), 0)
	})
}

// The connector waits for an unreachable database, until OUTBOXD_START_TIMEOUT if that is set.
func TestWaitsForDatabaseAtStartup(t *testing.T) {
	t.Parallel()
	for _, scheme := range []string{"postgres", "mysql"} {
		env := map[string]string{
			"OUTBOXD_SOURCE_URL":    scheme + "://cdc:cdc-pw@" + harness.FreeAddr(t) + "/shop",
			"OUTBOXD_KAFKA_BROKERS": harness.FreeAddr(t),
		}
		t.Run(scheme+"/stopped while waiting", func(t *testing.T) {
			t.Parallel()
			p := harness.Start(t, harness.Command{Env: env})
			p.WaitCode(t, "/readyz", 503)
			p.WaitCode(t, "/livez", 200)
			p.Stop(t)
		})
		t.Run(scheme+"/timeout", func(t *testing.T) {
			t.Parallel()
			limited := maps.Clone(env)
			limited["OUTBOXD_START_TIMEOUT"] = "1s"
			requireExit(t, harness.Start(t, harness.Command{Env: limited}), 1, "start_timeout")
		})
	}
}

// After a SIGKILL during the first start, the next start completes it instead of reporting a lost position.
//
//test:tier race
func TestFirstStartResumesWhenKilled(t *testing.T) {
	eachExclusive(t, append(bothSources(0), variant{"postgres", inTopic, harness.Plain}), func(t *testing.T, v variant) {
		v.shape = harness.Plain // required by insertUncommitted
		for i := range harness.Repetitions(3, 30) {
			t.Run(strconv.Itoa(i), func(t *testing.T) { testKillDuringFirstStart(t, v, i) })
		}
	})
}

// testKillDuringFirstStart kills the connector at one of three points, chosen by i.
func testKillDuringFirstStart(t *testing.T, v variant, i int) {
	f := newFixture(t, v).withTopics()
	proxy := f.withProxy()
	release := func() {}
	if i%3 == 0 { // an open transaction blocks the starting position, so only the intent is saved
		tx := f.insertUncommitted()
		release = func() { _ = tx.Rollback() }
	}
	if v.store == inTopic { // create the topic now, so that it can be consumed
		harness.CreateTopic(t, f.checkpointTopic(), 1, map[string]string{"cleanup.policy": "compact"})
	}
	p := f.start()
	switch i % 3 {
	case 0:
		f.waitIntentSaved()
	case 1: // in the middle of the startup queries
		before := proxy.Forwarded(faultproxy.ToClient)
		harness.Eventually(t, "the connector has queried the server", func() bool { return proxy.Forwarded(faultproxy.ToClient) > before+int64(500*i) })
	case 2: // at the end of the first start
		p.WaitLog(t, "first start", 0)
	}
	p.Kill()
	if i%3 == 0 && !strings.Contains(f.run(0, "checkpoint", "show"), "none") {
		t.Error("the kill came after a position was saved")
	}
	release()
	p = f.startActive()
	f.commit(20)
	f.finish(p, "killed during the first start", 0)
}

// waitIntentSaved waits until a checkpoint of any kind exists.
func (f *fixture) waitIntentSaved() {
	f.t.Helper()
	if f.store == inFile {
		harness.Eventually(f.t, "the intent is saved", func() bool {
			_, err := os.Stat(filepath.Join(f.dir, checkpointFile))
			return err == nil
		})
		return
	}
	harness.Eventually(f.t, "the intent is saved", func() bool { // the writer's claim precedes it
		return slices.ContainsFunc(harness.Records(f.t, f.checkpointTopic()), func(r checker.Record) bool {
			return strings.HasSuffix(string(r.Key), "/place")
		})
	})
}

// The connector waits for an unreachable broker at startup, and is not ready meanwhile.
func TestWaitsForBrokerAtStartup(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), {"postgres", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		proxy, err := faultproxy.Listen(harness.FreeAddr(t), harness.Brokers(t)[0])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(proxy.Close)
		proxy.Refuse()
		p := f.start("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
		harness.Eventually(t, "the connector retries", func() bool { return proxy.Connects() > 2 })
		p.WaitCode(t, "/readyz", 503)
		p.WaitCode(t, "/livez", 200)
		proxy.Heal()
		p.WaitActive(t)
		f.commit(100)
		f.finish(p, "broker absent at start", 0)
	})
}
