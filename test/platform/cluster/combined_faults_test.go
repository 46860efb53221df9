package cluster

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// loadedConnector is an outbox with an outboxd process and a running load.
type loadedConnector struct {
	*harness.Outbox
	exactlyOnce bool
	p           *harness.Process
	load        *load.Load
}

// The brokers are down at startup and are later killed and restarted in turn. Connections are cut, the
// databases are killed, and so are the exactly-once connectors. No event is lost or duplicated, and Java's
// read_committed consumer sees the same records as the test's. No topic breaks, although commands look for that meanwhile.
func TestConnectorSurvivesCombinedFaults(t *testing.T) {
	cfg, proxies := proxiedConfig(t)
	databases := []string{"postgres", "mysql"}
	harness.Exclusive(t, databases...)
	all := []*loadedConnector{{Outbox: harness.NewOutbox(t, databases[0], partitions)}}
	for _, service := range databases {
		harness.RestartOnCleanup(t, service)
		all = append(all, &loadedConnector{Outbox: harness.NewExactlyOnce(t, service, partitions), exactlyOnce: true})
	}
	all[0].Env["OUTBOXD_NAME"] = harness.Unique("combined-")
	harness.Ctl(t, "stop", "kafka3")
	for _, o := range all {
		o.Env["OUTBOXD_KAFKA_BROKERS"] = strings.Join(cfg.Brokers, ",")
		o.p = harness.Start(t, harness.Command{Env: o.Env})
	}
	harness.Never(t, "ready without a broker", func() bool {
		return slices.ContainsFunc(all, func(o *loadedConnector) bool { code, _ := o.p.Get("/readyz"); return code == 200 })
	})
	harness.Ctl(t, "start", "kafka3")
	for _, o := range all {
		o.p.WaitActive(t)
		o.startLoad(t)
	}
	waitForProgress := func() {
		for _, o := range all {
			records, _ := o.Tail.Counts()
			o.Tail.WaitRecords(t, records+50)
		}
	}
	crashExactlyOnce := func() {
		for _, o := range all {
			if o.exactlyOnce {
				o.p.Kill()
				o.p = harness.Start(t, harness.Command{Env: o.Env})
			}
		}
	}
	inspect := func() (wait func()) {
		waitForVerify, waitForPurge := startInspection(t, all[0].Outbox, verify), startInspection(t, all[1].Outbox, dryRun)
		return func() { waitForVerify(); waitForPurge() }
	}
	waitForProgress()
	for range harness.Repetitions(1, 3) {
		victim := leader(t, all[0].Topics[0])
		harness.Ctl(t, "kill", victim)
		wait := inspect()
		crashExactlyOnce()
		waitForProgress()
		wait()
		harness.Ctl(t, "start", victim)
		for _, proxy := range proxies {
			proxy.Cut()
		}
		waitForProgress()
		crashExactlyOnce()
		for _, service := range databases {
			harness.Ctl(t, "kill", service)
			harness.Ctl(t, "start", service)
		}
		waitForProgress()
		for _, m := range members { // includes the transaction coordinators
			for _, o := range all {
				for _, topic := range o.Topics {
					waitInSync(t, topic)
				}
			}
			wait := inspect()
			harness.Ctl(t, "stop", m)
			waitForProgress()
			wait()
			harness.Ctl(t, "start", m)
		}
	}
	for _, o := range all {
		if _, err := o.load.Stop(); err != nil {
			t.Fatal(err)
		}
	}
	for _, o := range all {
		o.Finish(t, o.p, "brokers, databases and connections failed", 0)
		requireEndsWithoutBreak(t, o.Outbox)
		if o.exactlyOnce {
			requireJavaReadsSame(t, o.Topics)
		}
	}
}

// startLoad commits events until o.load is stopped.
func (o *loadedConnector) startLoad(t *testing.T) {
	t.Helper()
	cfg := o.Load()
	cfg.PerSecond, cfg.RetryOnError = 100, true
	l, err := load.Start(t.Context(), o.DB.SQL(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = l.Stop() })
	o.load = l
}

// requireJavaReadsSame checks that Java's read_committed consumer sees the same offsets as the test's.
func requireJavaReadsSame(t *testing.T, topics []string) {
	t.Helper()
	args := append([]string{
		"-cp", harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_LIBS") + "/*", "testdata/Committed.java", strings.Join(harness.Brokers(t), ","),
	}, topics...)
	out, err := exec.CommandContext(t.Context(), "java", args...).Output()
	if err != nil {
		t.Fatalf("run the Java client (requires JDK 25): %v", err)
	}
	java := strings.Split(strings.TrimSpace(string(out)), "\n")
	var ours []string
	for _, r := range harness.RecordsAt(t, checker.Committed, topics...) {
		ours = append(ours, fmt.Sprint(r.Topic, " ", r.Partition, " ", r.Offset))
	}
	slices.Sort(java)
	slices.Sort(ours)
	t.Logf("read_committed records: %d with the Java client, %d with the Go client", len(java), len(ours))
	if !slices.Equal(java, ours) {
		t.Error("the Java and Go clients see different records")
	}
}
