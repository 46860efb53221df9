package debezium

import (
	"encoding/json"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

const smt = "transforms.outbox."

// orders is a typical connector configuration.
var orders = map[string]any{
	"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "tasks.max": "1",
	"database.hostname": "db", "database.port": "5433", "database.user": "u", "database.password": "p w", "database.dbname": "shop",
	"topic.prefix": "shop", "plugin.name": "pgoutput", "slot.name": "dbz", "table.include.list": "public.outbox", "heartbeat.interval.ms": "1000",
	"key.converter": "org.apache.kafka.connect.storage.StringConverter", "value.converter": "org.apache.kafka.connect.json.JsonConverter",
	"transforms": "outbox", smt + "type": "io.debezium.transforms.outbox.EventRouter",
}

// options overrides entries of orders; nil removes one.
type options map[string]any

func (o options) read(t *testing.T) *Import {
	t.Helper()
	config := maps.Clone(orders)
	maps.Copy(config, o)
	maps.DeleteFunc(config, func(_ string, v any) bool { return v == nil })
	text, err := json.Marshal(map[string]any{"name": "Orders Outbox", "config": config})
	if err != nil {
		t.Fatal(err)
	}
	i, err := Convert(Input{Connector: text})
	if err != nil {
		t.Fatal(err)
	}
	return i
}

// has checks that the env file contains each line of want. "-NAME" requires that NAME is not set.
func has(t *testing.T, i *Import, want ...string) {
	t.Helper()
	text := i.EnvFile()
	for _, w := range want {
		if name, absent := strings.CutPrefix(w, "-"); absent {
			if strings.Contains(text, "\n"+name+"=") {
				t.Errorf("%s is set in\n%s", name, text)
			}
		} else if !slices.Contains(strings.Split(text, "\n"), w) {
			t.Errorf("no line %s in\n%s", w, text)
		}
	}
}

func TestImportsTypicalConnector(t *testing.T) {
	t.Parallel()
	i := options{}.read(t)
	if len(i.Unsupported) > 0 {
		t.Errorf("refused: %v", i.Unsupported)
	}
	has(t, i, "OUTBOXD_NAME=orders-outbox", "OUTBOXD_SOURCE_URL=postgres://db:5433/shop", "OUTBOXD_SOURCE_USER=u", "OUTBOXD_SOURCE_PASSWORD='p w'",
		"OUTBOXD_TABLES=public.outbox", "OUTBOXD_POSTGRES_SLOT=dbz", "OUTBOXD_POSTGRES_PUBLICATION=dbz_publication", "OUTBOXD_TOPIC_PREFIX=shop",
		"OUTBOXD_COLUMN_ID=id", "OUTBOXD_COLUMN_AGGREGATE_ID=aggregateid", "OUTBOXD_COLUMN_PAYLOAD=payload", "-OUTBOXD_COLUMN_TIMESTAMP", "-OUTBOXD_TOPIC_ROUTE_BY",
		"OUTBOXD_KEY_FORMAT=raw", "OUTBOXD_PAYLOAD_FORMAT=connect-json-schema", "OUTBOXD_HEADER_FORMAT=connect", "OUTBOXD_HEADERS=debezium-context,id", "OUTBOXD_ON_NULL_KEY=null",
		"# ignored heartbeat.interval.ms: outboxd advances its position automatically while the table is idle",
		"# ignored bootstrap.servers: is set on the worker, not in this file: set OUTBOXD_KAFKA_BROKERS")
}

// The router's options, and the connector options that affect records, map to settings.
func TestMapsOptionsToSettings(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		options options
		want    []string
	}{
		{options{smt + "table.field.event.id": "event id"}, []string{"OUTBOXD_COLUMN_ID='event id'"}},
		{options{smt + "table.field.event.key": "k"}, []string{"OUTBOXD_COLUMN_AGGREGATE_ID=k"}},
		{options{smt + "table.field.event.payload": "body"}, []string{"OUTBOXD_COLUMN_PAYLOAD=body"}},
		{options{smt + "table.field.event.timestamp": "at"}, []string{"OUTBOXD_COLUMN_TIMESTAMP=at", "OUTBOXD_COLUMN_TIMESTAMP_ZONE=UTC"}},
		{options{smt + "table.field.event.schema.version": "v"}, []string{"OUTBOXD_COLUMN_SCHEMA_VERSION=v"}},
		{options{smt + "table.fields.additional.placement": "type:header:eventType, a b : Envelope,p:partition"}, []string{"OUTBOXD_COLUMN_PLACEMENT='type:header:eventType,a b:envelope,p:partition'"}},
		{options{smt + "table.field.additional.missing": "ignore"}, []string{"OUTBOXD_ON_MISSING_COLUMN=ignore"}},
		{options{smt + "table.fields.additional.error.on.missing": "false"}, []string{"OUTBOXD_ON_MISSING_COLUMN=ignore"}},
		{options{smt + "table.field.additional.missing": "error"}, []string{"-OUTBOXD_ON_MISSING_COLUMN"}},
		{options{smt + "table.expand.json.payload": true, "value.converter.schemas.enable": false}, []string{"OUTBOXD_EXPAND_JSON=true", "OUTBOXD_PAYLOAD_FORMAT=connect-json"}},
		{options{smt + "table.expand.json.payload": "true"}, []string{"OUTBOXD_EXPAND_JSON=true", "OUTBOXD_PAYLOAD_FORMAT=connect-json-schema"}},
		{options{smt + "table.op.invalid.behavior": "fatal"}, []string{"OUTBOXD_ON_UPDATE=stop"}},
		{options{smt + "table.op.invalid.behavior": "error"}, []string{"OUTBOXD_ON_UPDATE=warn"}},
		{options{smt + "route.by.field": "kind"}, []string{"OUTBOXD_TOPIC_ROUTE_BY=kind"}},
		{options{smt + "route.topic.regex": `(.*)\.x`, smt + "route.topic.replacement": "ev.$1"}, []string{`OUTBOXD_TOPIC_ROUTE_REGEX='(.*)\.x'`, "OUTBOXD_TOPIC_ROUTE_REPLACEMENT='ev.$1'"}},
		{options{smt + "route.topic.replacement": "ev.${routedByValue}"}, []string{"OUTBOXD_TOPIC_ROUTE_REPLACEMENT='ev.${routedByValue}'"}},
		{options{smt + "route.tombstone.on.empty.payload": "true"}, []string{"OUTBOXD_TOMBSTONE_ON_EMPTY=true"}},
		{options{smt + "tracing.span.context.field": "ctx"}, []string{"OUTBOXD_COLUMN_TRACE=ctx", "OUTBOXD_HEADERS=debezium-context,traceparent,id"}},
		{options{smt + "tracing.with.context.field.only": "true", "extended.headers.enabled": "false"}, []string{"-OUTBOXD_COLUMN_TRACE", "OUTBOXD_HEADERS=traceparent,id"}},
		{options{"key.converter": "JsonConverter", "key.converter.schemas.enable": "false"}, []string{"OUTBOXD_KEY_FORMAT=connect-json"}},
		{options{"key.converter": "JsonConverter"}, []string{"OUTBOXD_KEY_FORMAT=connect-json-schema"}},
		{options{"value.converter": "io.debezium.converters.BinaryDataConverter", "value.converter.delegate.converter.type": "x"}, []string{"OUTBOXD_PAYLOAD_FORMAT=raw", "# ignored value.converter.delegate.converter.type: applies to heartbeats, which outboxd does not publish"}},
		{options{"header.converter": "org.apache.kafka.connect.json.JsonConverter"}, []string{"OUTBOXD_HEADER_FORMAT=connect-json-schema"}},
		{options{"header.converter": "a.JsonConverter", "header.converter.schemas.enable": false}, []string{"OUTBOXD_HEADER_FORMAT=connect-json"}},
		{options{"header.converter": "org.apache.kafka.connect.storage.StringConverter"}, []string{"OUTBOXD_HEADER_FORMAT=connect"}},
		{options{"exactly.once.support": "required"}, []string{"OUTBOXD_DELIVERY=exactly-once"}},
		{options{"producer.override.max.request.size": 5000000, "producer.override.compression.type": "zstd", "producer.override.bootstrap.servers": "k:1"},
			[]string{"OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=5000000", "OUTBOXD_KAFKA_COMPRESSION=zstd", "OUTBOXD_KAFKA_BROKERS=k:1"}},
		{options{"slot.failover": "true"}, []string{"OUTBOXD_POSTGRES_FAILOVER_SLOT=true"}},
		{options{"table.include.list": `public\.outbox, sales.Outbox-2`}, []string{`OUTBOXD_TABLES='public.outbox,sales."Outbox-2"'`}},
		{options{"connector.class": "MySqlConnector", "database.dbname": nil, "table.include.list": "shop.Outbox", "database.server.id": 5432001, "database.ssl.mode": "verify_ca", "plugin.name": nil, "slot.name": nil},
			[]string{"OUTBOXD_SOURCE_URL=mysql://db:5433/shop?ssl-mode=VERIFY_CA", "OUTBOXD_TABLES=shop.Outbox", "OUTBOXD_MYSQL_SERVER_ID=5432001", "OUTBOXD_START=resume"}},
		{options{"connector.class": "io.debezium.connector.mariadb.MariaDbConnector", "topic.prefix": nil, "database.server.name": "old", "table.include.list": nil, "table.whitelist": "a.b", "plugin.name": nil, "slot.name": nil},
			[]string{"OUTBOXD_SOURCE_URL=mariadb://db:5433/shop", "OUTBOXD_TABLES=a.b", "OUTBOXD_TOPIC_PREFIX=old"}},
		// a predicate that filters out heartbeats or other tables
		{options{smt + "predicate": "p", "predicates": "p", "predicates.p.type": "org.apache.kafka.connect.transforms.predicates.TopicNameMatches", "predicates.p.pattern": `shop\..*\.outbox`}, []string{"OUTBOXD_TABLES=public.outbox"}},
		{options{smt + "predicate": "p", smt + "negate": "true", "predicates": "p", "predicates.p.type": "TopicNameMatches", "predicates.p.pattern": "__debezium.*"}, []string{"OUTBOXD_TABLES=public.outbox"}},
		// credentials can be supplied separately
		{options{"database.user": "${file:/s:user}", "database.password": "${env:PW}"}, []string{"-OUTBOXD_SOURCE_USER", "-OUTBOXD_SOURCE_PASSWORD",
			"# ignored database.user: is a reference, which outboxd does not resolve: set OUTBOXD_SOURCE_USER, and OUTBOXD_SOURCE_PASSWORD or OUTBOXD_SOURCE_PASSWORD_FILE"}},
		{options{"database.password": "a${b"}, []string{"OUTBOXD_SOURCE_PASSWORD='a${b'"}},
	} {
		i := tc.options.read(t)
		if has(t, i, tc.want...); len(i.Unsupported) > 0 {
			t.Errorf("%v: unsupported %v", tc.options, i.Unsupported)
		}
	}
}

// Each unsupported option is reported by name, with a reason.
func TestReportsUnsupportedOptions(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		options     options
		option, why string
	}{
		{options{"value.converter": "io.confluent.connect.avro.AvroConverter"}, "value.converter", "schema.registry.url"},
		{options{"key.converter": nil}, "key.converter", "inherited from the worker"},
		{options{"value.converter": nil}, "value.converter", "inherited from the worker"},
		{options{"key.converter": "org.apache.kafka.connect.converters.LongConverter"}, "key.converter", "LongConverter"},
		{options{"value.converter": "io.debezium.converters.CloudEventsConverter"}, "value.converter", "cloudevents"},
		{options{"transforms": "outbox,x", "transforms.x.type": "a.B", "transforms.x.c": "1"}, "transforms.x.type", "a.B"},
		{options{smt + "route.topic.regex": "(?=a).*"}, smt + "route.topic.regex", "look-ahead"},
		{options{smt + "route.topic.regex": "[a-z&&[^x]]+"}, smt + "route.topic.regex", "intersection"}, // RE2 would interpret it differently
		{options{smt + "route.topic.replacement": "$7"}, smt + "route.topic.replacement", "valid group"},
		{options{smt + "table.expand.json.payload": "true", "value.converter": "StringConverter"}, smt + "table.expand.json.payload", "Struct{"},
		{options{smt + "table.fields.additional.placement": "type:envelope", "value.converter": "StringConverter"}, smt + "table.fields.additional.placement", "JsonConverter"},
		{options{"table.include.list": `public.out\d+`}, "table.include.list", "pattern"},
		{options{"table.include.list": nil}, "table.include.list", "is not set"},
		{options{"table.include.list": "public.outbox,public.customers", smt + "predicate": "p", "predicates": "p", "predicates.p.type": "TopicNameMatches", "predicates.p.pattern": `.*\.outbox`}, "table.include.list", "public.customers"},
		{options{smt + "predicate": "p", "predicates": "p", "predicates.p.type": "a.HasHeaderKey"}, "predicates.p.type", "HasHeaderKey"},
		{options{"database.hostname": "${env:HOST}", "database.user": "x"}, "database.hostname", "reference"},
		{options{"topic.prefix": "a\nOUTBOXD_ON_REJECT=skip"}, "topic.prefix", "more than one line"},
		{options{"decimal.handling.mode": "string", smt + "table.fields.additional.placement": "paid:envelope"}, "decimal.handling.mode", "decimal numbers"},
		{options{"binary.handling.mode": "hex"}, "binary.handling.mode", "binary columns"},
		{options{"producer.override.partitioner.class": "a.B"}, "producer.override.partitioner.class", "aggregates would move"},
		{options{"column.mask.hash.SHA-256.with.salt.x": "a.b.c"}, "column.mask.hash.SHA-256.with.salt.x", "stored values"},
	} {
		i := tc.options.read(t)
		if len(i.Unsupported) != 1 || i.Unsupported[0].Option != tc.option || !strings.Contains(i.Unsupported[0].Reason, tc.why) {
			t.Errorf("%v: unsupported %q", tc.options, i.Unsupported)
		}
		has(t, i, "-OUTBOXD_ON_REJECT")
	}
}

func TestIgnoresIrrelevantOptions(t *testing.T) {
	t.Parallel()
	i := options{"decimal.handling.mode": "precise", "time.precision.mode": "adaptive", "snapshot.mode": "no_data", "errors.tolerance": "all", "database.whitelist": "x", "tasks.max": nil,
		"value.converter.replace.null.with.default": "false", "offset.flush.interval.ms": 5, "signal.data.collection": "", "exactly.once.support": "requested", "read.only": nil}.read(t)
	var names []string
	for _, n := range i.Ignored {
		names = append(names, n.Option)
	}
	want := []string{"bootstrap.servers", "database.whitelist", "decimal.handling.mode", "errors.tolerance", "exactly.once.support", "heartbeat.interval.ms", "offset.flush.interval.ms", "snapshot.mode", "time.precision.mode", "value.converter.replace.null.with.default"}
	if !slices.Equal(names, want) || len(i.Unsupported) > 0 {
		t.Errorf("ignored %v, unsupported %v", names, i.Unsupported)
	}
}

func TestRejectsFilesThatAreNotOutboxConnectors(t *testing.T) {
	t.Parallel()
	for text, reason := range map[string]string{
		`{"connector.class": "io.debezium.connector.mysql.MySqlConnector"}`: "not an outbox relay",
		`{"connector.class": "x.OracleConnector"}`:                          "OracleConnector",
		`{"connector.class": {"a": 1}}`:                                     "not a string",
		`{`:                                                                 "JSON",
		`connector`:                                                         "KEY=VALUE",
		``:                                                                  "empty",
	} {
		if _, err := Convert(Input{Connector: []byte(text)}); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// A standalone worker's connector file uses Java properties syntax.
func TestStandaloneProperties(t *testing.T) {
	t.Parallel()
	i, err := Convert(Input{Connector: []byte("name=Orders\r\n" + `! of a standalone worker
connector.class: io.debezium.connector.postgresql.PostgresConnector
database.hostname db
database.dbname=shop
table.include.list=public.outbox
plugin.name=pgoutput
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.\
    StringConverter
transforms=outbox
transforms.outbox.type=io.debezium.transforms.outbox.EventRouter
transforms.outbox.route.topic.regex=(.*)\\.(\\w+)
transforms.outbox.route.topic.replacement=ev.$2
transforms.outbox.table.field.event.key=sch\u00fcssel
`)})
	if err != nil || len(i.Unsupported) > 0 {
		t.Fatal(err, i)
	}
	has(t, i, "OUTBOXD_NAME=orders", "OUTBOXD_SOURCE_URL=postgres://db:5432/shop", "OUTBOXD_PAYLOAD_FORMAT=raw", "OUTBOXD_HEADER_FORMAT=connect", `OUTBOXD_TOPIC_ROUTE_REGEX='(.*)\.(\w+)'`, "OUTBOXD_COLUMN_AGGREGATE_ID=schüssel")
}

func TestServerProperties(t *testing.T) {
	t.Parallel()
	const common = `# Debezium Server
debezium.sink.type=kafka
debezium.sink.kafka.producer.bootstrap.servers=k:9092
debezium.sink.kafka.wait.message.delivery.timeout.ms=1
debezium.source.connector.class=io.debezium.connector.mysql.MySqlConnector
debezium.source.offset.storage.file.filename=data/offsets.dat
debezium.source.database.hostname=db
debezium.source.topic.prefix=shop
debezium.source.table.include.list=shop\\.outbox
debezium.source.database.server.id=5501
debezium.format.value=simplestring
debezium.transforms=outbox
debezium.transforms.outbox.type=io.debezium.transforms.outbox.EventRouter
debezium.transforms.outbox.route.topic.replacement=ev.$${routedByValue}
quarkus.log.level=INFO
`
	for _, tc := range []struct {
		name, more string
		want       []string
		refused    string
	}{
		{"as documented", "", []string{
			"OUTBOXD_NAME=shop", "OUTBOXD_SOURCE_URL=mysql://db:3306/shop", "OUTBOXD_TABLES=shop.outbox", "OUTBOXD_MYSQL_SERVER_ID=5501", "OUTBOXD_KAFKA_BROKERS=k:9092", "OUTBOXD_START=resume",
			"OUTBOXD_PAYLOAD_FORMAT=raw", "OUTBOXD_KEY_FORMAT=connect-json-schema", "OUTBOXD_HEADER_FORMAT=connect-json-schema", "OUTBOXD_TOPIC_ROUTE_REPLACEMENT='ev.${routedByValue}'",
		}, ""},
		{"one setting for all formats", "debezium.format.schemas.enable=false\ndebezium.format.key.schemas.enable=true", []string{"OUTBOXD_KEY_FORMAT=connect-json-schema", "OUTBOXD_HEADER_FORMAT=connect-json"}, ""},
		{"Quarkus names", "quarkus.debezium.database.port=3307\nquarkus.debezium.key.converter.schemas.enable=false", []string{"OUTBOXD_SOURCE_URL=mysql://db:3307/shop", "OUTBOXD_KEY_FORMAT=connect-json"}, ""},
		{"environment names", `DEBEZIUM_SOURCE_DATABASE_PASSWORD="a\b"` + "\nDEBEZIUM_TRANSFORMS_OUTBOX_ROUTE_BY_FIELD=kind", []string{`OUTBOXD_SOURCE_PASSWORD='a\b'`, "OUTBOXD_TOPIC_ROUTE_BY=kind"}, ""},
		{"options that Debezium Server ignores", "debezium.transforms.outbox.table.field.event.timestamp=at\ndebezium.transforms.outbox.table.fields.additional.placement=a:header,p:partition", []string{"-OUTBOXD_COLUMN_TIMESTAMP", "OUTBOXD_COLUMN_PLACEMENT=a:header"}, ""},
		{"credentials from the environment", "debezium.source.database.user=${DB_USER}", []string{"-OUTBOXD_SOURCE_USER"}, ""},
		{"port from the environment", "debezium.source.database.port=${PORT:3306}", nil, "database.port"},
		{"a group that Quarkus would replace", "debezium.transforms.outbox.route.topic.replacement=ev.${routedByValue}", []string{"-OUTBOXD_TOPIC_ROUTE_REPLACEMENT"}, smt + "route.topic.replacement"},
		{"another sink", "debezium.sink.type=redis", nil, "debezium.sink.type"},
		{"another format", "debezium.format.key=avro", nil, "key.converter"},
	} {
		i, err := Convert(Input{Connector: []byte(common + tc.more)})
		if err != nil {
			t.Errorf("%s: %v", tc.name, err)
			continue
		}
		if has(t, i, tc.want...); (tc.refused == "") != (len(i.Unsupported) == 0) || tc.refused != "" && i.Unsupported[0].Option != tc.refused {
			t.Errorf("%s: unsupported %v", tc.name, i.Unsupported)
		}
		if i.Name != "" || i.OffsetsFile != "data/offsets.dat" {
			t.Errorf("%s: name %q, offsets in %q", tc.name, i.Name, i.OffsetsFile)
		}
	}
}

func TestOffsetToPosition(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, kind, offset, want string }{
		{"GTIDs before the transaction", "mysql", `{"ts_sec":1,"file":"bin.000003","pos":194,"gtids":"u:1-9","row":1,"event":2,"server_id":1}`, "u:1-9"},
		{"no GTIDs", "mysql", `{"file":"bin.000003","pos":194,"row":1,"event":2}`, "bin.000003:194"},
		{"MariaDB", "mariadb", `{"file":"bin.000003","pos":194,"gtids":"0-1-9"}`, "bin.000003:194"},
		{"slot position bounded by the last event", "postgres", `{"lsn":4294967298,"lsn_commit":1}`, SlotPosition + ":1/2"},
		{"after a snapshot", "postgres", `{"last_snapshot_record":true,"lsn":26,"snapshot":"INITIAL","snapshot_completed":true}`, SlotPosition + ":0/1A"},
		{"Postgres without an LSN", "postgres", `{}`, ""},
		{"during a snapshot", "mysql", `{"file":"bin.000003","pos":194,"snapshot":true}`, ""},
		{"nothing", "mysql", `{}`, ""},
	} {
		o, err := ParseOffset([]byte(tc.offset))
		var position string
		if err == nil {
			position, err = o.Position(tc.kind)
		}
		if position != tc.want || (err != nil) != (tc.want == "") {
			t.Errorf("%s: %q, %v", tc.name, position, err)
		}
	}
	if !IsOffsetKey([]byte(`["orders",{"server":"shop"}]`), "orders", "shop") || IsOffsetKey([]byte(`["orders",{"server":"shop"}]`), "orders", "other") {
		t.Error("offset key was not recognized")
	}
}

// With lsn.flush.mode=manual the slot can lag far behind the offset.
func TestDescribesDuplicatesAfterResume(t *testing.T) {
	t.Parallel()
	const last = "the last transaction that Debezium saved, committed at 1970-01-01T00:00:01Z; and, unless Debezium stopped cleanly, any events it published later"
	for lag, want := range map[int64]string{0: last, 1: "events in the 1 KiB of WAL ", 3 << 30: "events in the 3072 MiB of WAL "} {
		if got := (Offset{Micros: 1e6}).DescribeDuplicates(lag); !strings.HasPrefix(got, want) || !strings.HasSuffix(got, last) {
			t.Errorf("%d bytes behind: %s", lag, got)
		}
	}
}

// testdata/offsets.dat was written by Kafka Connect's FileOffsetBackingStore 4.3.1 (testdata/Offsets.java).
func TestFileOffset(t *testing.T) {
	t.Parallel()
	file, err := os.ReadFile("testdata/offsets.dat")
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ name, prefix, want string }{
		{"", "shop", `{"file":"bin.000003","pos":194}`},
		{"kafka", "other", `{"file":"bin.000004","pos":4}`},
		{"orders", "shop", ""},
		{"", "gone", ""}, // null
	} {
		if got, err := FileOffset(file, tc.name, tc.prefix); err != nil || string(got) != tc.want {
			t.Errorf("%q %q: %q, %v", tc.name, tc.prefix, got, err)
		}
	}
	for n := range file[:len(file)-1] { // the last byte only ends the map
		if _, err := FileOffset(file[:n], "", "nobody"); err == nil {
			t.Errorf("file truncated at %d was accepted", n)
		}
	}
}
