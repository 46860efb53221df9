package debezium

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
)

// A conversion is a test case: orders with some options changed, the other inputs, and the expected result.
type conversion struct {
	options  options
	worker   string
	set      []string
	resolver *Resolver

	want    []string          // as for has
	warns   map[string]string // by option, a part of a warning
	refuses map[string]string // by option, a part of the reason; no other option may be refused
}

func (c conversion) run(t *testing.T) *Import {
	t.Helper()
	merged := maps.Clone(orders)
	maps.Copy(merged, c.options)
	text, err := json.Marshal(map[string]any{"name": "orders", "config": merged})
	if err != nil {
		t.Fatal(err)
	}
	in := Input{Connector: text, Resolver: c.resolver}
	if c.worker != "" {
		in.Worker = []byte(c.worker)
	}
	for _, assignment := range c.set {
		option, value, _ := strings.Cut(assignment, "=")
		in.Set = append(in.Set, Setting{option, value})
	}
	i, err := Convert(in)
	if err != nil {
		t.Fatal(err)
	}
	has(t, i, c.want...)
	requireNotes(t, "warning", i.Warnings, c.warns)
	requireNotes(t, "refusal", i.Unsupported, c.refuses)
	if len(i.Unsupported) != len(c.refuses) {
		t.Errorf("refused %q", i.Unsupported)
	}
	if notes := fmt.Sprint(i.Warnings, i.Unsupported, i.Ignored); strings.Contains(notes, secret) {
		t.Errorf("a note has the secret: %s", notes)
	}
	return i
}

const secret = "hunter2"

func requireNotes(t *testing.T, kind string, notes []Note, want map[string]string) {
	t.Helper()
	for option, part := range want {
		if !slices.ContainsFunc(notes, func(n Note) bool { return n.Option == option && strings.Contains(n.Reason, part) }) {
			t.Errorf("no %s for %s with %q in %q", kind, option, part, notes)
		}
	}
}

func runAll(t *testing.T, cases map[string]conversion) {
	t.Helper()
	for name, c := range cases {
		t.Run(name, func(t *testing.T) { c.run(t) })
	}
}

type reasons = map[string]string

var mysql = options{"connector.class": "MySqlConnector", "database.dbname": nil, "table.include.list": "shop.outbox", "plugin.name": nil, "slot.name": nil}

// with returns o together with more.
func (o options) with(more options) options {
	merged := maps.Clone(o)
	maps.Copy(merged, more)
	return merged
}

func TestCaseAndPadding(t *testing.T) {
	t.Parallel()
	runAll(t, map[string]conversion{
		"keywords": {options: options{"exactly.once.support": " REQUIRED ", "plugin.name": "PgOutput ", "value.converter.schemas.enable": " FALSE", "database.sslmode": "Require",
			smt + "table.field.additional.missing": "IGNORE", "producer.override.compression.type": "ZSTD", "slot.name": " dbz "},
			want: []string{"OUTBOXD_DELIVERY=exactly-once", "OUTBOXD_POSTGRES_SLOT=dbz", "OUTBOXD_PAYLOAD_FORMAT=connect-json", "OUTBOXD_ON_MISSING_COLUMN=ignore",
				"OUTBOXD_KAFKA_COMPRESSION=zstd", "OUTBOXD_SOURCE_URL=postgres://db:5433/shop?sslmode=require"}},
		"a password keeps its padding": {options: options{"database.password": " p "}, want: []string{"OUTBOXD_SOURCE_PASSWORD=' p '"}},
		"a list over several lines":    {options: options{"table.include.list": "public.a,\n  public.b\n"}, want: []string{"OUTBOXD_TABLES=public.a,public.b"}},
		"invalid keywords": {options: options{"exactly.once.support": "require", "value.converter.schemas.enable": "no"},
			refuses: reasons{"exactly.once.support": "requested, required", "value.converter.schemas.enable": "true, false"}},
		"MariaDB's TLS modes": {options: mysql.with(options{"connector.class": "MariaDbConnector", "database.ssl.mode": "verify-full"}),
			want: []string{"OUTBOXD_SOURCE_URL=mariadb://db:5433/shop?ssl-mode=VERIFY_IDENTITY"}},
	})
}

func TestValidatesTheResult(t *testing.T) {
	t.Parallel()
	runAll(t, map[string]conversion{
		"slot":        {options: options{"slot.name": "Stage"}, refuses: reasons{"slot.name": "OUTBOXD_POSTGRES_SLOT"}},
		"server ID":   {options: mysql.with(options{"database.server.id": "0"}), refuses: reasons{"database.server.id": "OUTBOXD_MYSQL_SERVER_ID"}},
		"placement":   {options: options{smt + placementOption: "a:footer"}, refuses: reasons{smt + placementOption: "footer"}},
		"port":        {options: options{"database.port": "db"}, refuses: reasons{"database.port": "port number"}},
		"no database": {options: options{"database.dbname": nil}, want: []string{"-OUTBOXD_SOURCE_URL"}, warns: reasons{"database.dbname": "OUTBOXD_SOURCE_URL"}},
		"no tables":   {options: mysql.with(options{"table.include.list": nil}), refuses: reasons{"table.include.list": "is not set"}},
		"replication": {options: options{"topic.creation.default.replication.factor": "0"}, refuses: reasons{"topic.creation.default.replication.factor": "invalid"}},
	})
}

func TestWorkerAndOverrides(t *testing.T) {
	t.Parallel()
	const properties = "bootstrap.servers=PLAINTEXT://a:9092, SSL://b:9093\nkey.converter=JsonConverter\nkey.converter.schemas.enable=false\nvalue.converter=JsonConverter\noffset.storage.topic=offsets\n"
	inherited := options{"key.converter": nil, "value.converter": nil}
	runAll(t, map[string]conversion{
		"inherited converters": {options: inherited, worker: properties,
			want: []string{"OUTBOXD_KEY_FORMAT=connect-json", "OUTBOXD_PAYLOAD_FORMAT=connect-json-schema", "OUTBOXD_KAFKA_BROKERS=a:9092,b:9093", "-OUTBOXD_KAFKA_TLS", "-OUTBOXD_DELIVERY"}},
		"the connector's options need its class": {options: inherited.with(options{"value.converter.schemas.enable": false}), worker: properties,
			want: []string{"OUTBOXD_PAYLOAD_FORMAT=connect-json-schema"}, warns: reasons{"value.converter.schemas.enable": "has no effect"}},
		"the worker's options need its class": {options: options{"key.converter": "JsonConverter"}, worker: properties, want: []string{"OUTBOXD_KEY_FORMAT=connect-json-schema"}},
		"exactly-once worker":                 {worker: properties + "exactly.once.source.support=Enabled", want: []string{"OUTBOXD_DELIVERY=exactly-once"}},
		"the connector's producer wins": {options: options{"producer.override.compression.type": "gzip"}, worker: properties + "producer.compression.type=zstd\nproducer.max.request.size=2000000000",
			want: []string{"OUTBOXD_KAFKA_COMPRESSION=gzip", "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=94371840"}},
		"the worker's partitioner": {worker: properties + "producer.partitioner.class=a.B", refuses: reasons{"worker producer.partitioner.class": "would move"}},
		"an interceptor":           {worker: properties + "producer.interceptor.classes=a.B", refuses: reasons{"worker producer.interceptor.classes": "--set 'producer.interceptor.classes='"}},
		"removing the interceptor": {worker: properties + "producer.interceptor.classes=a.B", set: []string{"producer.interceptor.classes="}},
		"overrides": {options: inherited, worker: properties, set: []string{"key.converter.schemas.enable=true", "bootstrap.servers=c:1", "slot.name=", "database.password=${x}"},
			want: []string{"OUTBOXD_KEY_FORMAT=connect-json-schema", "OUTBOXD_KAFKA_BROKERS=c:1", "OUTBOXD_POSTGRES_SLOT=debezium", "OUTBOXD_SOURCE_PASSWORD='${x}'"}},
		"converters without a worker": {options: inherited, set: []string{"key.converter=StringConverter", "value.converter=JsonConverter", "value.converter.schemas.enable=false"},
			want: []string{"OUTBOXD_KEY_FORMAT=raw", "OUTBOXD_PAYLOAD_FORMAT=connect-json"}},
		"an override does not revive an idle option": {options: options{"key.converter": nil, "key.converter.schemas.enable": false}, set: []string{"key.converter=JsonConverter"},
			refuses: reasons{"key.converter.schemas.enable": "had no effect"}},
	})
	if i := (conversion{worker: properties}).run(t); i.OffsetsTopic != "offsets" {
		t.Errorf("offsets topic %q", i.OffsetsTopic)
	}
}

func TestKafkaSecurity(t *testing.T) {
	t.Parallel()
	const (
		p     = producerOverride
		base  = "bootstrap.servers=k:9093\n"
		login = `a.ScramLoginModule required username="relay" password="` + secret + `\"; x";`
	)
	sasl := options{p + "security.protocol": "sasl_ssl", p + "sasl.mechanism": "SCRAM-SHA-512"}
	history := mysql.with(options{"schema.history.internal.kafka.bootstrap.servers": "h:1", "schema.history.internal.producer.security.protocol": "SSL"})
	runAll(t, map[string]conversion{
		"SCRAM": {options: sasl.with(options{p + "sasl.jaas.config": login}),
			want: []string{"OUTBOXD_KAFKA_TLS=on", "OUTBOXD_KAFKA_SASL_MECHANISM=SCRAM-SHA-512", "OUTBOXD_KAFKA_SASL_USERNAME=relay", `OUTBOXD_KAFKA_SASL_PASSWORD='hunter2"; x'`}},
		"no login": {options: sasl, want: []string{"OUTBOXD_KAFKA_TLS=on", "-OUTBOXD_KAFKA_SASL_USERNAME"}, warns: reasons{p + "sasl.jaas.config": "OUTBOXD_KAFKA_SASL_PASSWORD"}},
		"a reference in the login": {options: sasl.with(options{p + "sasl.jaas.config": `m required username='relay' password='${PW:-` + secret + `}';`}),
			want: []string{"OUTBOXD_KAFKA_SASL_USERNAME=relay", "-OUTBOXD_KAFKA_SASL_PASSWORD"}, warns: reasons{p + "sasl.jaas.config": "is a reference"}},
		"PLAIN without TLS": {worker: base + "producer.security.protocol=SASL_PLAINTEXT\nproducer.sasl.mechanism=PLAIN\nsasl.jaas.config=m required username=a password=b;",
			want: []string{"-OUTBOXD_KAFKA_TLS", "OUTBOXD_KAFKA_ALLOW_PLAINTEXT=true", "OUTBOXD_KAFKA_SASL_PASSWORD=b"}},
		"another cluster does not get the worker's login": {options: options{p + "bootstrap.servers": "other:1"}, worker: base + "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN",
			want: []string{"OUTBOXD_KAFKA_BROKERS=other:1", "-OUTBOXD_KAFKA_TLS", "-OUTBOXD_KAFKA_SASL_MECHANISM"}},
		"the schema history's cluster":          {options: history, want: []string{"OUTBOXD_KAFKA_BROKERS=h:1", "OUTBOXD_KAFKA_TLS=on"}},
		"a managed worker has no brokers":       {options: history, worker: "key.converter=StringConverter", want: []string{"OUTBOXD_KAFKA_BROKERS=h:1", "OUTBOXD_KAFKA_TLS=on"}},
		"another address for them":              {options: history, worker: "key.converter=StringConverter", set: []string{"bootstrap.servers=o:1"}, want: []string{"OUTBOXD_KAFKA_TLS=on"}},
		"the history on the producer's brokers": {options: history.with(options{p + "bootstrap.servers": "h:1"}), want: []string{"OUTBOXD_KAFKA_TLS=on"}},
		"the history on other brokers":          {options: history, worker: base, want: []string{"OUTBOXD_KAFKA_BROKERS=k:9093", "-OUTBOXD_KAFKA_TLS"}},
		"the worker is not known":               {warns: reasons{p + "security.protocol": "without TLS or SASL", "exactly.once.support": "at least once"}},
		"a managed worker hides its security":   {worker: "key.converter=StringConverter", warns: reasons{p + "security.protocol": "without TLS or SASL"}},
		"a login without its protocol":          {options: options{p + "sasl.jaas.config": login}, refuses: reasons{p + "security.protocol": "--worker-config"}},
		"a store without its protocol":          {options: options{p + "ssl.keystore.location": "k.pem"}, refuses: reasons{p + "security.protocol": "--worker-config"}},
		"comments in the login": {options: sasl.with(options{p + "sasl.jaas.config": "m required username=a password=\"b//c\"\n// username=old\n/* password=old */;"}),
			want: []string{"OUTBOXD_KAFKA_SASL_USERNAME=a", "OUTBOXD_KAFKA_SASL_PASSWORD=b//c"}},
		"references with spaces and quotes": {options: sasl.with(options{p + "sasl.jaas.config": `m required username={{ .user }} password="{{ index . "pw" }}";`}),
			want: []string{"-OUTBOXD_KAFKA_SASL_USERNAME", "-OUTBOXD_KAFKA_SASL_PASSWORD"}, warns: reasons{p + "sasl.jaas.config": "is a reference"}},
		"OAuth": {options: sasl.with(options{p + "sasl.mechanism": "OAUTHBEARER", p + "sasl.oauthbearer.token.endpoint.url": "https://idp/token",
			p + "sasl.jaas.config": `m required clientId="c" clientSecret="` + secret + `" scope="s" extension_logicalCluster="l";`}),
			want: []string{"OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_URL=https://idp/token", "OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_ID=c", "OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_SECRET=hunter2",
				"OUTBOXD_KAFKA_SASL_OAUTH_SCOPE=s", "OUTBOXD_KAFKA_SASL_OAUTH_EXTENSIONS=logicalCluster=l"}},
		"MSK": {options: sasl.with(options{p + "sasl.mechanism": "AWS_MSK_IAM"}), want: []string{"OUTBOXD_KAFKA_SASL_MECHANISM=AWS_MSK_IAM"}},
		"MSK with a role": {options: sasl.with(options{p + "sasl.mechanism": "AWS_MSK_IAM", p + "sasl.jaas.config": `m required awsRoleArn="arn:aws:iam::111122223333:role/r";`}),
			want: []string{"OUTBOXD_KAFKA_SASL_MECHANISM=AWS_MSK_IAM"}, warns: reasons{p + "sasl.jaas.config": "AWS_PROFILE"}},
		"Kerberos": {options: sasl.with(options{p + "sasl.mechanism": nil}), refuses: reasons{p + "sasl.mechanism": "GSSAPI"}},
		"PEM stores": {worker: base + "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location=/ca\nssl.keystore.location=/me.pem\nssl.endpoint.identification.algorithm=",
			want:  []string{"OUTBOXD_KAFKA_TLS_CA_FILE=/ca", "OUTBOXD_KAFKA_TLS_CERT_FILE=/me.pem", "OUTBOXD_KAFKA_TLS_KEY_FILE=/me.pem"},
			warns: reasons{"worker ssl.endpoint.identification.algorithm": "always verifies"}},
		"Java stores": {worker: base + "security.protocol=SSL\nssl.truststore.location=/t.jks\nssl.truststore.password=" + secret + "\nssl.keystore.key=" + secret,
			refuses: reasons{"worker ssl.truststore.location": "keytool -list -rfc", "worker ssl.keystore.key": "--set 'ssl.keystore.location=keystore.pem'"}},
		"an exported store": {worker: base + "security.protocol=SSL\nssl.truststore.location=/t.jks", set: []string{"ssl.truststore.location=truststore.pem"},
			want: []string{"OUTBOXD_KAFKA_TLS_CA_FILE=truststore.pem"}},
	})
}

func TestTopicCreation(t *testing.T) {
	t.Parallel()
	const c = "topic.creation."
	creates := options{c + "default.partitions": 6, c + "default.replication.factor": -1}
	runAll(t, map[string]conversion{
		"default group": {options: creates.with(options{c + "default.cleanup.policy": "compact"}),
			want:  []string{"OUTBOXD_KAFKA_CREATE_TOPICS=true", "OUTBOXD_KAFKA_TOPIC_PARTITIONS=6", "OUTBOXD_KAFKA_TOPIC_REPLICATION=-1"},
			warns: reasons{c + "default.cleanup.policy": "does not apply"}},
		"default topic":             {options: creates, want: []string{"OUTBOXD_TOPIC=outbox.event.{aggregate_type}"}},
		"routed topic":              {options: creates.with(options{"transforms.outbox.route.by.field": "topic"}), want: []string{"-OUTBOXD_TOPIC"}},
		"disabled on the worker":    {options: creates, worker: "bootstrap.servers=k\n" + c + "enable=false", want: []string{"-OUTBOXD_KAFKA_CREATE_TOPICS"}},
		"disabled on the connector": {options: creates.with(options{c + "enable": false}), want: []string{"OUTBOXD_KAFKA_CREATE_TOPICS=true"}, warns: reasons{c + "enable": "no effect"}},
		"a group with more partitions": {options: creates.with(options{c + "groups": "big", c + "big.include": ".*Order", c + "big.partitions": 24}),
			want: []string{"-OUTBOXD_KAFKA_CREATE_TOPICS"}, warns: reasons{c + "groups": "creates no topics"}},
	})
}

// predicate returns the options that restrict a transformation to the topics that match pattern.
func predicate(transform, pattern string) options {
	return options{"transforms." + transform + ".predicate": transform, "predicates." + transform + ".type": "TopicNameMatches", "predicates." + transform + ".pattern": pattern}
}

func TestTables(t *testing.T) {
	t.Parallel()
	const list = "table.include.list"
	runAll(t, map[string]conversion{
		"anchors":       {options: options{list: `^public\.outbox$`}, want: []string{"OUTBOXD_TABLES=public.outbox"}},
		"alternatives":  {options: options{list: `public.(a|b)_outbox,s[12]\.o`}, want: []string{"OUTBOXD_TABLES=public.a_outbox,public.b_outbox,s1.o,s2.o"}, warns: reasons{list: "is expanded"}},
		"any schema":    {options: options{list: `.*\.outbox`, "schema.include.list": "a, b"}, want: []string{"OUTBOXD_TABLES=a.outbox,b.outbox"}},
		"open pattern":  {options: options{list: `.*\.outbox,s.outbox_.+,t_[^.]+\.o`}, want: []string{"OUTBOXD_TABLES=*.outbox,s.outbox_*,t_*.o"}},
		"open schemas":  {options: options{list: `.*\.outbox`, "schema.include.list": "t_.*"}, want: []string{"OUTBOXD_TABLES=t_*.outbox"}},
		"open, routed":  {options: predicate("outbox", `.*\.outbox`).with(options{list: `t_.*\.outbox`}), want: []string{"OUTBOXD_TABLES=t_*.outbox"}},
		"open capitals": {options: options{list: `Tenant_.*\.outbox`}, want: []string{"-OUTBOXD_TABLES"}, refuses: reasons{list: "capitals"}},
		"only digits":   {options: options{list: `t_\d+\.outbox`}, want: []string{"-OUTBOXD_TABLES"}, refuses: reasons{list: "--set"}},
		"every table":   {options: options{list: `public\..*`}, want: []string{"-OUTBOXD_TABLES"}, refuses: reasons{list: "--set"}},
		"open, narrow":  {options: options{list: `t_.*\.outbox`, "schema.exclude.list": "t_1"}, want: []string{"-OUTBOXD_TABLES"}, refuses: reasons{list: "--set"}},
		"many names":    {options: options{list: `public.o[a-z][a-z]`}, refuses: reasons{list: "pattern"}},
		"no schema":     {options: options{list: "outbox"}, refuses: reasons{list: "schemas"}},
		"capitals":      {options: options{list: "public.OutboxEvent"}, want: []string{`OUTBOXD_TABLES='public."OutboxEvent"'`}, warns: reasons{list: "public.outboxevent"}},
		"both lists":    {options: options{"table.whitelist": "a.b"}, want: []string{"OUTBOXD_TABLES=public.outbox"}},
		"schema filter": {options: options{list: "a.outbox,b.outbox", "schema.include.list": "B"}, want: []string{"OUTBOXD_TABLES=b.outbox"},
			warns: reasons{list: "a.outbox is omitted"}},
		"heartbeat table with a predicate": {options: predicate("outbox", ".*outbox").with(options{list: "public.outbox,public.pulse", "heartbeat.action.query": `UPDATE "pulse" SET at = now()`}),
			want: []string{"OUTBOXD_TABLES=public.outbox"}, warns: reasons{list: "no longer needed"}},
		"heartbeat and signal tables": {options: options{list: "public.outbox,public.dbz_heartbeat,public.sig", "heartbeat.action.query": "insert into public.dbz_heartbeat(id) values (1)", "signal.data.collection": "public.sig"},
			want: []string{"OUTBOXD_TABLES=public.outbox"}},
		"heartbeats in an outbox": {options: options{list: "public.a,public.b", "heartbeat.action.query": "INSERT INTO b VALUES (1)"}, want: []string{"OUTBOXD_TABLES=public.a,public.b"}},
		"a router for each table": {options: predicate("outbox", `.*\.a`).with(predicate("more", `.*\.b`)).with(options{list: "public.a,public.b",
			"transforms": "outbox,more", "transforms.more.type": eventRouter, "transforms.more.table.field.event.key": "k", smt + "route.topic.replacement": "a"}),
			want: []string{"OUTBOXD_TABLES=a_1=public.a,b_2=public.b", "OUTBOXD_TABLE_A_1_COLUMN_AGGREGATE_ID=aggregateid", "OUTBOXD_TABLE_B_2_COLUMN_AGGREGATE_ID=k",
				"OUTBOXD_TABLE_A_1_TOPIC_ROUTE_REPLACEMENT=a", "-OUTBOXD_TABLE_B_2_TOPIC_ROUTE_REPLACEMENT", "-OUTBOXD_TOPIC_ROUTE_REPLACEMENT"}},
	})
}

func TestOtherTransformations(t *testing.T) {
	t.Parallel()
	const x = "transforms.x."
	after := func(class string, more options) options {
		return more.with(options{"transforms": "outbox,x", x + "type": "org.apache.kafka.connect.transforms." + class})
	}
	rename := func(regex, replacement string) options {
		return after("RegexRouter", options{x + "regex": regex, x + "replacement": replacement})
	}
	const topic = "OUTBOXD_TOPIC_ROUTE_REPLACEMENT"
	runAll(t, map[string]conversion{
		"rename all":         {options: rename("(.*)", "prod.$1.v1"), want: []string{topic + "='prod.outbox.event.${routedByValue}.v1'"}},
		"rename the prefix":  {options: rename(`^outbox\.event.(?<rest>.+)$`, "${rest}"), want: []string{topic + "='${routedByValue}'"}},
		"rename to one":      {options: rename(".*", "events").with(options{smt + "route.topic.regex": "(a|b).*", smt + "route.topic.replacement": "$1"}), want: []string{topic + "=events", "-OUTBOXD_TOPIC_ROUTE_REGEX"}},
		"rename a constant":  {options: rename("(.)-(.)", "$2-$1").with(options{smt + "route.topic.replacement": "a-b"}), want: []string{topic + "=b-a"}},
		"rename others":      {options: rename(`shop\.(\w+)`, "$1"), want: []string{"-" + topic}},
		"rename some":        {options: rename(`outbox.event.Order(.*)`, "$1"), refuses: reasons{x + "regex": "some of the router's topics"}},
		"rename a rewritten": {options: rename("(.*)", "p.$1").with(options{smt + "route.topic.regex": "(a|b).*", smt + "route.topic.replacement": "$1"}), refuses: reasons{x + "replacement": "cannot be combined"}},
		"drop headers": {options: after("DropHeaders", options{x + "headers": "id, t", smt + placementOption: "type:header:t,b:header,id:envelope"}),
			want: []string{"OUTBOXD_HEADERS=debezium-context", "OUTBOXD_COLUMN_PLACEMENT=b:header,id:envelope"}},
		"drop the only header": {options: after("DropHeaders", options{x + "headers": "id", "extended.headers.enabled": false}), want: []string{"OUTBOXD_HEADERS=none"}},
		"filter heartbeats":    {options: after("Filter", predicate("x", "__debezium-heartbeat.*")), want: []string{"OUTBOXD_TABLES=public.outbox"}},
		"filter a table": {options: after("Filter", predicate("x", ".*audit")).with(options{"transforms": "x,outbox", "table.include.list": "public.outbox,public.audit"}),
			want: []string{"OUTBOXD_TABLES=public.outbox"}},
		"filter some events":       {options: after("Filter", predicate("x", ".*Order")), refuses: reasons{"predicates.x.pattern": "some of the router's topics"}},
		"only for other topics":    {options: after("InsertField$Value", predicate("x", `shop\..*`))},
		"unwrap after the router":  {options: options{"transforms": "outbox,x", x + "type": "io.debezium.transforms.ExtractNewRecordState"}, warns: reasons{x + "type": "no effect"}},
		"unwrap before the router": {options: options{"transforms": "x,outbox", x + "type": "io.debezium.transforms.ExtractNewRecordState"}, refuses: reasons{x + "type": "--set 'transforms=outbox'"}},
		"a second router is idle":  {options: options{"transforms": "outbox,x", x + "type": eventRouter, x + "route.by.field": "k"}, want: []string{"-OUTBOXD_TOPIC_ROUTE_BY"}},
	})
}

func TestEncodings(t *testing.T) {
	t.Parallel()
	const v = "value.converter"
	avro := options{v: "io.confluent.connect.avro.AvroConverter", v + ".schema.registry.url": "https://r,https://s"}
	binary := options{v: "BinaryDataConverter", v + ".delegate.converter.type": "JsonConverter", v + ".delegate.converter.type.schemas.enable": false}
	runAll(t, map[string]conversion{
		"no column of the type":   {options: options{"time.precision.mode": "connect", smt + placementOption: "event_type:header,traceId:envelope"}, warns: reasons{"time.precision.mode": "event_type, traceId"}},
		"perhaps such a column":   {options: options{"time.precision.mode": "connect", smt + placementOption: "created:header"}, refuses: reasons{"time.precision.mode": "created"}},
		"decimal header":          {options: options{"decimal.handling.mode": "string", smt + placementOption: "total:header"}, want: []string{"OUTBOXD_COLUMN_PLACEMENT=total:header"}},
		"base64":                  {options: options{"binary.handling.mode": "base64", v + ".schemas.enable": false}, want: []string{"OUTBOXD_COLUMN_AGGREGATE_ID=aggregateid|tobase64", "OUTBOXD_COLUMN_PAYLOAD=payload"}},
		"another charset":         {options: options{"key.converter.converter.encoding": "UTF-16"}, refuses: reasons{"key.converter.converter.encoding": "UTF-8"}},
		"binary payload":          {options: binary, want: []string{"OUTBOXD_PAYLOAD_FORMAT=raw"}, warns: reasons{v: "assumed"}},
		"delegated payload":       {options: binary.with(options{smt + "table.expand.json.payload": true}), want: []string{"OUTBOXD_PAYLOAD_FORMAT=connect-json", "OUTBOXD_EXPAND_JSON=true"}},
		"two columns, one header": {options: options{smt + placementOption: "type:header:id"}, refuses: reasons{smt + placementOption: "header id"}},
		"Avro": {options: avro.with(options{v + ".basic.auth.credentials.source": "USER_INFO", v + ".basic.auth.user.info": "u:" + secret}),
			want:  []string{"OUTBOXD_PAYLOAD_FORMAT=avro", "OUTBOXD_SCHEMA_REGISTRY_URL=https://r,https://s", "OUTBOXD_SCHEMA_REGISTRY_USER=u", "OUTBOXD_SCHEMA_REGISTRY_PASSWORD=hunter2"},
			warns: reasons{v: "registers no schema"}},
		"Avro, expanded":   {options: avro.with(options{smt + "table.expand.json.payload": true}), refuses: reasons{smt + "table.expand.json.payload": "infer"}},
		"Avro envelope":    {options: avro.with(options{smt + placementOption: "type:envelope"}), refuses: reasons{smt + placementOption: "Avro record"}},
		"Avro key":         {options: options{"key.converter": avro[v]}, refuses: reasons{"key.converter": "AvroConverter"}},
		"Apicurio":         {options: avro.with(options{v: "io.apicurio.registry.utils.converter.AvroConverter"}), refuses: reasons{v: "Apicurio"}},
		"subject strategy": {options: avro.with(options{v + ".value.subject.name.strategy": "a.RecordNameStrategy"}), refuses: reasons{v + ".value.subject.name.strategy": "OUTBOXD_SCHEMA_SUBJECT"}},
		"Debezium 1 key": {options: options{"topic.prefix": nil, "database.server.name": "old", smt + "table.field.event.payload.id": "k"},
			want: []string{"OUTBOXD_COLUMN_AGGREGATE_ID=k", "OUTBOXD_HEADERS=id"}},
		"Debezium 2 key": {options: options{smt + "table.field.event.payload.id": "k"}, want: []string{"OUTBOXD_COLUMN_AGGREGATE_ID=aggregateid"}, warns: reasons{smt + "table.field.event.payload.id": "no effect"}},
	})
}

// Only a connector that expands JSON and sends schemas is told how later versions of Debezium differ.
func TestNewerSchemasAreMentionedWhereTheyDiffer(t *testing.T) {
	t.Parallel()
	const expand, emptyArrays = smt + "table.expand.json.payload", smt + "table.json.payload.empty.array.behavior"
	for name, c := range map[string]struct {
		expanded, schemas       bool
		behavior                string
		ofArrays, ofEmptyArrays bool
	}{
		"schemas":         {true, true, "ignore", true, false},
		"optional_string": {true, true, "optional_string", true, true},
		"no schemas":      {true, false, "optional_string", false, false},
		"not expanded":    {false, true, "optional_string", false, false},
	} {
		i := conversion{options: options{
			expand: c.expanded, emptyArrays: c.behavior, "value.converter": "JsonConverter", "value.converter.schemas.enable": c.schemas,
		}}.run(t)
		warnings := fmt.Sprint(i.Warnings)
		expect.Equal(t, name+": warns of Debezium 3.8", strings.Contains(warnings, "Debezium 3.8"), c.ofArrays)
		expect.Equal(t, name+": warns of empty arrays", strings.Contains(warnings, emptyArrays), c.ofEmptyArrays)
		expect.Equal(t, name+": notes on the ignored option", strings.Count(fmt.Sprint(i.Ignored), emptyArrays), 1)
	}
}

func TestSlot(t *testing.T) {
	t.Parallel()
	conversion{options: options{"plugin.name": "pgouptut"}, refuses: reasons{"plugin.name": "must be one of"}}.run(t)
	conversion{options: options{"slot.drop.on.stop": "TRUE"}, refuses: reasons{"slot.drop.on.stop": "drops the slot"}}.run(t)
	i := conversion{options: options{"plugin.name": nil, "publication.name": "p"}, want: []string{"OUTBOXD_POSTGRES_SLOT=orders_pgoutput", "OUTBOXD_START=resume"}}.run(t)
	if i.Cutover == nil || *i.Cutover != (Cutover{Plugin: "decoderbufs", Slot: "dbz"}) {
		t.Errorf("cutover %v", i.Cutover)
	}
}

func TestWarnings(t *testing.T) {
	t.Parallel()
	i := conversion{
		options: options{"errors.tolerance": "ALL", "provide.transaction.metadata": true, smt + "table.field.payload": "b", smt + "route.topic.replacment": "t", "route.by.field": "f",
			"slot.nmae": "s", "frobnicate": 1, "transforms.unused.type": "a.B", "producer.sasl.jaas.config": secret, "database.useSSL": true, "//": "a comment",
			"schema.exclude.list": "x", "a\nOUTBOXD_ON_REJECT=skip\n": "1"},
		want: []string{"-OUTBOXD_ON_REJECT", "OUTBOXD_COLUMN_PAYLOAD=payload", "-OUTBOXD_TOPIC_ROUTE_BY"},
		warns: reasons{
			"errors.tolerance": "OUTBOXD_ON_REJECT", "provide.transaction.metadata": "add position to OUTBOXD_HEADERS", "heartbeat.interval.ms": "topic ends",
			smt + "table.field.payload": "nearest option is table.field.event.payload", smt + "route.topic.replacment": "nearest option is route.topic.replacement",
			"route.by.field": smt + "route.by.field", "slot.nmae": "nearest option is slot.name", "frobnicate": "not known", "transforms.unused.type": "does not list",
			"producer.sasl.jaas.config": "producer.override.sasl.jaas.config", "database.useSSL": "not imported",
		},
	}.run(t)
	if slices.ContainsFunc(i.Warnings, func(n Note) bool {
		return n.Option == "//" || n.Option == "schema.exclude.list" || n.Option == "tasks.max"
	}) {
		t.Errorf("needless warning in %q", i.Warnings)
	}
}

// A placeholder never becomes a value, and a file that needs one does not load.
func TestPlaceholdersAreCarriedOver(t *testing.T) {
	t.Parallel()
	for option, carried := range map[string]string{
		"slot.name": "POSTGRES_SLOT", "publication.name": "POSTGRES_PUBLICATION", "database.hostname": "SOURCE_URL", "database.dbname": "SOURCE_URL", "database.sslmode": "SOURCE_URL",
		"table.include.list": "TABLES", "topic.prefix": "TOPIC_PREFIX", smt + "route.topic.replacement": "TOPIC_ROUTE_REPLACEMENT", smt + "table.field.event.key": "COLUMN_AGGREGATE_ID",
		"exactly.once.support": "OPTION_EXACTLY_ONCE_SUPPORT", "value.converter": "OPTION_VALUE_CONVERTER",
	} {
		for _, placeholder := range []string{"${NAME}", "${env:NAME}", "${file:/f:name}", "${NAME:-" + secret + "}", "$NAME", "{{ .Values.name }}", "<name>"} {
			i := conversion{options: options{option: placeholder, "producer.override.bootstrap.servers": "k"}, want: []string{"-OUTBOXD_" + carried}, refuses: reasons{option: "--resolve"}}.run(t)
			entries, _, err := config.ParseEnvFile(strings.NewReader(i.EnvFile()))
			if err != nil {
				t.Fatal(err)
			}
			if !slices.ContainsFunc(entries, func(e string) bool {
				return strings.HasPrefix(e, config.UnresolvedPrefix+carried+"=") && strings.Contains(e, placeholder)
			}) {
				t.Errorf("%s=%s is not carried over:\n%s", option, placeholder, i.EnvFile())
			}
			if _, _, err := config.Load(nil, entries...); err == nil {
				t.Errorf("%s=%s: the file loads", option, placeholder)
			}
		}
	}
	runAll(t, map[string]conversion{
		"credentials and brokers": {options: options{"database.user": "$DB_USER", "database.password": "${PW:" + secret + "}", "producer.override.bootstrap.servers": "${KAFKA}"},
			want: []string{"-OUTBOXD_SOURCE_USER", "-OUTBOXD_SOURCE_PASSWORD", "-OUTBOXD_KAFKA_BROKERS"}, warns: reasons{"database.password": "is a reference"}},
		"a password that resembles one": {options: options{"database.password": "a-$BC-%DEF%"}, want: []string{"OUTBOXD_SOURCE_PASSWORD='a-$BC-%DEF%'"}},
		"a group in capitals":           {options: options{smt + "route.topic.regex": "(?<T>.*)", smt + "route.topic.replacement": "${T}"}, want: []string{"OUTBOXD_TOPIC_ROUTE_REPLACEMENT='${T}'"}},
		"an option that is not needed":  {options: options{"poll.interval.ms": "${POLL}"}},
	})
}

func TestResolvesPlaceholders(t *testing.T) {
	t.Parallel()
	resolver := &Resolver{Environ: []string{"HOST=h", "STAGE=prod", "EMPTY="}, ReadFile: func(path string) ([]byte, error) {
		if content, ok := map[string]string{"/db.properties": "port = 6432\n", "/secrets/password": secret + "\n"}[path]; ok {
			return []byte(content), nil
		}
		return nil, fs.ErrNotExist
	}}
	runAll(t, map[string]conversion{
		"each kind": {resolver: resolver, worker: "bootstrap.servers=${env:HOST}:1\nconfig.providers.vault.class=a.DirectoryConfigProvider",
			options: options{"database.hostname": "$HOST", "database.port": "${file:/db.properties:port}", "database.dbname": "${EMPTY:-${MISSING:-d}}", "database.password": "${vault:/secrets:password}",
				smt + "route.topic.replacement": "${STAGE}.${routedByValue}"},
			want: []string{"OUTBOXD_SOURCE_URL=postgres://h:6432/d", "OUTBOXD_SOURCE_PASSWORD=hunter2", "OUTBOXD_KAFKA_BROKERS=h:1", "OUTBOXD_TOPIC_ROUTE_REPLACEMENT='prod.${routedByValue}'"}},
		"expressions that are not defaults": {resolver: resolver, options: options{"slot.name": "${slot-name}", "database.dbname": "${HOST:+d}", "publication.name": "${STAGE-p}"},
			want: []string{"OUTBOXD_POSTGRES_PUBLICATION=prod"}, refuses: reasons{"slot.name": "cannot be resolved", "database.dbname": "cannot be resolved"}},
		"missing values": {resolver: resolver,
			options: options{"slot.name": "${SLOT}", "database.port": "${file:/db.properties:other}", "database.dbname": "${aws:db:name}", "publication.name": "${EMPTY}", "database.password": "${file:/gone:pw}"},
			want:    []string{"-OUTBOXD_SOURCE_PASSWORD"}, warns: reasons{"database.password": "could not be resolved"},
			refuses: reasons{"slot.name": "SLOT is not set", "database.port": "no property other", "database.dbname": "providers", "publication.name": "EMPTY is empty"}},
	})
}

func TestResolvesVariablesAsTheirFormDoes(t *testing.T) {
	t.Parallel()
	const (
		server = "debezium.source.connector.class=PostgresConnector\ndebezium.transforms=o\ndebezium.transforms.o.type=EventRouter\napp.prefix=prod\ndebezium.source.topic.prefix=%s"
		script = `curl -d "{\"connector.class\": \"PostgresConnector\", \"transforms\": \"o\", \"transforms.o.type\": \"EventRouter\", \"topic.prefix\": \"%s\"}"`
	)
	for _, c := range []struct{ form, expression, want string }{
		{server, "${my-stage}", "prod"},
		{server, "${my-other}", ""},
		{server, "${UNSET:dev}", "dev"},
		{server, "${UNSET:-dev}", "dev"},
		{server, "${app.prefix:dev}", ""}, // Quarkus takes it from the file, not from the default
		{script, "${unset-dev}", "dev"},
		{script, "${MY_STAGE:0:1}", ""},
	} {
		i, err := Convert(Input{Connector: fmt.Appendf(nil, c.form, c.expression), Resolver: &Resolver{Environ: []string{"MY_STAGE=prod"}}})
		if err != nil {
			t.Fatal(err)
		}
		if i.TopicPrefix != c.want || i.isRejected("topic.prefix") != (c.want == "") {
			t.Errorf("%s gives %q, want %q; refused %q", c.expression, i.TopicPrefix, c.want, i.Unsupported)
		}
	}
}

func TestPasswordsSurviveTheEnvFile(t *testing.T) {
	t.Parallel()
	for _, password := range []string{`a"b'c #d`, `'a' #"`, "#a", "$a$$b", `a\`, "a\u00a0", "\va"} {
		entries, _, err := config.ParseEnvFile(strings.NewReader(conversion{options: options{"database.password": password}}.run(t).EnvFile()))
		if err != nil || !slices.Contains(entries, "OUTBOXD_SOURCE_PASSWORD="+password) {
			t.Errorf("%q is not in %q: %v", password, entries, err)
		}
	}
}

func TestWarnsAboutOptionsThatEnd(t *testing.T) {
	t.Parallel()
	runAll(t, map[string]conversion{
		"GTID sources": {options: mysql.with(options{"gtid.source.excludes": "a.*"}), warns: reasons{"gtid.source.excludes": "every server"}},
		"origins":      {options: options{"slot.stream.params": "origin=none"}, warns: reasons{"slot.stream.params": "filters"}},
		"columns": {options: options{"column.exclude.list": "public.outbox.email", smt + placementOption: "email:header", smt + "table.field.additional.missing": "ignore"},
			warns: reasons{"column.exclude.list": "OUTBOXD_COLUMN_PLACEMENT"}},
		"Strimzi's tracing":        {worker: "kind: KafkaConnect\nspec:\n  bootstrapServers: k\n  tracing: {type: opentelemetry}", warns: reasons{"worker configuration": "trace header"}},
		"schemas, by the old name": {options: options{"table.include.list": "a.o,b.o", "schema.whitelist": "a"}, want: []string{"OUTBOXD_TABLES=a.o"}},
		"encryption":               {options: options{"driver.gssEncMode": "require", "database.channelBinding": "require"}, warns: reasons{"driver.gssEncMode": "TLS", "database.channelBinding": "TLS"}},
	})
}

func TestAcceptsHarmlessVariations(t *testing.T) {
	t.Parallel()
	runAll(t, map[string]conversion{
		"a subclass":            {options: options{"connector.class": "com.acme.AuditedPostgresConnector"}, want: []string{"OUTBOXD_POSTGRES_SLOT=dbz"}},
		"the default delimiter": {options: predicate("outbox", ".*outbox").with(options{"topic.delimiter": "."}), want: []string{"OUTBOXD_TABLES=public.outbox"}},
	})
	properties := "connector.class=PostgresConnector\ntransforms=o\ntransforms.o.type=EventRouter\nheartbeat.action.query=update pulse \\\n  set at = now()\n"
	if _, err := Convert(Input{Connector: []byte(properties)}); err != nil {
		t.Errorf("a continuation line that resembles a command: %v", err)
	}
}

func TestSharedSlot(t *testing.T) {
	t.Parallel()
	const list = "table.include.list"
	narrowed := []string{list + "=public.outbox"}
	published := []config.Table{{Name: "Outbox"}}
	for name, c := range map[string]struct {
		conversion
		refused bool
		warning string
	}{
		"only the outbox":  {},
		"a second outbox":  {conversion{options: options{list: "public.outbox,public.b"}}, true, "public.b"},
		"left out by flag": {conversion{options: options{list: "public.outbox,public.b"}, set: narrowed}, false, "public.b"},
		"an open pattern":  {conversion{options: options{list: "public.*"}, set: narrowed}, false, `"public.*"`},
		"no list":          {conversion{options: options{list: nil}, refuses: reasons{list: "is not set"}}, true, "any other table"},
		"tables without records": {conversion: conversion{options: predicate("x", ".*audit").with(options{list: "public.outbox,public.audit,public.sig,b.c",
			"transforms": "x,outbox", "transforms.x.type": "Filter", "signal.data.collection": "public.sig", "schema.exclude.list": "b"})}},
	} {
		t.Run(name, func(t *testing.T) {
			c.options = options{"plugin.name": nil}.with(c.options)
			i := c.run(t)
			if err := i.CheckSlotUnshared(published); (err != nil) != c.refused {
				t.Errorf("CheckSlotUnshared: %v", err)
			}
			if warning := i.SharedSlotWarning(published); !strings.Contains(warning, c.warning) || c.warning == "" && warning != "" {
				t.Errorf("warning %q", warning)
			}
		})
	}
}
