package debezium

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// A translation is a connector whose records depend on more than the router's options.
type translation struct {
	name string
	// options are lines of option=value; an empty value removes the option. KIND stands for the
	// aggregate type, PREFIX for topic.prefix and SMT for the package of Kafka's transformations.
	options  string
	topics   map[string]string // by table, the topic of its rows; the other tables' rows are not published
	payloads []any             // nil: samplePayloads
}

// compactPayloads are payloads that Debezium's expansion does not reformat.
var compactPayloads = []any{`{"id":1,"amount":10.5,"to":{"name":"Zürich"}}`, `{"lines":[{"sku":"a","qty":2}]}`, `plain text`}

var translations = []translation{
	{
		name: "converters of the worker",
		options: `key.converter=
			value.converter=
			value.converter.schemas.enable=false
			transforms.outbox.table.expand.json.payload= TRUE
			transforms.outbox.table.fields.additional.placement=type:envelope:eventType,tenant:HEADER`,
		topics:   map[string]string{"outbox": "outbox.event.KIND"},
		payloads: []any{`{"id": 1, "amount": 10.50}`, `{"lines": [{"sku": "a", "qty": 2}, {"sku": "b", "qty": 3}], "n": 3000000000}`, `{"a": [1, "x"]}`, `plain text`},
	},
	{
		name: "heartbeat table, pattern and later transformations",
		options: `table.include.list=public\.(outbox|bills),public.heartbeat
			heartbeat.interval.ms=500
			heartbeat.action.query=INSERT INTO heartbeat VALUES (1, now()) ON CONFLICT (id) DO UPDATE SET at = now()
			predicates=isOutbox
			predicates.isOutbox.type=SMT.predicates.TopicNameMatches
			predicates.isOutbox.pattern=.*\.(outbox|bills)
			transforms=outbox,rename,drop,add,version
			transforms.outbox.predicate=isOutbox
			transforms.outbox.table.fields.additional.placement=type:header:eventType,tenant:header
			transforms.rename.type=SMT.RegexRouter
			transforms.rename.regex=outbox\.event\.(.*)
			transforms.rename.replacement=shop.$1.v1
			transforms.drop.type=SMT.DropHeaders
			transforms.drop.headers=id,tenant
			transforms.add.type=SMT.InsertHeader
			transforms.add.header=tenant
			transforms.add.value.literal=shop, 100% "north"
			transforms.version.type=SMT.InsertHeader
			transforms.version.header=version
			transforms.version.value.literal=2
			producer.override.client.id=PREFIX`,
		topics: map[string]string{"outbox": "shop.KIND.v1", "bills": "shop.KIND.v1"},
	},
	{
		name: "a router for each table, and a filter",
		options: `table.include.list=public.outbox,public.bills,public.audit
			predicates=isBill,isAudit
			predicates.isBill.type=SMT.predicates.TopicNameMatches
			predicates.isBill.pattern=PREFIX.public.bills
			predicates.isAudit.type=SMT.predicates.TopicNameMatches
			predicates.isAudit.pattern=.*audit
			transforms=filter,outbox,bills
			transforms.filter.type=SMT.Filter
			transforms.filter.predicate=isAudit
			transforms.outbox.predicate=isBill
			transforms.outbox.negate=true
			transforms.bills.type=io.debezium.transforms.outbox.EventRouter
			transforms.bills.table.field.event.key=tenant
			transforms.bills.table.fields.additional.placement=aggregateid:header:account
			transforms.bills.route.topic.replacement=bills.${routedByValue}`,
		topics: map[string]string{"outbox": "outbox.event.KIND", "bills": "bills.KIND"},
	},
	{
		name: "type modes",
		options: `key.converter=org.apache.kafka.connect.json.JsonConverter
			key.converter.schemas.enable=false
			value.converter=org.apache.kafka.connect.json.JsonConverter
			value.converter.schemas.enable=false
			decimal.handling.mode=string
			binary.handling.mode=base64
			transforms.outbox.table.fields.additional.placement=type:envelope,price:header`,
		topics: map[string]string{"outbox": "outbox.event.KIND"},
	},
	{
		name: "binary mode",
		options: `key.converter=org.apache.kafka.connect.json.JsonConverter
			key.converter.schemas.enable=false
			value.converter=org.apache.kafka.connect.json.JsonConverter
			value.converter.schemas.enable=false
			binary.handling.mode=base64
			transforms.outbox.table.fields.additional.placement=bin:envelope,bin:header`,
		topics: map[string]string{"outbox": "outbox.event.KIND"},
	},
	{
		name: "binary payload as text",
		options: `binary.handling.mode=base64
			transforms.outbox.table.field.event.payload=bin
			transforms.outbox.route.tombstone.on.empty.payload=true`,
		topics: map[string]string{"outbox": "outbox.event.KIND"},
	},
	{
		name: "delegate converter and unwrapping after the router",
		options: `value.converter=io.debezium.converters.BinaryDataConverter
			value.converter.delegate.converter.type=org.apache.kafka.connect.json.JsonConverter
			value.converter.delegate.converter.type.schemas.enable=false
			time.precision.mode=connect
			transforms=outbox,unwrap
			transforms.outbox.table.expand.json.payload=true
			transforms.unwrap.type=io.debezium.transforms.ExtractNewRecordState`,
		topics:   map[string]string{"outbox": "outbox.event.KIND"},
		payloads: compactPayloads,
	},
}

// The real connector publishes some rows. Then outboxd publishes them again, to the same topics,
// with the settings that import-debezium derived. Each partition must have the same records twice.
func TestTranslationsMatchConnector(t *testing.T) {
	for _, c := range translations {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			c.run(t)
		})
	}
}

func (tr translation) run(t *testing.T) {
	tables := []string{"audit", "bills", "outbox"}
	db := harness.NewPostgres(t, "postgres")
	db.Exec(t, "CREATE TABLE heartbeat (id INT PRIMARY KEY, at TIMESTAMPTZ); ALTER TABLE heartbeat OWNER TO cdc")
	for _, table := range tables {
		db.Exec(t, strings.Replace(wideOutbox[load.Postgres], "outbox", table, 1)+"; ALTER TABLE "+table+" OWNER TO cdc")
	}
	c, kind := newConnector(t, db, nil), harness.Unique("order-")
	prefix := c.config["topic.prefix"]
	fill := strings.NewReplacer("KIND", kind, "PREFIX", prefix, "SMT", "org.apache.kafka.connect.transforms").Replace
	for line := range strings.Lines(fill(tr.options)) {
		option, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if c.config[option] = value; value == "" {
			delete(c.config, option)
		}
	}
	var topics []string
	for _, topic := range tr.topics {
		if topic = fill(topic); !slices.Contains(topics, topic) {
			topics = append(topics, topic)
		}
	}
	harness.CreateTopics(t, 6, topics...)
	if c.config["heartbeat.interval.ms"] != "" {
		harness.CreateTopics(t, 1, "__debezium-heartbeat."+prefix, prefix+".public.heartbeat")
	}
	tail := harness.NewTail(t, topics...)

	name, file := harness.Unique("shadow"), filepath.Join(t.TempDir(), "outboxd.env")
	a := &application{env: map[string]string{
		"OUTBOXD_KAFKA_BROKERS": harness.Brokers(t)[0], "OUTBOXD_CHECKPOINT": "file:" + filepath.Join(t.TempDir(), "checkpoint"),
		"OUTBOXD_POSTGRES_SLOT": name, "OUTBOXD_POSTGRES_PUBLICATION": name,
	}}
	a.run(t, 0, "import-debezium", c.writeConfig(t), "--worker-config", workerConfig(t), "--out", file)
	if a.run(t, 0, "setup", "--env-file", file, "--start", harness.DatedNow, "--yes"); t.Failed() {
		return
	}
	c.start(t)
	const rows = 40
	if tr.payloads == nil {
		tr.payloads = samplePayloads
	}
	for _, table := range tables {
		insert(t, db, table, []string{kind}, rows, tr.payloads)
	}
	published := rows * len(tr.topics)
	tail.WaitRecords(t, published)
	c.stop(t)
	p := harness.Start(t, harness.Command{Args: []string{"run", "--env-file", file}, Env: a.env})
	tail.WaitRecords(t, 2*published)
	p.Stop(t)
	requireRepeated(t, harness.Records(t, topics...), published)
}

// workerConfig returns the path of the test worker's properties.
func workerConfig(t *testing.T) string {
	t.Helper()
	path, err := filepath.Abs("../../support/services/connect/connect.properties")
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// requireRepeated checks that there are 2n records, and that the second half of each partition equals the first.
func requireRepeated(t *testing.T, records []checker.Record, n int) {
	t.Helper()
	if len(records) != 2*n {
		t.Fatalf("%d records, want %d", len(records), 2*n)
	}
	partitions := map[string][]checker.Record{}
	for _, r := range records {
		at := fmt.Sprint(r.Topic, "/", r.Partition)
		partitions[at] = append(partitions[at], r)
	}
	for at, log := range partitions {
		if len(log)%2 != 0 {
			t.Errorf("%s has %d records", at, len(log))
		}
		for i, half := 0, len(log)/2; i < half; i++ {
			theirs, ours := log[i], log[half+i]
			ignoreRunID(t, &theirs, &ours)
			ignoreReadTime(t, &theirs, &ours)
			if a, b := formatConsumed(theirs), formatConsumed(ours); a != b {
				t.Errorf("record %d of %s\n  Debezium %s\n  outboxd  %s", i, at, a, b)
				break
			}
		}
	}
}
