package e2e

import (
	"encoding/json"
	"maps"
	"testing"

	"github.com/cloudevents/sdk-go/v2/event"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestCloudEventsSDKReadsPlacedColumns(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql"), on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.exec("ALTER TABLE outbox ADD small int, ADD big bigint, ADD price decimal(10,2), ADD doc json, ADD list json, ADD unset int")
		p := f.startActive("OUTBOXD_PAYLOAD_FORMAT=cloudevents-json",
			"OUTBOXD_COLUMN_PLACEMENT=small:envelope,big:envelope,price:envelope,doc:envelope,list:envelope,unset:envelope")
		f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, small, big, price, doc, list) VALUES ('" + f.types[0] +
			`', 'a', 'created', '{}', -2147483648, 3000000000, 19.99, '{"a": 1}', '[1]')`)
		f.tail.WaitEvents(t, 1)
		p.Stop(t)
		value := harness.Records(t, f.topics[0])[0].Value
		var e event.Event
		if err := json.Unmarshal(value, &e); err != nil {
			t.Fatalf("the SDK rejects %s: %v", value, err)
		}
		want := map[string]any{"small": int32(-2147483648), "big": "3000000000", "price": "19.99", "doc": `{"a": 1}`, "list": "[1]", "partitionkey": "a"}
		if err := e.Validate(); err != nil || !maps.Equal(e.Extensions(), want) {
			t.Errorf("extensions %#v, %v; want %#v", e.Extensions(), err, want)
		}
	})
}
