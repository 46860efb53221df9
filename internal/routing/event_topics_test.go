package routing

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config"
)

func TestEventResourcesCoverEveryTablesTopics(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string]string{
		"":                                  "outbox.event.*",
		"TOPIC=orders":                      "orders",
		"TOPIC=shop.{aggregate_type}.v1":    "shop.*",
		"TOPIC={aggregate_type}":            "*",
		"TOPIC_ROUTE_BY=kind":               "outbox.event.*",
		"TOPIC_ROUTE_REPLACEMENT=shop.$1":   "shop.*",
		"TOPIC_ROUTE_REGEX=(?<name>[a-z]+)": "*",

		"TABLES=outbox,a=audit TABLE_A_TOPIC=audit":              "audit outbox.event.*",
		"TABLES=outbox,a=audit TABLE_A_TOPIC=outbox.event.audit": "outbox.event.*",
		"TABLES=a=audit TABLE_A_TOPIC=audit.{event_type}":        "audit.*",
	} {
		env := []string{"OUTBOXD_SOURCE_URL=postgres://u@h/shop", "OUTBOXD_KAFKA_BROKERS=k:9092"}
		for setting := range strings.FieldsSeq(settings) {
			env = append(env, config.Prefix+setting)
		}
		c, _, err := config.Load(env)
		if err != nil {
			t.Fatalf("%s: %v", settings, err)
		}
		if got := strings.Join(EventResources(c), " "); got != want {
			t.Errorf("%s: %q, want %q", settings, got, want)
		}
	}
}
