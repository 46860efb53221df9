package transform

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
)

func TestFixForClassNameKeepsTheTopicSetting(t *testing.T) {
	t.Parallel()
	table := newTable("public", "o", "id bigint", "aggregatetype text", "type text", "meta text", "payload text")
	rows := []source.Row{
		newRow(table, "1", "Billing::Invoice", "paid.v1", `{"a b":"App\\Order"}`, "{}"),
		newRow(table, "2", "Billing::Invoice", "paid.v1", `{"a b":"App\\Order"}`, "{}"),
		newRow(table, "3", "order", "paid.v1", `{"a b":"order"}`, "{}"),
	}
	for want, cfg := range map[string]Config{
		"OUTBOXD_TOPIC='outbox.event.{column:aggregatetype|classname}'":         {},
		"OUTBOXD_TOPIC='{table}.{column:aggregatetype|classname}.{event_type}'": {Topic: "{table}.{aggregate_type}.{event_type}"},
		"OUTBOXD_TABLE_A_TOPIC='a.{column:aggregatetype|classname}'":            {Topic: "a.{column:aggregatetype}", Variables: "OUTBOXD_TABLE_A_"},
		`OUTBOXD_TOPIC='a.{column:meta:$['\''a b'\'']|classname}'`:              {Topic: "a.{aggregate_type}", Columns: Columns{AggregateType: "meta:$['a b']"}},
		"OUTBOXD_TOPIC_ROUTE_BY='aggregatetype|classname'":                      {Route: Route{Replacement: "a.$1"}},
	} {
		messages, err := newRouter(t, cfg).Route(rows, nil)
		if err != nil || messages[0].TopicFix == nil || messages[1].TopicFix == nil {
			t.Errorf("%s: no fix: %v", want, err)
			continue
		}
		expect.Contains(t, "fix", messages[1].TopicFix.String(), "set "+want)
		expect.Equal(t, "fix of a valid topic", messages[2].TopicFix, nil)

		name, quoted, _ := strings.Cut(want, "=")
		value := strings.ReplaceAll(quoted[1:len(quoted)-1], `'\''`, "'")
		if strings.HasSuffix(name, "_BY") {
			cfg.Route.By = value
		} else {
			cfg.Topic = value
		}
		fixed, err := newRouter(t, cfg).Route(rows, nil)
		if err != nil {
			t.Fatalf("%s: %v", want, err)
		}
		expect.Equal(t, want+": the topic is invalid", strings.ContainsFunc(fixed[0].Topic, notInTopic), false)
		expect.Equal(t, want+": the valid topic", fixed[2].Topic, messages[2].Topic)
	}
}
