package cluster

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

// published is an outbox that the real binary publishes while the application commits.
type published struct {
	*harness.Outbox
	exactly bool // once
	p       *harness.Process
	load    *load.Load
}

// The brokers are down at the start, and are killed or restarted in turn; connections are cut and the databases
// killed. Where it is to deliver exactly once outboxd is killed too. Nothing is lost or repeated, and Java's readers
// of what is committed see what ours see.
func TestOutboxdThroughFaults(t *testing.T) {
	cfg, proxies := proxied(t)
	databases := []string{"postgres", "mysql"}
	harness.Exclusive(t, databases...)
	all := []*published{{Outbox: harness.NewOutbox(t, databases[0], partitions)}}
	for _, service := range databases {
		harness.RestartOnCleanup(t, service)
		all = append(all, &published{Outbox: harness.NewExactlyOnce(t, service, partitions), exactly: true})
	}
	harness.Ctl(t, "stop", "kafka3")
	for _, o := range all {
		o.Env["OUTBOXD_KAFKA_BROKERS"] = strings.Join(cfg.Brokers, ",")
		o.p = harness.Start(t, harness.Command{Env: o.Env})
	}
	harness.Never(t, "ready without a broker", func() bool {
		return slices.ContainsFunc(all, func(o *published) bool { code, _ := o.p.Get("/readyz"); return code == 200 })
	})
	harness.Ctl(t, "start", "kafka3")
	for _, o := range all {
		o.p.WaitActive(t)
		o.start(t)
	}
	more := func() {
		for _, o := range all {
			records, _ := o.Tail.Counts()
			o.Tail.WaitRecords(t, records+50)
		}
	}
	again := func() {
		for _, o := range all {
			if o.exactly {
				o.p.Kill()
				o.p = harness.Start(t, harness.Command{Env: o.Env})
			}
		}
	}
	more()
	for range harness.Repetitions(1, 3) {
		victim := leader(t, all[0].Topics[0])
		harness.Ctl(t, "kill", victim)
		again()
		more()
		harness.Ctl(t, "start", victim)
		for _, proxy := range proxies {
			proxy.Cut()
		}
		more()
		again()
		for _, service := range databases {
			harness.Ctl(t, "kill", service)
			harness.Ctl(t, "start", service)
		}
		more()
		for _, m := range members { // the coordinators are among them
			for _, o := range all {
				for _, topic := range o.Topics {
					inSync(t, topic)
				}
			}
			harness.Ctl(t, "stop", m)
			more()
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
		if o.exactly {
			sameAsJava(t, o.Topics)
		}
	}
}

// start has the application commit until the load is stopped.
func (o *published) start(t *testing.T) {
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

// sameAsJava compares what the Java client's read_committed consumer sees.
func sameAsJava(t *testing.T, topics []string) {
	t.Helper()
	args := append([]string{
		"-cp", harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_LIBS") + "/*", "testdata/Committed.java", strings.Join(harness.Brokers(t), ","),
	}, topics...)
	out, err := exec.CommandContext(t.Context(), "java", args...).Output()
	if err != nil {
		t.Fatalf("the Java client (a JDK of 17 or later is needed): %v", err)
	}
	java := strings.Split(strings.TrimSpace(string(out)), "\n")
	var ours []string
	for _, r := range harness.RecordsAt(t, checker.Committed, topics...) {
		ours = append(ours, fmt.Sprint(r.Topic, " ", r.Partition, " ", r.Offset))
	}
	slices.Sort(java)
	slices.Sort(ours)
	t.Logf("Java's read_committed consumer sees %d records, ours %d", len(java), len(ours))
	if !slices.Equal(java, ours) {
		t.Error("they are not the same")
	}
}
