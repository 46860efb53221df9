// Package oldkafka tests outboxd on a broker that creates topics automatically. test/run repeats it on each older version.
package oldkafka

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) {
	if brokers := os.Getenv("OUTBOXD_TEST_KAFKA_AUTOCREATE"); brokers != "" {
		_ = os.Setenv("OUTBOXD_TEST_KAFKA", brokers) // point the harness at this broker
	}
	harness.Main(m)
}

// Events and checkpoints work across a restart of the connector.
func TestDeliversAcrossRestart(t *testing.T) {
	o := harness.NewOutbox(t, "postgres", 6)
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, 2000)
	o.Tail.WaitEvents(t, 2000)
	p.Stop(t)
	for _, line := range p.Lines() {
		if strings.Contains(line.Text, "not tested") {
			t.Errorf("unexpected version warning: %s", line.Text)
		}
	}
	if out := o.Run(t, 0, "check", "--json"); !regexp.MustCompile(`"OK",\s+"id": "kafka\.version",\s+"found": .*Kafka 2\.8`).MatchString(out) {
		t.Errorf("check does not report a tested version:\n%s", out)
	}
	o.Commit(t, 500)
	p = harness.Start(t, harness.Command{Env: o.Env})
	o.Tail.WaitEvents(t, 2500)
	o.Commit(t, 500)
	o.Finish(t, p, "restart", 0)
}

func TestRecoversWhenBrokerIsKilled(t *testing.T) {
	harness.RestartOnCleanup(t, "kafka-autocreate")
	o := harness.NewOutbox(t, "postgres", 6)
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, 500)
	harness.Ctl(t, "kill", "kafka-autocreate")
	o.Commit(t, 500)
	harness.Ctl(t, "start", "kafka-autocreate")
	o.Finish(t, p, "broker killed", 200)
}
