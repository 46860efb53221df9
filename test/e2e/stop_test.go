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
func silentBroker(t *testing.T, topics ...string) (brokers string, asked <-chan struct{}) {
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
func TestDrainIncomplete(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		at      variant
		timeout string
		signals int
	}{
		{"time limit", variant{"postgres", inFile, harness.Debezium}, "1s", 1},
		{"second signal", variant{"mysql", inFile, harness.Binary}, "1h", 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, c.at).withTopics()
			brokers, asked := silentBroker(t, s.topics...)
			p := s.startActive("OUTBOXD_KAFKA_BROKERS="+brokers, "OUTBOXD_DRAIN_TIMEOUT="+c.timeout)
			s.commit(100)
			<-asked
			p.Signal(syscall.SIGTERM)
			if c.signals > 1 {
				harness.Eventually(t, "the connector is draining", func() bool {
					_, status := p.Get("/status")
					return strings.Contains(status, "draining")
				})
				p.Signal(syscall.SIGTERM)
			}
			requireExit(t, p, 1, "drain_incomplete")
			s.finish(s.startActive(), "drain ended by "+c.name, 0) // the real broker never received the events
		})
	}
}

// SIGTERM during startup is a clean stop.
func TestStoppedDuringStart(t *testing.T) {
	eachParallel(t, bothSources(2), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		for range harness.Repetitions(5, 30) {
			p := s.start()
			p.WaitLog(t, "", 0) // any first line
			p.Stop(t)
		}
		p := s.startActive()
		s.commit(100)
		s.finish(p, "stopped during start", 0)
	})
}

// After a SIGKILL during the first start, the next start completes it instead of reporting a lost position.
func TestKilledDuringFirstStart(t *testing.T) {
	eachExclusive(t, append(bothSources(0), variant{"postgres", inTopic, harness.Plain}), func(t *testing.T, at variant) {
		at.shape = harness.Plain // required by insertUncommitted
		for i := range harness.Repetitions(3, 30) {
			t.Run(strconv.Itoa(i), func(t *testing.T) { killedDuringFirstStart(t, at, i) })
		}
	})
}

// testKillDuringFirstStart kills the connector at one of three points, chosen by i.
func killedDuringFirstStart(t *testing.T, at variant, i int) {
	s := newFixture(t, at).withTopics()
	proxy := s.proxied()
	release := func() {}
	if i%3 == 0 { // an open transaction blocks the starting position, so only the intent is saved
		tx := s.insertOne()
		release = func() { _ = tx.Rollback() }
	}
	if at.store == inTopic { // create the topic now, so that it can be consumed
		harness.CreateTopic(t, s.checkpointTopic(), 1, map[string]string{"cleanup.policy": "compact"})
	}
	p := s.start()
	switch i % 3 {
	case 0:
		s.intended()
	case 1: // in the middle of the startup queries
		before := proxy.Forwarded(faultproxy.ToClient)
		harness.Eventually(t, "the connector has queried the server", func() bool { return proxy.Forwarded(faultproxy.ToClient) > before+int64(500*i) })
	case 2: // at the end of the first start
		p.WaitLog(t, "first start", 0)
	}
	p.Kill()
	if i%3 == 0 && !strings.Contains(s.run(0, "checkpoint", "show"), "none") {
		t.Error("the kill came after a position was saved")
	}
	release()
	p = s.startActive()
	s.commit(20)
	s.finish(p, "killed during the first start", 0)
}

// waitIntentSaved waits until a checkpoint of any kind exists.
func (s *fixture) intended() {
	s.t.Helper()
	if s.store == inFile {
		harness.Eventually(s.t, "the intent is saved", func() bool {
			_, err := os.Stat(filepath.Join(s.dir, checkpointFile))
			return err == nil
		})
		return
	}
	harness.NewTail(s.t, s.checkpointTopic()).WaitRecords(s.t, 1)
}

// The connector waits for an unreachable broker at startup, and is not ready meanwhile.
func TestBrokerAbsentAtStart(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), {"postgres", inTopic, harness.Plain}}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		proxy, err := faultproxy.Listen(harness.FreeAddr(t), harness.Brokers(t)[0])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(proxy.Close)
		proxy.Refuse()
		p := s.start("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
		harness.Eventually(t, "the connector retries", func() bool { return proxy.Connects() > 2 })
		p.WaitCode(t, "/readyz", 503)
		p.WaitCode(t, "/livez", 200)
		proxy.Heal()
		p.WaitActive(t)
		s.commit(100)
		s.finish(p, "broker absent at start", 0)
	})
}
