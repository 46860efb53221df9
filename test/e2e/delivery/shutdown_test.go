package delivery

import (
	"bufio"
	"io"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// silentBroker starts a fake broker that never responds to produce requests. The channel receives when one arrives.
func silentBroker(t *testing.T, topics ...string) (brokers string, produceSeen <-chan struct{}) {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(e2e.Partitions, topics...))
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
		variant e2e.Variant
		timeout string
		signals int
	}{
		{"time limit", e2e.Variant{Service: "postgres", Store: e2e.InFile, Shape: harness.Debezium}, "1s", 1},
		{"second signal", e2e.Variant{Service: "mysql", Store: e2e.InFile, Shape: harness.Binary}, "1h", 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, c.variant).WithTopics()
			brokers, produceSeen := silentBroker(t, f.Topics...)
			p := f.StartActive("OUTBOXD_KAFKA_BROKERS="+brokers, "OUTBOXD_DRAIN_TIMEOUT="+c.timeout)
			f.Commit(100)
			<-produceSeen
			p.Signal(syscall.SIGTERM)
			if c.signals > 1 {
				harness.Eventually(t, "the connector is draining", func() bool {
					_, status := p.Get("/status")
					return strings.Contains(status, "draining")
				})
				p.Signal(syscall.SIGTERM)
			}
			e2e.RequireExit(t, p, 1, "drain_incomplete")
			f.Finish(f.StartActive(), "drain ended by "+c.name, 0) // the real broker never received the events
		})
	}
}

// SIGTERM during startup is a clean stop.
func TestStopsCleanlyDuringStartup(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	for range harness.Repetitions(5, 30) {
		p := f.Start()
		p.WaitLog(t, "", 0) // any first line
		p.Stop(t)
	}
	p := f.StartActive()
	f.Commit(100)
	f.Finish(p, "stopped during start", 0)
}

// A clean stop under load causes no duplicates.
//
//test:tier core=postgres
func TestStopUnderLoadCausesNoDuplicates(t *testing.T) {
	e2e.EachExclusive(t, e2e.BothSources(3), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		l := f.StartLoad(0) // unlimited, so that events are in flight at each stop
		for range harness.Repetitions(4, 50) {
			f.WaitRecords(300)
			p.Stop(t)
			p = f.StartActive()
		}
		f.StopLoad(l)
		f.Finish(p, "stopped under load", 0)
	})
}

// A clean stop in the middle of a source transaction causes no duplicates.
func TestStopMidTransactionCausesNoDuplicates(t *testing.T) {
	e2e.EachExclusive(t, e2e.VariantsOn(0, "postgres", "mariadb"), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Env["OUTBOXD_BUFFER_EVENTS"] = "20" // so that the transaction would take two minutes
		f.Env["OUTBOXD_KAFKA_LINGER"] = "400ms"
		p := f.StartActive()
		const rows = 6000
		f.CommitInOneTx(rows)
		for range 2 {
			f.WaitRecords(40)
			p.Stop(t)
			if n, _ := f.Tail.Counts(); n >= rows {
				t.Error("the transaction was fully delivered before the stop")
			}
			p = f.StartActive()
		}
		p.Stop(t)
		f.Finish(f.StartActive("OUTBOXD_KAFKA_LINGER=5ms", "OUTBOXD_BUFFER_EVENTS=1000"), "stopped in a transaction", 0)
	})
}

// goroutineStack accepts any goroutine, because Go may omit the stack of one that is running on another thread.
var goroutineStack = regexp.MustCompile(`(?m)^goroutine [1-9].*:\n.+\n\t\S+\.go:\d+`)

// By default Go exits with 2, which would make a crash look like a configuration error.
func TestFatalSignalAbortsWithStackAndWithoutCore(t *testing.T) {
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGSEGV, syscall.SIGABRT, syscall.SIGQUIT, syscall.SIGBUS} {
		cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", `ulimit -c "$(ulimit -Hc)" && exec "$0" run`, harness.BinaryPath(t))
		cmd.Dir = t.TempDir()
		cmd.Env = []string{"OUTBOXD_SOURCE_URL=postgres://cdc:secret@" + harness.FreeAddr(t) + "/shop", "OUTBOXD_SINK=stdout", "OUTBOXD_HTTP_ADDR=off"}
		stderr, err := cmd.StderrPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		log := bufio.NewReader(stderr)
		if _, err := log.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
		if err := cmd.Process.Signal(signal); err != nil {
			t.Fatal(err)
		}
		rest, _ := io.ReadAll(log)
		err = cmd.Wait()
		if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGABRT || status.CoreDump() {
			t.Errorf("%v: %v, want SIGABRT without a core", signal, err)
		}
		if !goroutineStack.Match(rest) {
			t.Errorf("%v: no stack in the output:\n%.2000s", signal, rest)
		}
	}
}
