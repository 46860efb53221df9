// Package kafka39 runs smoke tests against Kafka 3.9, the oldest supported version.
package kafka39

import (
	"os"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

func TestMain(m *testing.M) {
	if brokers := os.Getenv("OUTBOXD_TEST_KAFKA39"); brokers != "" {
		_ = os.Setenv("OUTBOXD_TEST_KAFKA", brokers) // point the harness at this broker
	}
	harness.Main(m)
}

// Events and checkpoints work on Kafka 3.9, across a restart of the connector.
func TestDeliversAcrossRestart(t *testing.T) {
	o := harness.NewOutbox(t, "postgres", 6)
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, 2000)
	o.Tail.WaitEvents(t, 2000)
	p.Stop(t)
	for _, line := range p.Lines() {
		if strings.Contains(line.Text, "not tested") {
			t.Errorf("unexpected version warning for Kafka 3.9: %s", line.Text)
		}
	}
	o.Commit(t, 500)
	p = harness.Start(t, harness.Command{Env: o.Env})
	o.Tail.WaitEvents(t, 2500)
	o.Commit(t, 500)
	o.Finish(t, p, "restart with Kafka 3.9", 0)
}

func TestRecoversWhenBrokerIsKilled(t *testing.T) {
	harness.RestartOnCleanup(t, "kafka39")
	o := harness.NewOutbox(t, "postgres", 6)
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, 500)
	harness.Ctl(t, "kill", "kafka39")
	o.Commit(t, 500)
	harness.Ctl(t, "start", "kafka39")
	o.Finish(t, p, "Kafka 3.9 killed", 200)
}
