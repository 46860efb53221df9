package startup

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// If the table has rows at the first start, OUTBOXD_START must be set explicitly.
//
//test:tier nightly=mysql
func TestExistingRowsNeedStartChoice(t *testing.T) {
	e2e.EachParallel(t, e2e.BothSources(1), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Commit(50)
		e2e.RequireExit(t, f.Start(), 2, "start_choice_needed", "OUTBOXD_START=snapshot:", "OUTBOXD_START=now:")
		e2e.RequireText(t, f.Run(2, "check"), "A snapshot of them all needs more", true) // these rows have random ids and no time
		e2e.RequireText(t, f.CopyWith("OUTBOXD_SNAPSHOT_ORDER_BY=id").Run(2, "check"), "a snapshot needs no sort order", true)
		before := f.CommittedEvents()
		p := f.StartActive("OUTBOXD_START=" + harness.DatedNow)
		f.Commit(50)
		f.Tail.WaitEvents(t, 50)
		p.Stop(t)
		checker.Require(t, f.Compare("started at now", e2e.Without(f.CommittedEvents(), before)), 0)
	})
}

// The connector waits for an unreachable database, until OUTBOXD_START_TIMEOUT if that is set.
//
//test:tier nightly=postgres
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
			e2e.RequireExit(t, harness.Start(t, harness.Command{Env: limited}), 1, "start_timeout")
		})
	}
}

// After a SIGKILL during the first start, the next start completes it instead of reporting a lost position.
//
//test:tier race nightly=postgres
func TestFirstStartResumesWhenKilled(t *testing.T) {
	// The saved intent depends on the source and on the store. The later points need only one source each.
	points := map[e2e.Variant][]int{
		e2e.On("postgres"): {0, 2},
		{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}: {0},
		{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}:    {0, 1},
	}
	e2e.EachExclusive(t, slices.Collect(maps.Keys(points)), func(t *testing.T, v e2e.Variant) {
		for i := range harness.Repetitions(3, 30) {
			if harness.SelectsCase(slices.Contains(points[v], i%3)) {
				t.Run(strconv.Itoa(i), func(t *testing.T) { testKillDuringFirstStart(t, v, i) })
			}
		}
	})
}

// testKillDuringFirstStart kills the connector at one of three points, chosen by i.
func testKillDuringFirstStart(t *testing.T, v e2e.Variant, i int) {
	f := e2e.NewFixture(t, v).WithOwnPrefix() // an insert that is rolled back makes a MySQL table look used
	proxy := f.WithProxy()
	release := func() {}
	if i%3 == 0 { // an open transaction blocks the starting position, so only the intent is saved
		tx := f.InsertUncommitted()
		release = func() { _ = tx.Rollback() }
	}
	if v.Store == e2e.InTopic { // create the topic now, so that it can be consumed
		harness.CreateTopic(t, f.CheckpointTopic(), 1, map[string]string{"cleanup.policy": "compact"})
	}
	p := f.Start()
	switch i % 3 {
	case 0:
		waitIntentSaved(f)
	case 1: // in the middle of the startup queries
		before := proxy.Forwarded(faultproxy.ToClient)
		harness.Eventually(t, "the connector has queried the server", func() bool { return proxy.Forwarded(faultproxy.ToClient) > before+int64(500*i) })
	case 2: // at the end of the first start
		p.WaitLog(t, "first start", 0)
	}
	p.Kill()
	if i%3 == 0 && !strings.Contains(f.Run(0, "checkpoint", "show"), "none") {
		t.Error("the kill came after a position was saved")
	}
	release()
	p = f.StartActive()
	f.Commit(20)
	f.Finish(p, "killed during the first start", 0)
}

// waitIntentSaved waits until a checkpoint of any kind exists.
func waitIntentSaved(f *e2e.Fixture) {
	f.T.Helper()
	if f.Store == e2e.InFile {
		harness.Eventually(f.T, "the intent is saved", func() bool {
			_, err := os.Stat(filepath.Join(f.Dir, e2e.CheckpointFile))
			return err == nil
		})
		return
	}
	harness.Eventually(f.T, "the intent is saved", func() bool { // the writer's claim precedes it
		return slices.ContainsFunc(harness.Records(f.T, f.CheckpointTopic()), func(r checker.Record) bool {
			return strings.HasSuffix(string(r.Key), "/place")
		})
	})
}

// The connector waits for an unreachable broker at startup, and is not ready meanwhile.
//
//test:tier nightly=mysql
func TestWaitsForBrokerAtStartup(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("mariadb"), {Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		proxy, err := faultproxy.Listen(harness.FreeAddr(t), harness.Brokers(t)[0])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(proxy.Close)
		proxy.Refuse()
		p := f.Start("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
		harness.Eventually(t, "the connector retries", func() bool { return proxy.Connects() > 2 })
		p.WaitCode(t, "/readyz", 503)
		p.WaitCode(t, "/livez", 200)
		proxy.Heal()
		p.WaitActive(t)
		f.Commit(100)
		f.Finish(p, "broker absent at start", 0)
	})
}
