package e2e

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// recordTables holds each server's DDL for two outbox tables with different layouts.
var recordTables = map[string][]string{
	"postgres": {
		`CREATE TABLE shop_orders (uid bigint PRIMARY KEY, kind text, order_id integer NOT NULL, body jsonb, made timestamptz, shard smallint, meta jsonb)`,
		`CREATE TABLE shop_bills (id uuid PRIMARY KEY, customer text, payload text, amount numeric(10,2), raw bytea)`,
		`ALTER TABLE shop_orders OWNER TO cdc`, `ALTER TABLE shop_bills OWNER TO cdc`,
	},
	"mysql": {
		"CREATE TABLE shop_orders (uid BIGINT PRIMARY KEY, kind VARCHAR(20), order_id INT NOT NULL, body JSON, made DATETIME(6), shard SMALLINT, meta JSON)",
		"CREATE TABLE shop_bills (id CHAR(36) PRIMARY KEY, customer VARCHAR(20), payload TEXT, amount DECIMAL(10,2), raw VARBINARY(10))",
	},
}

// Two tables use per-table settings that cover every part of a record. check previews the records before anything is
// published.
func TestPerTableSettingsShapeRecords(t *testing.T) {
	t.Parallel()
	for _, server := range []string{"postgres", "mysql"} {
		t.Run(server, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, on(server))
			for _, statement := range recordTables[server] {
				f.exec(statement)
			}
			harness.DeleteTopicsLater(t, f.topics...)
			harness.CreateTopic(t, f.topics[0], recordPartitions, map[string]string{"retention.ms": "86400000"})
			harness.CreateTopic(t, f.topics[1], recordPartitions, nil)
			for name, value := range map[string]string{
				"TABLES": "orders=shop_orders,bills=shop_bills", "NAME": harness.Unique("by-alias-"), "START": "now",
				"TABLE_ORDERS_COLUMN_ID": "uid", "TABLE_ORDERS_COLUMN_AGGREGATE_ID": "order_id", "TABLE_ORDERS_COLUMN_EVENT_TYPE": "kind", "TABLE_ORDERS_COLUMN_PAYLOAD": "body",
				"TABLE_ORDERS_COLUMN_TIMESTAMP": "made", "TABLE_ORDERS_COLUMN_HEADERS": "meta", "TABLE_ORDERS_COLUMN_PLACEMENT": "shard:partition,shard:header:on",
				"TABLE_ORDERS_HEADERS": "id,eventType:kind,position", "TABLE_ORDERS_KEY_FORMAT": "connect-json-schema", "TABLE_ORDERS_TOPIC": f.topics[0],
				"TABLE_BILLS_HEADERS": "none", "TABLE_BILLS_COLUMN_AGGREGATE_ID": "customer", "TABLE_BILLS_PAYLOAD_FORMAT": "envelope", "TABLE_BILLS_COLUMN_PLACEMENT": "amount:envelope,raw:envelope",
				"TABLE_BILLS_EXPAND_JSON": "true", "TABLE_BILLS_TOPIC_ROUTE_BY": "customer", "TABLE_BILLS_TOPIC_ROUTE_REGEX": "c-(.*)", "TABLE_BILLS_TOPIC_ROUTE_REPLACEMENT": "outbox.event.$1",
			} {
				f.env["OUTBOXD_"+name] = value
			}
			order := func(uid int, createdAt, shard string) {
				f.exec(fmt.Sprintf(`INSERT INTO shop_orders VALUES (%d, 'placed', 42, '{"secret": 1.25}', '%s', %s, '{"tenant": "aä", "n": 7}')`, uid, createdAt, shard))
			}
			order(1, "2018-06-20 15:13:16.945104", "3")
			out := f.run(0, "check")
			for _, want := range []string{
				"record.preview", "topic " + f.topics[0], `headers id="1" kind="placed" position=`, `on="3" n="7" tenant="aä", timestamp 2018-06-20T15:13:16.945104Z, value of 16 bytes`,
				"goes to partition 3", "WARN kafka.retention", "retains records for only 24h0m0s", "Unset OUTBOXD_COLUMN_TIMESTAMP",
			} {
				if !strings.Contains(out, want) {
					t.Errorf("check does not show %q", want)
				}
			}
			if strings.Contains(out, "secret") {
				t.Error("check shows the payload")
			}
			if t.Failed() {
				t.Logf("check prints\n%s", out)
			}
			if out := f.run(0, "check", "--show-payload"); !strings.Contains(out, `value "{\"secret\": 1.25}"`) {
				t.Errorf("check does not show the payload:\n%s", out)
			}
			harness.SetTopicConfig(t, f.topics[0], "retention.ms", "-1") // the records' timestamps are more than a day old
			p := f.startActive()
			order(2, "2026-11-30 12:34:56.000001", "5")
			order(3, "2026-11-30 12:34:56.000001", "NULL")
			f.exec(fmt.Sprintf(`INSERT INTO shop_bills VALUES ('406c07f3-26f0-4eea-a50c-109940064b8f', 'c-%s', '{"sum":  1.50}', 10.50, '%s')`, f.types[1], map[string]string{"mysql": "ab"}[server]))
			f.tail = harness.NewTail(t, f.topics...)
			f.tail.WaitRecords(t, 3)
			p.Stop(t)
			f.requireAliasRecords(harness.Records(t, f.topics...))
			f.exec("DELETE FROM shop_orders WHERE uid = 1") // this row predates the first start and was not published
			if result := f.verify(0); result.Report.Matched != 3 {
				t.Errorf("verify: %+v", result)
			}
		})
	}
}

// recordPartitions covers the partitions that the rows of TestPerTableSettingsShapeRecords name.
const recordPartitions = 6

func (f *fixture) requireAliasRecords(records []checker.Record) {
	f.t.Helper()
	pinned := map[string]int32{"2": 5, "3": checker.Partition([]byte(`{"schema":{"type":"int32","optional":false},"payload":42}`), recordPartitions)}
	position := regexp.MustCompile(`^\S+#\d+$`)
	for _, r := range records {
		headers := map[string]string{}
		for _, h := range r.Headers {
			headers[h.Name] = string(h.Value)
		}
		if r.Topic == f.topics[1] {
			want := fmt.Sprintf(`{"id":"406c07f3-26f0-4eea-a50c-109940064b8f","aggregateId":"c-%s","occurredAt":"…","payload":{"sum":  1.50},"amount":10.50,"raw":"%s"}`,
				f.types[1], map[string]string{"mysql": "YWI="}[f.service])
			value := regexp.MustCompile(`"occurredAt":"[^"]*"`).ReplaceAllString(string(r.Value), `"occurredAt":"…"`)
			if value != want || !json.Valid(r.Value) || string(r.Key) != "c-"+f.types[1] {
				f.t.Errorf("bill %s %s, want %s", r.Key, value, want)
			}
			continue
		}
		id := headers["id"]
		if r.Partition != pinned[id] || r.Timestamp.UnixMilli() != 1796042096000 || string(r.Value) != `{"secret": 1.25}` ||
			string(r.Key) != `{"schema":{"type":"int32","optional":false},"payload":42}` {
			f.t.Errorf("order %s on partition %d at %s: %s %s", id, r.Partition, r.Timestamp, r.Key, r.Value)
		}
		if headers["kind"] != "placed" || headers["tenant"] != "aä" || headers["n"] != "7" || !position.MatchString(headers["position"]) || headers["on"] != map[string]string{"2": "5"}[id] {
			f.t.Errorf("order %s has headers %v", id, headers)
		}
	}
}

// In a table without aggregate columns, the key is the event ID, with one warning, or a member of the payload.
func TestDerivesKeyWithoutAggregateColumns(t *testing.T) {
	eachExclusive(t, workerVariants, func(t *testing.T, v variant) { // other tests' statements cause warnings
		t.Run("key from the id", func(t *testing.T) {
			f := newFixture(t, v)
			f.topics = f.topics[:1]
			f.table.Topic = f.topics[0]
			f.env["OUTBOXD_TOPIC"] = f.topics[0]
			f.withTopics()
			p := f.startActive()
			f.commit(500)
			f.finish(p, "no aggregates", 0)
			if n := countWarnings(p, "OUTBOXD_COLUMN_AGGREGATE_ID"); n != 1 {
				t.Errorf("%d warnings about the missing aggregate id, want 1", n)
			}
		})
		t.Run("key from the payload", func(t *testing.T) {
			f := newFixture(t, v)
			f.topics = f.topics[:1]
			f.table.Topic, f.table.AggregateID = f.topics[0], "JSON_VALUE(payload, '$.order_id')"
			f.env["OUTBOXD_TOPIC"] = f.topics[0]
			f.env["OUTBOXD_COLUMN_AGGREGATE_ID"] = "payload:$.order_id"
			f.withTopics()
			p := f.startActive()
			f.commit(500)
			f.finish(p, "aggregate in the payload", 0)
			if n := countWarnings(p, ""); n != 0 {
				t.Errorf("%d warnings, want none", n)
			}
		})
	})
}

// Without an aggregate type column or a configured topic, the topic is named after the table.
func TestTopicDefaultsToTableName(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql") // other tests' statements cause warnings
	f := newFixture(t, variant{"mysql", inFile, harness.Laravel})
	f.topics = []string{f.table.Topic}
	f.ignoreOtherTestsCodecs()
	f.withTopics()
	p := f.startActive("OUTBOXD_COLUMN_AGGREGATE_ID=none")
	f.commit(100)
	f.finish(p, "topic of the table", 0)
	if n := countWarnings(p, ""); n != 0 {
		t.Errorf("%d warnings, want none", n)
	}
}
