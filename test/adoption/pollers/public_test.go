package pollers

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
	"uuid"
)

func TestPublicPollers(t *testing.T) {
	t.Parallel()
	for name, p := range map[string]poller{
		"outbox2kafka":     outbox2kafka,
		"dafda":            dafda,
		"relay-patterns":   relayPatterns,
		"relay-with-keys":  relayPatternsWithKeys(),
		"saga":             saga,
		"servicedesk-lite": servicedesk,
		"spring-outbox":    springOutbox,
		"outbox-js":        outboxJS,
		"eventuate":        eventuate,
		"quoted-status":    quotedStatus,
		"binary-key":       binaryKey,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p.migrate(t)
		})
	}
}

// Modelled on mesuutt/outbox2kafka. The table has no key or index, and a column holds further headers.
var outbox2kafka = poller{
	service: "postgres",
	table:   "my_outbox_table",
	schema: `CREATE TABLE my_outbox_table (
		id uuid NOT NULL, aggregate_id varchar(255) NOT NULL, event_type varchar(255) NOT NULL, topic varchar(255) NOT NULL,
		payload text NOT NULL, metadata text, occurred_on timestamptz NOT NULL, processed_date timestamptz)`,
	id:          "id",
	topicColumn: "topic",
	insert: func(e event) columns {
		c := columns{
			"id": e.uuid(), "aggregate_id": fmt.Sprint("parcel-", e.aggregate), "topic": e.topic, "occurred_on": e.time,
			"event_type": e.oneOf("ParcelPacked", "ParcelShipped", "ParcelDelivered"),
			"payload":    fmt.Sprintf(`{"grams": %d, "scan": %q}`, 400+e.n%90, e.tag()),
			"metadata":   nil,
		}
		if e.n%5 != 0 {
			c["metadata"] = fmt.Sprintf(`{"tenant":%q,"hop":%d}`, e.oneOf("north", "south"), e.n%4)
		}
		return c
	},
	selection: "processed_date IS NULL",
	mark:      "processed_date = occurred_on + interval '1 second'",
	partition: librdkafka,
	record: func(r row, _ time.Time) record {
		headers := map[string]string{"event_type": r["event_type"], "aggregate_id": r["aggregate_id"]}
		for name, value := range r.object("metadata") {
			headers[name] = fmt.Sprint(value)
		}
		return record{key: r.bytes("aggregate_id"), value: r["payload"], headers: headers}
	},
	asked: settings{"OUTBOXD_SNAPSHOT_ORDER_BY": "occurred_on"},
	want:  outcome{marks: true},
}

// Modelled on dfds/dafda. The names are quoted, and the payload column already holds an envelope.
var dafda = poller{
	service: "postgres",
	table:   "_outbox",
	schema: `CREATE TABLE _outbox (
		"Id" uuid PRIMARY KEY, "Topic" varchar(255) NOT NULL, "Key" varchar(255) NOT NULL, "Payload" text NOT NULL,
		"OccurredUtc" timestamp NOT NULL, "ProcessedUtc" timestamp);
		CREATE INDEX ON _outbox ("ProcessedUtc" NULLS FIRST);
		CREATE INDEX ON _outbox ("OccurredUtc");
		CREATE FUNCTION wake_poller() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NOTIFY dafda_outbox; RETURN NULL; END $$;
		CREATE TRIGGER wake_poller AFTER INSERT ON _outbox FOR EACH ROW EXECUTE FUNCTION wake_poller()`,
	id:          "Id",
	topicColumn: "Topic",
	insert: func(e event) columns {
		loan := fmt.Sprint("loan-", e.aggregate)
		return columns{
			"Id": e.uuid(), "Topic": e.topic, "Key": loan, "OccurredUtc": e.time,
			"Payload": fmt.Sprintf(`{"messageId":%q,"type":%q,"data":{"loanId":%q,"receipt":%q}}`,
				e.uuid(), e.oneOf("loan-opened", "loan-renewed", "loan-closed"), loan, e.tag()),
		}
	},
	selection: `"ProcessedUtc" IS NULL`,
	mark:      `"ProcessedUtc" = "OccurredUtc" + interval '1 second'`,
	partition: librdkafka,
	record:    func(r row, _ time.Time) record { return record{key: r.bytes("Key"), value: r["Payload"]} },
	want:      outcome{marks: true},
}

// Modelled on bakhoraliev/message-relay-patterns. The values are plain text, and the table has no time. As in that
// project's sample data, no row has a key.
var relayPatterns = poller{
	service: "postgres",
	table:   "general.outbox",
	schema: `CREATE SCHEMA general;
		CREATE TABLE general.outbox (
		id serial PRIMARY KEY, topic text NOT NULL, key text, value text NOT NULL, headers text, partition integer,
		processed boolean NOT NULL DEFAULT false)`,
	id:          "id",
	topicColumn: "topic",
	insert: func(e event) columns {
		return columns{"topic": e.topic, "value": fmt.Sprintf("door %d %s by %s", e.aggregate, e.oneOf("opened", "closed"), e.tag())}
	},
	selection: "NOT processed",
	mark:      "processed = true",
	stuck:     []string{"processed = false"}, // a failed send leaves no trace, and later rows go ahead
	partition: java,
	record: func(r row, _ time.Time) record {
		return record{key: r.bytes("key"), value: r["value"], partition: r["partition"]}
	},
	asked: settings{"OUTBOXD_COLUMN_PAYLOAD": "value"},
	want:  outcome{marks: true},
}

// relayPatternsWithKeys uses that table's optional columns: most rows have a key, and a few choose their partition.
func relayPatternsWithKeys() poller {
	p := relayPatterns
	p.want.differs = []string{"partition"}
	p.insert = func(e event) columns {
		c := relayPatterns.insert(e)
		c["key"], c["partition"] = fmt.Sprint("door-", e.aggregate), nil
		switch e.n % 25 {
		case 3:
			c["key"] = nil
		case 7:
			c["partition"] = 0
		}
		return c
	}
	return p
}

// Modelled on NStegura/saga. All records have one key, and an expired lease selects a row whatever its status.
var saga = poller{
	service: "postgres",
	table:   "event",
	schema: `CREATE TYPE event_status AS ENUM ('WAIT', 'DONE');
		CREATE TABLE event (
		id bigserial PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL, status event_status NOT NULL DEFAULT 'WAIT',
		created_at timestamp NOT NULL DEFAULT now(), reserved_to timestamp);
		CREATE INDEX ON event (created_at)`,
	id:          "id",
	topicColumn: "topic",
	insert: func(e event) columns {
		return columns{
			"topic": e.topic, "created_at": e.time,
			"payload": fmt.Sprintf(`{"idempotent_key":%q,"order_id":%d,"status":%q,"note":%q}`,
				e.uuid(), 500+e.aggregate, e.oneOf("CREATED", "PAID", "CANCELED"), e.tag()),
		}
	},
	selection: "status = 'WAIT' OR reserved_to < now()",
	mark:      "status = 'DONE', reserved_to = NULL",
	stuck:     []string{"reserved_to = created_at + interval '1 minute'"},
	partition: sarama,
	record:    func(r row, _ time.Time) record { return record{key: []byte("sync"), value: r["payload"]} },
	want:      outcome{marks: true, differs: []string{"key", "partition"}},
}

// Modelled on k1networth/servicedesk-lite. Its envelope has renamed columns and a member of the payload.
var servicedesk = poller{
	service: "postgres",
	table:   "outbox",
	schema: `CREATE TABLE outbox (
		id bigserial PRIMARY KEY, aggregate text NOT NULL, aggregate_id text NOT NULL, event_type text NOT NULL,
		payload jsonb NOT NULL, status text NOT NULL DEFAULT 'pending', created_at timestamptz NOT NULL DEFAULT now(),
		sent_at timestamptz, processing_started_at timestamptz, attempts integer NOT NULL DEFAULT 0,
		next_retry_at timestamptz NOT NULL DEFAULT now(), last_error text, updated_at timestamptz NOT NULL DEFAULT now(),
		event_id uuid NOT NULL DEFAULT gen_random_uuid() UNIQUE, failed_at timestamptz);
		CREATE INDEX ON outbox (status, created_at);
		CREATE INDEX ON outbox (aggregate, aggregate_id);
		CREATE INDEX ON outbox (status, next_retry_at, created_at);
		CREATE INDEX ON outbox (status, created_at) WHERE status = 'failed'`,
	id: "id",
	insert: func(e event) columns {
		ticket, request := fmt.Sprint("t-", e.aggregate), ""
		if e.n%6 != 0 {
			request = fmt.Sprintf(`,"request_id":"r-%d"`, e.n)
		}
		return columns{
			"aggregate": "ticket", "aggregate_id": ticket, "event_type": e.oneOf("ticket.created", "ticket.assigned", "ticket.closed"),
			"payload":    fmt.Sprintf(`{"ticket_id":%q,"title":"Lamp & socket <%s>"%s}`, ticket, e.tag(), request),
			"created_at": e.time, "next_retry_at": e.time, "updated_at": e.time,
		}
	},
	selection: "status IN ('pending', 'processing')", // a claim that has expired becomes pending again
	mark:      "status = 'sent', attempts = 1, sent_at = created_at + interval '1 second', updated_at = created_at + interval '1 second'",
	stuck: []string{
		"status = 'processing', attempts = 1, processing_started_at = now(), updated_at = now()",
		"attempts = 3, last_error = 'timeout', next_retry_at = now() + interval '1 minute', updated_at = now()",
		"status = 'failed', attempts = 10, last_error = 'timeout', failed_at = now(), updated_at = now()",
	},
	partition: sarama, // kafka-go's Hash balancer computes the same
	record: func(r row, _ time.Time) record {
		created, _ := time.Parse(time.RFC3339Nano, r["created_at"])
		value := map[string]any{
			"event_id": r["event_id"], "event_type": r["event_type"], "occurred_at": created.UTC(),
			"aggregate": r["aggregate"], "aggregate_id": r["aggregate_id"], "payload": json.RawMessage(r["payload"]),
		}
		if request, ok := r.object("payload")["request_id"]; ok {
			value["request_id"] = request
		}
		return record{key: r.bytes("aggregate_id"), value: encode(value)}
	},
	asked: settings{"OUTBOXD_COLUMN_ID": "event_id"},
	want:  outcome{marks: true, differs: []string{"value"}},
}

// Modelled on KHolodilin/spring-transactional-outbox-kafka. The mark moves a row to another partition of the table, and
// the envelope has the time of publishing.
var springOutbox = poller{
	service: "postgres",
	table:   "outbox_events",
	schema: `CREATE TABLE outbox_events (
		id bigint GENERATED BY DEFAULT AS IDENTITY, order_id bigint NOT NULL, customer_id bigint NOT NULL,
		event_type varchar(128) NOT NULL, payload jsonb NOT NULL, status integer NOT NULL, retry_count integer NOT NULL DEFAULT 0,
		locked_by varchar(128), locked_until timestamptz, sent_at timestamptz, created_at timestamptz NOT NULL DEFAULT now(),
		trace_parent varchar(55), PRIMARY KEY (status, id)) PARTITION BY RANGE (status);
		CREATE TABLE outbox_events_active PARTITION OF outbox_events FOR VALUES FROM (0) TO (100);
		CREATE TABLE outbox_events_archive PARTITION OF outbox_events FOR VALUES FROM (100) TO (MAXVALUE);
		CREATE INDEX ON outbox_events (status, locked_until)`,
	id: "id",
	insert: func(e event) columns {
		order, customer, correlation := 9000+e.n, 70+e.aggregate, ""
		if e.n%6 != 0 {
			correlation = fmt.Sprintf(`,"correlationId":"c-%d"`, e.n)
		}
		return columns{
			"order_id": order, "customer_id": customer, "event_type": e.oneOf("OrderCreated", "OrderPaid"), "status": 0, "created_at": e.time,
			"payload": fmt.Sprintf(`{"orderId":%d,"customerId":%d,"note":%q%s}`, order, customer, e.tag(), correlation),
		}
	},
	selection: "status < 100",
	mark:      "status = 110, sent_at = created_at + interval '1 second'",
	stuck: []string{
		"status = 1, locked_by = 'pod-1', locked_until = now()",
		"status = 2, retry_count = 2",
		"status = 101, retry_count = 5",
	},
	partition: java,
	record: func(r row, sent time.Time) record {
		headers := map[string]string{"eventId": r["id"], "orderId": r["order_id"], "customerId": r["customer_id"]}
		value := map[string]any{
			"eventId": json.Number(r["id"]), "orderId": json.Number(r["order_id"]), "customerId": json.Number(r["customer_id"]),
			"eventType": r["event_type"], "payload": r.object("payload"), "occurredAt": sent,
		}
		if correlation, ok := r.object("payload")["correlationId"].(string); ok {
			headers["correlationId"], value["correlationId"] = correlation, correlation
		}
		return record{key: r.bytes("customer_id"), value: encode(value), headers: headers}
	},
	want: outcome{differs: []string{"value"}},
}

// Modelled on brucechen520/transactional-outbox-js. The status is a number in a text column, where 1 means unsent. The
// times are at UTC+8, and the key is built from the topic and the payload.
var outboxJS = poller{
	service: "mysql",
	table:   "outboxes",
	schema: `CREATE TABLE outboxes (
		id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, topic VARCHAR(255) NOT NULL, payload JSON NOT NULL,
		status VARCHAR(255) NOT NULL DEFAULT '1', createdAt DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP,
		updatedAt DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP,
		INDEX (status, createdAt)) CHARSET utf8mb4 COLLATE utf8mb4_unicode_ci`,
	id:          "id",
	topicColumn: "topic",
	insert: func(e event) columns {
		local := e.time.Add(8 * time.Hour).Format(time.DateTime)
		return columns{
			"topic": e.topic, "status": "1", "createdAt": local, "updatedAt": local,
			"payload": fmt.Sprintf(`{"userId":%d,"kujiOrderId":%d,"requestId":%q}`, e.aggregate, 300+e.n, e.tag()),
		}
	},
	selection: "status = 1",
	mark:      "status = 4, updatedAt = createdAt + INTERVAL 1 SECOND",
	partition: java,
	record: func(r row, sent time.Time) record {
		payload := r.object("payload")
		return record{
			key:   fmt.Appendf(nil, "%s:orderId:%v", r["topic"], payload["kujiOrderId"]),
			value: encode(map[string]any{"payload": payload, "timestamp": sent.UnixMilli()}),
		}
	},
	want: outcome{marks: true, differs: []string{"key", "partition", "value"}},
}

// Modelled on the polling mode of eventuate-foundation/eventuate-cdc. The key is a member of the column headers, and the
// envelope has the payload as a string.
var eventuate = poller{
	service: "mysql",
	table:   "message",
	schema: `CREATE TABLE message (
		id VARCHAR(255) PRIMARY KEY, destination LONGTEXT NOT NULL,
		headers LONGTEXT CHARSET utf8mb4 COLLATE utf8mb4_unicode_ci NOT NULL,
		payload LONGTEXT CHARSET utf8mb4 COLLATE utf8mb4_unicode_ci NOT NULL,
		published SMALLINT DEFAULT 0, message_partition SMALLINT, creation_time BIGINT, INDEX (published, id))`,
	id:          "id",
	topicColumn: "destination",
	insert: func(e event) columns {
		id, invoice := fmt.Sprintf("%016x-0a1b2c3d4e5f%04x", e.time.UnixMilli(), e.n), fmt.Sprint(40+e.aggregate)
		return columns{
			"id": id, "destination": e.topic, "published": 0, "creation_time": e.time.UnixMilli(),
			"payload": fmt.Sprintf(`{"cents":%d,"reference":%q}`, 1900+e.n%7*50, e.tag()),
			"headers": encode(map[string]string{
				"ID": id, "PARTITION_ID": invoice, "DESTINATION": e.topic, "DATE": e.time.Format(http.TimeFormat),
				"event-type": e.oneOf("InvoiceIssued", "InvoicePaid"), "event-aggregate-type": e.topic, "event-aggregate-id": invoice,
			}),
		}
	},
	selection: "published = 0",
	mark:      "published = 1",
	partition: java,
	record: func(r row, _ time.Time) record {
		headers := r.object("headers")
		return record{
			key:   fmt.Append(nil, headers["PARTITION_ID"]),
			value: encode(map[string]any{"payload": r["payload"], "headers": headers}),
		}
	},
	want: outcome{marks: true},
}

// A table in the style of EF Core. The mark needs quoted names, and the poller does not use the column PartitionKey.
var quotedStatus = poller{
	service: "postgres",
	table:   "events",
	schema: `CREATE TABLE events (
		"Id" bigint GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, "Order" text NOT NULL, "PartitionKey" text NOT NULL DEFAULT '',
		"Payload" text NOT NULL, "Status" text NOT NULL DEFAULT 'Pending', "PublishedAt" timestamptz)`,
	id: "Id",
	insert: func(e event) columns {
		return columns{"Order": fmt.Sprint("order-", e.aggregate), "Payload": fmt.Sprintf(`{"note":%q}`, e.tag())}
	},
	selection: `"Status" <> 'Published'`,
	mark:      `"Status" = 'Published', "PublishedAt" = now()`,
	stuck:     []string{`"Status" = 'Failed'`},
	partition: java,
	record:    func(r row, _ time.Time) record { return record{key: r.bytes("Order"), value: r["Payload"]} },
	want:      outcome{marks: true},
}

// The key is a BINARY(16) as text, the envelope has the creation time as Go writes it, and one header is a constant.
var binaryKey = poller{
	service: "mysql",
	table:   "outbox",
	schema: `CREATE TABLE outbox (
		id bigint AUTO_INCREMENT PRIMARY KEY, aggregate_id binary(16) NOT NULL, payload json NOT NULL,
		created_at timestamp(6) NOT NULL, sent_at timestamp(6) NULL)`,
	id: "id",
	insert: func(e event) columns {
		return columns{
			"aggregate_id": fmt.Appendf(nil, "%016d", e.aggregate), "created_at": e.time.Truncate(time.Millisecond).Format("2006-01-02 15:04:05.000"),
			"payload": fmt.Sprintf(`{"data":{"note":%q}}`, e.tag()),
		}
	},
	selection: "sent_at IS NULL",
	mark:      "sent_at = now(6)",
	partition: java,
	record: func(r row, _ time.Time) record {
		created, _ := time.Parse(time.DateTime, strings.NewReplacer("T", " ", "Z", "").Replace(r["created_at"]))
		return record{
			key:     []byte(uuid.UUID(r.bytes("aggregate_id")).String()),
			value:   encode(map[string]any{"created_at": created, "payload": r.object("payload")}),
			headers: map[string]string{"source": "shop", "note": tags.FindString(r["payload"])},
		}
	},
	asked: settings{"OUTBOXD_COLUMN_PLACEMENT": "source:header=shop"},
	want:  outcome{marks: true},
}
