package wiring

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
)

func TestEveryKafkaClientGetsTheClientID(t *testing.T) {
	t.Parallel()
	for given, want := range map[string]string{"": "outboxd", "orders": "orders"} {
		p := New(configtest.Load(t, "OUTBOXD_KAFKA_CLIENT_ID="+given))
		expect.Equal(t, "the commands and dead letters", p.Cluster().SaramaConfig(t.Context()).ClientID, want)
		expect.Equal(t, "the sink and the comparisons", p.SinkConfig().Security.ClientID, want)
		expect.Equal(t, "the checkpoint topic", p.CheckpointTopic().Conn.ClientID, want)
	}
}
