package e2e

import (
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/test/support/harness"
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

// A clean stop under load causes no duplicates.
//
//test:tier core=postgres
func TestStopUnderLoadCausesNoDuplicates(t *testing.T) {
	eachExclusive(t, allDatabases(3), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		l := f.startLoad(0) // unlimited, so that events are in flight at each stop
		for range harness.Repetitions(4, 50) {
			f.waitRecords(300)
			p.Stop(t)
			p = f.startActive()
		}
		f.stopLoad(l)
		f.finish(p, "stopped under load", 0)
	})
}

// A clean stop in the middle of a source transaction causes no duplicates.
func TestStopMidTransactionCausesNoDuplicates(t *testing.T) {
	eachExclusive(t, allDatabases(2), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.env["OUTBOXD_BUFFER_EVENTS"] = "500" // slows delivery down
		f.env["OUTBOXD_KAFKA_LINGER"] = "400ms"
		p := f.startActive()
		const rows = 20_000
		f.commitInOneTx(rows)
		for range 2 {
			f.waitRecords(1000)
			p.Stop(t)
			if n, _ := f.tail.Counts(); n >= rows {
				t.Error("the transaction was fully delivered before the stop")
			}
			p = f.startActive()
		}
		p.Stop(t)
		f.finish(f.startActive("OUTBOXD_KAFKA_LINGER=5ms"), "stopped in a transaction", 0)
	})
}
