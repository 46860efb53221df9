package check

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
)

// releasedLabels are those that 0.9.0 looks for on the lease. They never change; a new setting needs a new label.
var releasedLabels = map[string]struct {
	env    []string
	labels holderLabels
}{
	"defaults": {nil, holderLabels{
		"dead letters false [127.0.0.1:1] outbox.dead-letter true\n",
		"delivery at-least-once false outbox.dead-letter\n",
		"format\n[{id id} {eventType eventType} {aggregateType aggregateType}] raw fail false false UTC\n", //nolint:dupword // two settings
		"lends the lease",
		"partitioner murmur2\n",
		"principal    []\n",
		"records 1048576 []\n{         } [] { } raw {{topic}-value 0} raw reject\n",
		"settings",
		"source postgres://relay@127.0.0.1:1/shop \n",
		"state kafka [127.0.0.1:1] at-least-once \n",
		"tables [outbox]\n",
		"topic kafka [127.0.0.1:1] false outbox.event.{aggregate_type} {  }  \n",
	}},
	"OAuth": {[]string{
		"OUTBOXD_KAFKA_SASL_MECHANISM=OAUTHBEARER", "OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_URL=https://idp.example/token",
		"OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_ID=relay", "OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_SECRET=hunter2", "OUTBOXD_KAFKA_SASL_OAUTH_SCOPE=kafka",
	}, holderLabels{
		"dead letters false [127.0.0.1:1] outbox.dead-letter true\n",
		"delivery at-least-once false outbox.dead-letter\n",
		"format\n[{id id} {eventType eventType} {aggregateType aggregateType}] raw fail false false UTC\n", //nolint:dupword // two settings
		"lends the lease",
		"partitioner murmur2\n",
		"principal  relay kafka []\n",
		"records 1048576 []\n{         } [] { } raw {{topic}-value 0} raw reject\n",
		"settings",
		"source postgres://relay@127.0.0.1:1/shop \n",
		"state kafka [127.0.0.1:1] at-least-once \n",
		"tables [outbox]\n",
		"topic kafka [127.0.0.1:1] false outbox.event.{aggregate_type} {  }  \n",
	}},
	"a value in every field": {[]string{
		"OUTBOXD_SOURCE_URL=mysql://relay:hunter2@db.example:3306/shop", "OUTBOXD_SOURCE_USER=other",
		"OUTBOXD_KAFKA_BROKERS=a.example:9093,b.example:9093", "OUTBOXD_KAFKA_TLS=on", "OUTBOXD_KAFKA_CREATE_TOPICS=true",
		"OUTBOXD_KAFKA_SASL_MECHANISM=SCRAM-SHA-512", "OUTBOXD_KAFKA_SASL_USERNAME=outboxd", "OUTBOXD_KAFKA_SASL_PASSWORD=hunter2",
		"OUTBOXD_CHECKPOINT=kafka:checkpoints", "OUTBOXD_DELIVERY=exactly-once",
		"OUTBOXD_ON_REJECT=dead-letter", "OUTBOXD_DEAD_LETTER_TOPIC=letters", "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=512KiB",
		"OUTBOXD_TABLES=outbox,audit=audit_log",
		"OUTBOXD_COLUMN_ID=uid", "OUTBOXD_COLUMN_AGGREGATE_ID=entity", "OUTBOXD_COLUMN_AGGREGATE_TYPE=kind", "OUTBOXD_COLUMN_EVENT_TYPE=name",
		"OUTBOXD_COLUMN_PAYLOAD=body", "OUTBOXD_COLUMN_TIMESTAMP=at", "OUTBOXD_COLUMN_HEADERS=meta", "OUTBOXD_COLUMN_TRACE=trace",
		"OUTBOXD_COLUMN_SCHEMA_VERSION=version", "OUTBOXD_COLUMN_ROW_ID=seq", "OUTBOXD_COLUMN_PLACEMENT=tenant:header:tenantId",
		"OUTBOXD_FILTER_BY=kind", "OUTBOXD_FILTER_REGEX=order.*", "OUTBOXD_ON_NULL_KEY=id", "OUTBOXD_KEY_FORMAT=connect-json", "OUTBOXD_HEADER_FORMAT=connect",
		"OUTBOXD_TABLE_AUDIT_TOPIC_ROUTE_BY=kind", "OUTBOXD_TABLE_AUDIT_TOPIC_ROUTE_REGEX=(.*)", "OUTBOXD_TABLE_AUDIT_TOPIC_ROUTE_REPLACEMENT=audit.$1",
		"OUTBOXD_TABLE_AUDIT_PAYLOAD_FORMAT=avro", "OUTBOXD_TABLE_AUDIT_SCHEMA_SUBJECT=audit-value", "OUTBOXD_TABLE_AUDIT_SCHEMA_VERSION=3",
		"OUTBOXD_SCHEMA_REGISTRY_URL=https://registry.example",
	}, holderLabels{
		"dead letters true [a.example:9093 b.example:9093] letters true\n",
		"delivery exactly-once true letters\n",
		"format\n" +
			"[{id id} {eventType eventType} {aggregateType aggregateType}] connect fail false false UTC\n" + //nolint:dupword // two settings
			"[{id id} {eventType eventType} {aggregateType aggregateType}] connect fail false false UTC\n", //nolint:dupword // two settings
		"lends the lease",
		"partitioner murmur2\n",
		"principal outboxd   []\n",
		"records 524288 [https://registry.example]\n" +
			"{uid entity kind name body at meta trace version seq} [{tenant header tenantId}] {kind order.*} avro {audit-value 3} connect-json id\n" +
			"{uid entity kind name body at meta trace version seq} [{tenant header tenantId}] {kind order.*} raw {{topic}-value 0} connect-json id\n",
		"settings",
		"source mysql://relay:***@db.example:3306/shop other\n",
		"state kafka [a.example:9093 b.example:9093] exactly-once checkpoints\n",
		"tables [audit_log outbox]\n",
		"topic kafka [a.example:9093 b.example:9093] true outbox.event.{aggregate_type} {  } kind name\n",
		"topic kafka [a.example:9093 b.example:9093] true outbox.event.{aggregate_type} {kind (.*) audit.$1} kind name\n",
	}},
}

func TestUpgradeIsNoChangeOfSettings(t *testing.T) {
	t.Parallel()
	for name, released := range releasedLabels {
		c := configtest.Load(t, released.env...)
		labels := LeaseLabels(c)
		for _, label := range released.labels {
			if !slices.Contains(labels, label) {
				t.Errorf("%s: the label %q is not among %q", name, label, labels)
			}
		}
		expect.Equal(t, name+": the records beside the release's", released.labels.compareRecords(c), same)
	}
}

func TestLastDayOfStartIsNoChangeOfSettings(t *testing.T) {
	t.Parallel()
	want := LeaseLabels(configtest.Load(t, "OUTBOXD_START=resume"))
	for _, start := range []string{"snapshot:9999-12-31", "snapshot:2020-01-01"} {
		if got := LeaseLabels(configtest.Load(t, "OUTBOXD_START="+start)); !slices.Equal(got, want) {
			t.Errorf("the labels of %s are %q, want %q", start, got, want)
		}
	}
}

func TestStandbyNoticesAnotherHeaderFormat(t *testing.T) {
	t.Parallel()
	raw, connect := configtest.Load(t), configtest.Load(t, "OUTBOXD_HEADER_FORMAT=connect-json-schema")
	expect.Equal(t, "raw beside connect", holderLabels(LeaseLabels(connect)).compareRecords(raw), changed)
	expect.Equal(t, "connect beside raw", holderLabels(LeaseLabels(raw)).compareRecords(connect), changed)
	expect.Equal(t, "connect beside connect", holderLabels(LeaseLabels(connect)).compareRecords(connect), same)
}

// A standby does not test a setting that no label has.
func TestEveryEventSettingIsInALabel(t *testing.T) {
	t.Parallel()
	before := LeaseLabels(configtest.Load(t))
	for field := range reflect.TypeFor[config.Event]().Fields() {
		// A preset only supplies the defaults of the others, and the added header is a constant, which fails no row.
		if field.Name == "Preset" || field.Name == "AddSource" {
			continue
		}
		c := configtest.Load(t)
		change(t, reflect.ValueOf(&c.Event).Elem().FieldByIndex(field.Index))
		if slices.Equal(LeaseLabels(c), before) {
			t.Errorf("no label has %s", field.Name)
		}
	}
}

// change gives a setting another value.
func change(t *testing.T, setting reflect.Value) {
	t.Helper()
	switch setting.Kind() {
	case reflect.String:
		setting.SetString("other")
	case reflect.Bool:
		setting.SetBool(!setting.Bool())
	case reflect.Slice:
		setting.Set(reflect.Append(setting, reflect.Zero(setting.Type().Elem())))
	case reflect.Struct:
		change(t, setting.Field(0))
	case reflect.Pointer:
		setting.Set(reflect.ValueOf(time.FixedZone("other", 3600)))
	default:
		t.Fatalf("cannot change a %s", setting.Type())
	}
}
