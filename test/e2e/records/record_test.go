package records

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cloudevents/sdk-go/v2/event"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/e2e"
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
//
//test:tier nightly=mysql
func TestPerTableSettingsShapeRecords(t *testing.T) {
	t.Parallel()
	for _, server := range []string{"postgres", "mysql"} {
		t.Run(server, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On(server))
			for _, statement := range recordTables[server] {
				f.Exec(statement)
			}
			harness.DeleteTopicsLater(t, f.Topics...)
			harness.CreateTopic(t, f.Topics[0], recordPartitions, map[string]string{"retention.ms": "86400000"})
			harness.CreateTopic(t, f.Topics[1], recordPartitions, nil)
			for name, value := range map[string]string{
				"TABLES": "orders=shop_orders,bills=shop_bills", "NAME": harness.Unique("by-alias-"), "START": harness.DatedNow,
				"TABLE_ORDERS_COLUMN_ID": "uid", "TABLE_ORDERS_COLUMN_AGGREGATE_ID": "order_id", "TABLE_ORDERS_COLUMN_EVENT_TYPE": "kind", "TABLE_ORDERS_COLUMN_PAYLOAD": "body",
				"TABLE_ORDERS_COLUMN_TIMESTAMP": "made", "TABLE_ORDERS_COLUMN_HEADERS": "meta", "TABLE_ORDERS_COLUMN_PLACEMENT": "shard:partition,shard:header:on",
				"TABLE_ORDERS_HEADERS": "id,eventType:kind,position", "TABLE_ORDERS_KEY_FORMAT": "connect-json-schema", "TABLE_ORDERS_TOPIC": f.Topics[0],
				"TABLE_BILLS_HEADERS": "none", "TABLE_BILLS_COLUMN_AGGREGATE_ID": "customer", "TABLE_BILLS_PAYLOAD_FORMAT": "envelope", "TABLE_BILLS_COLUMN_PLACEMENT": "amount:envelope,raw:envelope",
				"TABLE_BILLS_EXPAND_JSON": "true", "TABLE_BILLS_TOPIC_ROUTE_BY": "customer", "TABLE_BILLS_TOPIC_ROUTE_REGEX": "c-(.*)", "TABLE_BILLS_TOPIC_ROUTE_REPLACEMENT": "outbox.event.$1",
			} {
				f.Env["OUTBOXD_"+name] = value
			}
			order := func(uid int, createdAt, shard string) {
				f.Exec(fmt.Sprintf(`INSERT INTO shop_orders VALUES (%d, 'placed', 42, '{"secret": 1.25}', '%s', %s, '{"tenant": "aä", "n": 7}')`, uid, createdAt, shard))
			}
			order(1, "2018-06-20 15:13:16.945104", "3")
			out := f.Run(0, "check")
			for _, want := range []string{
				"record.preview", "topic " + f.Topics[0], `headers id="1" kind="placed" position=`, `on="3" n="7" tenant="aä"`,
				"timestamp 2018-06-20T15:13:16.945104Z\n", "value of 16 bytes",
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
			if out := f.Run(0, "check", "--show-payload"); !strings.Contains(out, `value "{\"secret\": 1.25}"`) {
				t.Errorf("check does not show the payload:\n%s", out)
			}
			harness.SetTopicConfig(t, f.Topics[0], "retention.ms", "-1") // the records' timestamps are more than a day old
			p := f.StartActive()
			order(2, "2026-11-30 12:34:56.000001", "5")
			order(3, "2026-11-30 12:34:56.000001", "NULL")
			f.Exec(fmt.Sprintf(`INSERT INTO shop_bills VALUES ('406c07f3-26f0-4eea-a50c-109940064b8f', 'c-%s', '{"sum":  1.50}', 10.50, '%s')`, f.Types[1], map[string]string{"mysql": "ab"}[server]))
			f.Tail = harness.NewTail(t, f.Topics...)
			f.Tail.WaitRecords(t, 3)
			p.Stop(t)
			requireAliasRecords(f, harness.Records(t, f.Topics...))
			f.Exec("DELETE FROM shop_orders WHERE uid = 1") // this row predates the first start and was not published
			if result := f.Verify(0); result.Report.Matched != 3 {
				t.Errorf("verify: %+v", result)
			}
		})
	}
}

// recordPartitions covers the partitions that the rows of TestPerTableSettingsShapeRecords name.
const recordPartitions = 6

func requireAliasRecords(f *e2e.Fixture, records []checker.Record) {
	f.T.Helper()
	pinned := map[string]int32{"2": 5, "3": checker.Partition([]byte(`{"schema":{"type":"int32","optional":false},"payload":42}`), recordPartitions)}
	position := regexp.MustCompile(`^\S+#\d+$`)
	for _, r := range records {
		headers := map[string]string{}
		for _, h := range r.Headers {
			headers[h.Name] = string(h.Value)
		}
		if r.Topic == f.Topics[1] {
			want := fmt.Sprintf(`{"id":"406c07f3-26f0-4eea-a50c-109940064b8f","aggregateId":"c-%s","occurredAt":"…","payload":{"sum":  1.50},"amount":10.50,"raw":"%s"}`,
				f.Types[1], map[string]string{"mysql": "YWI="}[f.Service])
			value := regexp.MustCompile(`"occurredAt":"[^"]*"`).ReplaceAllString(string(r.Value), `"occurredAt":"…"`)
			if value != want || !json.Valid(r.Value) || string(r.Key) != "c-"+f.Types[1] {
				f.T.Errorf("bill %s %s, want %s", r.Key, value, want)
			}
			continue
		}
		id := headers["id"]
		if r.Partition != pinned[id] || r.Timestamp.UnixMilli() != 1796042096000 || string(r.Value) != `{"secret": 1.25}` ||
			string(r.Key) != `{"schema":{"type":"int32","optional":false},"payload":42}` {
			f.T.Errorf("order %s on partition %d at %s: %s %s", id, r.Partition, r.Timestamp, r.Key, r.Value)
		}
		if headers["kind"] != "placed" || headers["tenant"] != "aä" || headers["n"] != "7" || !position.MatchString(headers["position"]) || headers["on"] != map[string]string{"2": "5"}[id] {
			f.T.Errorf("order %s has headers %v", id, headers)
		}
	}
}

// In a table without aggregate columns, the key is the event ID or a member of the payload.
func TestDerivesKeyWithoutAggregateColumns(t *testing.T) {
	t.Parallel()
	newFixture := func(t *testing.T, v e2e.Variant) *e2e.Fixture {
		t.Helper()
		harness.Exclusive(t, v.Service) // other tests' statements cause warnings
		f := e2e.NewFixture(t, v)
		f.Topics = f.Topics[:1]
		f.Table.Topic = f.Topics[0]
		f.Env["OUTBOXD_TOPIC"] = f.Topics[0]
		return f.WithTopics()
	}
	t.Run("key from the id", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t, e2e.WorkerVariants[1])
		p := f.StartActive("OUTBOXD_COLUMN_AGGREGATE_ID=none")
		f.Commit(100)
		f.Finish(p, "no aggregates", 0)
		if n := e2e.CountWarnings(p, "OUTBOXD_COLUMN_AGGREGATE_ID"); n != 0 {
			t.Errorf("%d warnings about the missing aggregate id, want none", n)
		}
	})
	t.Run("key from the payload", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t, e2e.WorkerVariants[0])
		f.Table.AggregateID = "JSON_VALUE(payload, '$.order_id')"
		p := f.StartActive("OUTBOXD_COLUMN_AGGREGATE_ID=payload:$.order_id")
		f.Commit(100)
		f.Finish(p, "aggregate in the payload", 0)
		if n := e2e.CountWarnings(p, ""); n != 0 {
			t.Errorf("%d warnings, want none", n)
		}
	})
}

// Without an aggregate type column or a configured topic, the topic is named after the table.
func TestTopicDefaultsToTableName(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql") // other tests' statements cause warnings
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InFile, Shape: harness.Laravel})
	f.Topics = []string{f.Table.Topic}
	f.IgnoreOtherTestsCodecs()
	f.WithTopics()
	p := f.StartActive("OUTBOXD_COLUMN_AGGREGATE_ID=none")
	f.Commit(100)
	f.Finish(p, "topic of the table", 0)
	if n := e2e.CountWarnings(p, ""); n != 0 {
		t.Errorf("%d warnings, want none", n)
	}
}

//test:tier nightly=postgres
func TestCloudEventsSDKReadsPlacedColumns(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Exec("ALTER TABLE outbox ADD small int, ADD big bigint, ADD price decimal(10,2), ADD doc json, ADD list json, ADD unset int")
		p := f.StartActive("OUTBOXD_PAYLOAD_FORMAT=cloudevents-json",
			"OUTBOXD_COLUMN_PLACEMENT=small:envelope,big:envelope,price:envelope,doc:envelope,list:envelope,unset:envelope")
		f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, small, big, price, doc, list) VALUES ('" + f.Types[0] +
			`', 'a', 'created', '{}', -2147483648, 3000000000, 19.99, '{"a": 1}', '[1]')`)
		f.Tail.WaitEvents(t, 1)
		p.Stop(t)
		value := harness.Records(t, f.Topics[0])[0].Value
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

var columnSetting = regexp.MustCompile(`(?:to use it|identifies the aggregate,) [^;]*?set (OUTBOXD_\w+)='?([^' .]+)`)

// Columns under unconventional names stay out of the records until the operator applies the printed settings.
func TestUnusedColumnsAreNamedWithTheirSettings(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mariadb"))
	f.Exec("DROP TABLE outbox")
	f.Exec("CREATE TABLE outbox (id bigint PRIMARY KEY, destination_topic text, message_key text, event_name text, headers text, payload text, attempts int)")
	f.Exec(fmt.Sprintf(`INSERT INTO outbox VALUES (1, '%s', 'order-7', 'placed', '{"tenant": "north"}', '{"seq": 1}', 0)`, f.Topics[0]))
	f.WithTopics().Set("OUTBOXD_START=snapshot")

	mapping := f.Problem("table.mapping")
	const unused = "not published: destination_topic, message_key, event_name, headers, attempts"
	if !strings.Contains(mapping.Found, `key "id", value "payload", topic outbox.event.{table}, headers id; `+unused) {
		t.Fatalf("table.mapping: %s", mapping.Found)
	}
	for _, setting := range columnSetting.FindAllStringSubmatch(strings.ReplaceAll(mapping.Fix, "To use", "to use"), -1) {
		f.Env[setting[1]] = setting[2]
	}
	if rest := f.Problem("table.mapping"); rest.Status == preflight.StatusWarn || rest.Status == preflight.StatusFail {
		t.Errorf("the printed settings leave a warning: %s", rest.Fix)
	}

	p := f.StartActive()
	if line, _ := p.WaitLog(t, "some columns are not published", 0); fmt.Sprint(line.Fields["columns"]) != "[attempts]" {
		t.Errorf("the first start logs %s", line.Text)
	}
	f.Tail.WaitRecords(t, 1)
	p.Stop(t)
	record := harness.Records(t, f.Topics[0])[0]
	got := []string{"key=" + string(record.Key)}
	for _, h := range record.Headers {
		got = append(got, h.Name+"="+string(h.Value))
	}
	if want := []string{"key=order-7", "id=1", "eventType=placed", "tenant=north"}; !slices.Equal(got, want) {
		t.Errorf("the record has %q, want %q", got, want)
	}
}
