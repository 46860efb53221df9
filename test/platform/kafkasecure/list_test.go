package kafkasecure

import (
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestListNeedsOnlyTheReadACL(t *testing.T) {
	t.Parallel()
	name, readable, denied := user(t), harness.Unique("readable-"), harness.Unique("denied-")
	harness.DeleteTopicsLater(t, readable, denied)
	for connector, topicName := range map[string]string{"orders": readable, "invoices": denied} {
		s := topic.Open(topic.Config{Conn: kafkaconn.Cluster{Brokers: harness.Brokers(t)}, Topic: topicName, Name: connector, CreateTopic: true}, zap.NewNop())
		harness.Eventually(t, "the checkpoint is saved", func() bool {
			return s.Save(t.Context(), checkpoint.Checkpoint{Name: connector, Position: "1", SavedAt: time.Now()}) == nil
		})
		_ = s.Close()
	}
	allow(t, name, "Read topic "+readable)
	env := with(map[string]string{}, "BROKERS="+listener(t, "SASL_PLAINTEXT"), "SASL_MECHANISM=SCRAM-SHA-512", "SASL_USERNAME="+name, "SASL_PASSWORD="+name+"-pw")
	list := func(args ...string) *harness.Process {
		return harness.Start(t, harness.Command{Args: append([]string{"list", "--topic", readable}, args...), Env: env})
	}
	harness.Eventually(t, "list succeeds", func() bool { return list().Wait(t) == 0 })

	p := list("--topic", denied)
	if code := p.Wait(t); code != 2 || !strings.Contains(p.Stdout(), "orders") || strings.Contains(p.Stdout(), "invoices") {
		t.Errorf("exit code %d, want 2 and only the readable connector:\n%s", code, p.Stdout())
	}
	if want := "--operation Read --topic " + denied; !strings.Contains(p.Log(), want) {
		t.Errorf("the error lacks %q:\n%s", want, p.Log())
	}
}
