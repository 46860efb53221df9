package harness

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

// RunKafkaCommand runs a printed kafka-topics.sh or kafka-configs.sh command in a shell, with Kafka's own tools.
func RunKafkaCommand(t testing.TB, command string) {
	t.Helper()
	var script strings.Builder
	for name, class := range map[string]string{"kafka-topics.sh": "TopicCommand", "kafka-configs.sh": "ConfigCommand"} {
		fmt.Fprintf(&script, "%s() { java -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp '%s/*' org.apache.kafka.tools.%s \"$@\"; }\n",
			name, RequireEnv(t, "OUTBOXD_TEST_KAFKA_LIBS"), class)
	}
	if out, err := exec.CommandContext(t.Context(), "bash", "-c", script.String()+command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
}

// Run runs an outboxd command with the connector's settings, requires the exit code, and returns its output and log.
func (o *Outbox) Run(t testing.TB, exit int, args ...string) string {
	t.Helper()
	p := Start(t, Command{Args: args, Env: o.Env})
	if code := p.Wait(t); code != exit {
		t.Fatalf("outboxd %s: exit code %d, want %d\n%s%s", strings.Join(args, " "), code, exit, p.Stdout(), p.Log())
	}
	return p.Stdout() + p.Log()
}
