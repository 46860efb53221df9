package e2e

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/test/faultproxy"
	"github.com/outboxd/outboxd/test/harness"
)

// silentBroker starts a fake broker that never responds to produce requests. The channel receives when one arrives.
func silentBroker(t *testing.T, topics ...string) (brokers string, produceSeen <-chan struct{}) {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(partitions, topics...))
	if err != nil {
		t.Fatal(err)
	}
	release, produced := make(chan struct{}), make(chan struct{}, 1)
	t.Cleanup(func() { close(release); cluster.Close() })
	cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		select {
		case produced <- struct{}{}:
		default:
		}
		cluster.SleepControl(func() { <-release })
		return nil, nil, true
	})
	return strings.Join(cluster.ListenAddrs(), ","), produced
}

// A drain that cannot finish exits with drain_incomplete and loses nothing.
func TestIncompleteDrainLosesNothing(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		variant variant
		timeout string
		signals int
	}{
		{"time limit", variant{"postgres", inFile, harness.Debezium}, "1s", 1},
		{"second signal", variant{"mysql", inFile, harness.Binary}, "1h", 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, c.variant).withTopics()
			brokers, produceSeen := silentBroker(t, f.topics...)
			p := f.startActive("OUTBOXD_KAFKA_BROKERS="+brokers, "OUTBOXD_DRAIN_TIMEOUT="+c.timeout)
			f.commit(100)
			<-produceSeen
			p.Signal(syscall.SIGTERM)
			if c.signals > 1 {
				harness.Eventually(t, "the connector is draining", func() bool {
					_, status := p.Get("/status")
					return strings.Contains(status, "draining")
				})
				p.Signal(syscall.SIGTERM)
			}
			requireExit(t, p, 1, "drain_incomplete")
			f.finish(f.startActive(), "drain ended by "+c.name, 0) // the real broker never received the events
		})
	}
}

// SIGTERM during startup is a clean stop.
func TestStopsCleanlyDuringStartup(t *testing.T) {
	eachParallel(t, bothSources(2), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		for range harness.Repetitions(5, 30) {
			p := f.start()
			p.WaitLog(t, "", 0) // any first line
			p.Stop(t)
		}
		p := f.startActive()
		f.commit(100)
		f.finish(p, "stopped during start", 0)
	})
}

// After a SIGKILL during the first start, the next start completes it instead of reporting a lost position.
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
	harness.NewTail(f.t, f.checkpointTopic()).WaitRecords(f.t, 1)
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
