package main

import (
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

const importedConnector = `{"connector.class": "PostgresConnector", "database.hostname": "db", "database.user": "relay", "database.dbname": "${DB}", "topic.prefix": "shop",
	"table.include.list": "public.outbox", "errors.tolerance": "all", "transforms": "o", "transforms.o.type": "io.debezium.transforms.outbox.EventRouter"}`

func TestImportCombinesStdinWorkerAndFlags(t *testing.T) {
	t.Parallel()
	input := importedConnector
	worker := writeFile(t, "bootstrap.servers=k:9092\nkey.converter=StringConverter\nvalue.converter=StringConverter\n")
	code, stdout, stderr := runWithInput(t, &input, []string{"DB=shop"}, "import-debezium", "-", "--worker-config",
		worker, "--resolve",
		"--set", "table.include.list=public.a,public.b", "--set", "database.password=hunter2")
	if code != 0 {
		t.Fatalf("exit %d, %s", code, stderr)
	}
	expect.Lacks(t, "stderr", stderr, "hunter2")
	expect.Contains(t, "stdout", stdout, "OUTBOXD_SOURCE_URL=postgres://db:5432/shop\n",
		"OUTBOXD_SOURCE_PASSWORD=hunter2\n", "OUTBOXD_TABLES=public.a,public.b\n", "OUTBOXD_KAFKA_BROKERS=k:9092\n")
	expect.Contains(t, "stderr", stderr, "errors.tolerance", "OUTBOXD_ON_REJECT",
		"--set 'table.include.list=public.a,public.b' --resolve --env-file 'outboxd.env' --prepare")
	if code, _, stderr := run(t, nil, "config", "--env-file", writeFile(t, stdout)); code != 0 {
		t.Errorf("the output does not load: %s", stderr)
	}
}

func TestImportRefusesIncompleteInput(t *testing.T) {
	t.Parallel()
	file := writeFile(t, importedConnector)
	two := writeFile(t,
		`[{"name": "a", "config": `+importedConnector+`}, {"name": "b", "config": `+
			strings.Replace(importedConnector, "shop", "store", 1)+`}]`)
	for _, c := range []struct{ args, parts []string }{
		{
			[]string{file},
			[]string{
				"database.dbname has the reference ${DB}", "--worker-config FILE",
				"--set 'key.converter=StringConverter'",
			},
		},
		{[]string{file, "--set", "hunter2"}, []string{"OPTION=VALUE"}},
		{[]string{file, "--worker-config", file}, []string{"--worker-config", "no Kafka Connect worker"}},
		{[]string{"-", "--worker-config", "-"}, []string{"both be stdin"}},
		{[]string{"-"}, []string{"empty"}},
		{[]string{file, "--prepare", "--apply"}, []string{"cannot be combined"}},
		{[]string{two}, []string{"a, b", "--connector NAME"}},
	} {
		o := invoke(t, []string{"DB=shop"}, append([]string{"import-debezium"}, c.args...)...)
		o.expectExit(2)
		o.expectNotInStderr("hunter2")
		o.expectInStderr(c.parts...)
	}
	_, stdout, _ := run(t, nil, "import-debezium", two, "--connector", "b")
	expect.Contains(t, "stdout", stdout, "OUTBOXD_TOPIC_PREFIX=store\n")
}

// The refusal comes before any connection, and --env-file does not override it as it does other refusals.
func TestCutoverKeepsASlotThatOtherTablesNeed(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(nil) // neither a database nor a broker
	defer server.Close()
	address := server.Listener.Addr().String()
	env := writeFile(t,
		"OUTBOXD_SOURCE_URL=postgres://relay@"+address+"/shop\nOUTBOXD_KAFKA_BROKERS="+address+
			"\nOUTBOXD_TABLES=public.outbox\n")
	file := writeFile(t, strings.Replace(importedConnector, "public.outbox", "public.outbox,public.orders", 1))
	for _, flag := range []string{"--prepare", "--apply"} {
		code, _, stderr := run(t, nil, "import-debezium", file, "--env-file", env, flag, "--yes")
		if code != 2 {
			t.Errorf("%s: exit %d, %s", flag, code, stderr)
		}
		expect.Contains(t, "stderr", stderr, "also captures public.orders", "--set 'table.include.list=public.outbox'")
	}
}

const (
	withoutConverters = `connector.class=PostgresConnector
plugin.name=pgoutput
database.hostname=127.0.0.1
database.user=relay
database.dbname=shop
topic.prefix=shop
table.include.list=public.outbox
producer.override.bootstrap.servers=127.0.0.1:9092
transforms=o
transforms.o.type=EventRouter
`
	completeConnector = withoutConverters + "key.converter=StringConverter\nvalue.converter=JsonConverter\n"
)

func TestRefusedImportLoadsOnlyWhenEachRefusalIsResolved(t *testing.T) {
	t.Parallel()
	marker := regexp.MustCompile(`(?m)^OUTBOXD_UNRESOLVED_.*\n`)
	for input, refusals := range map[string]int{
		withoutConverters: 2,
		completeConnector + "header.converter=Custom":                                       1,
		completeConnector + "slot.name=${SLOT}\ndatabase.sslpassword=hunter2":               2,
		completeConnector + "producer.override.partitioner.class=A\nslot.drop.on.stop=true": 2,
		completeConnector + "table.include.list=":                                           1,
	} {
		o := invoke(t, nil, "import-debezium", writeFile(t, input)).about(input)
		o.requireExit(2)
		o.expectNotInStdout("hunter2")
		file := o.stdout
		markers := marker.FindAllString(file, -1)
		if len(markers) != refusals {
			t.Fatalf("got %d refusals, want %d in\n%s%s", len(markers), refusals, file, o.stderr)
		}
		resolved := marker.ReplaceAllString(file, "")
		for _, line := range markers {
			envFile := writeFile(t, resolved+line)
			o := invoke(t, []string{"OUTBOXD_STRICT_ENV=false"}, "config", "--env-file", envFile).about(line)
			o.expectExit(2)
			o.expectInStderr("import-debezium")
		}
		if code, _, stderr := run(t, nil, "config", "--env-file", writeFile(t, resolved)); code != 0 {
			t.Errorf("the resolved file does not load: %s", stderr)
		}
	}
}

func TestFillingInTheFormatsEqualsImportingWithConverters(t *testing.T) {
	t.Parallel()
	const router = "transforms.o.table.expand.json.payload=true\n" +
		"transforms.o.table.fields.additional.placement=type:envelope,tenant:header\n"
	_, refused, _ := run(t, nil, "import-debezium", writeFile(t, withoutConverters+router))
	refused = regexp.MustCompile(`UNRESOLVED_KEY_FORMAT=.*`).ReplaceAllString(refused, "KEY_FORMAT=raw")
	refused = regexp.MustCompile(`UNRESOLVED_PAYLOAD_FORMAT=.*`).ReplaceAllString(refused, "PAYLOAD_FORMAT=connect-json-schema")
	_, complete, _ := run(t, nil, "import-debezium", writeFile(t, completeConnector+router))
	got := invoke(t, nil, "config", "--env-file", writeFile(t, refused))
	_, want, _ := run(t, nil, "config", "--env-file", writeFile(t, complete))
	got.expectExit(0)
	if got.stdout != want {
		t.Errorf("the settings differ\nfilled in:\n%s\nimported:\n%s", refused, complete)
	}
}

func TestImportIgnoresWhatDebeziumServerIgnores(t *testing.T) {
	t.Parallel()
	server := regexp.MustCompile(`(?m)^\w`).ReplaceAllString(withoutConverters, "debezium.source.$0")
	settings := func(file string) string { return regexp.MustCompile(`(?m)^#.*\n`).ReplaceAllString(file, "") }
	_, want, _ := run(t, nil, "import-debezium", writeFile(t, server))
	for _, stray := range []string{
		"value.converter=StringConverter", "key.converter=StringConverter",
		"key.converter.schemas.enable=false", "bootstrap.servers=k:1",
		"connector.class=MySqlConnector", "table.include.list=public.other",
		"transforms.o.table.field.event.key=other",
	} {
		o := invoke(t, nil, "import-debezium", writeFile(t, server+stray)).about(stray)
		o.expectExit(0)
		expect.Equal(t, stray+": settings", settings(o.stdout), settings(want))
		name, _, _ := strings.Cut(stray, "=")
		o.expectInStderr(name, "Debezium Server ignores")
	}
}

func TestFailedImportBeginsWithTheCause(t *testing.T) {
	t.Parallel()
	const resource = "apiVersion: kafka.strimzi.io/v1\nspec:\n  class: PostgresConnector\n" +
		"  config: {connector.class: PostgresConnector}\n"
	for input, parts := range map[string][]string{
		withoutConverters: {"key.converter", "outboxd import-debezium '"},
		withoutConverters + "key.convertor=StringConverter": {"the nearest option is key.converter"},
		completeConnector + "connector.class=PostgresCdcSourceV2": {
			"Confluent Cloud", "--set 'connector.class=PostgresConnector'",
		},
		completeConnector + "connector.class=MySqlCdcSource": {
			"Confluent Cloud", "--set 'connector.class=MySqlConnector'",
		},
		completeConnector + "connector.class=PostgressConnector": {"--set 'connector.class=PostgresConnector'"},
		completeConnector + "transforms=":                        {"does not list", "--set 'transforms=o'"},
		resource + "kind: KafkaConector":                         {"KafkaConector", "kind: KafkaConnector"},
		resource + "kind: KafkaConnect":                          {"kind: KafkaConnector"},
		resource:                                                 {"kind: KafkaConnector"},
		`connector.class="PostgresConnector"`:                    {"has quotes"},
		withoutConverters + "slot.name\u00a0=a":                  {"line 11 has a non-breaking space"},
		"---\na: 1\na: 2":                                        {"line 3", "already defined"},
		"bootstrap.servers=k:9092":                               {"--worker-config"},
		"debezium.sink.type=kafka":                               {"debezium.source.connector.class"},
	} {
		code, _, stderr := run(t, nil, "import-debezium", writeFile(t, input))
		if code != 2 {
			t.Errorf("exit %d for %s", code, input)
		}
		first, _, _ := strings.Cut(stderr, "\n")
		expect.Contains(t, "first line", first, parts...)
	}
}

func TestImportSummarizesGeneralWarnings(t *testing.T) {
	t.Parallel()
	worker := writeFile(t, "bootstrap.servers=127.0.0.1:9092")
	_, file, stderr := run(t, nil, "import-debezium", writeFile(t, completeConnector+"errors.tolerance=all"),
		"--worker-config", worker)
	lines := strings.SplitN(stderr, "\n", 3)
	if len(lines) != 3 || strings.Count(stderr, `"level":"warn"`) != 2 {
		t.Fatalf("want a warning, the summary and the next commands:\n%s", stderr)
	}
	expect.Contains(t, "line 0", lines[0], "errors.tolerance")
	expect.Contains(t, "line 1", lines[1], "NULL payload", "new topics")
	expect.Contains(t, "next commands", lines[2], "outboxd check --env-file", "--apply", "outboxd run --env-file")
	expect.Contains(t, "file", file, "OUTBOXD_TOMBSTONE_ON_EMPTY=true", "OUTBOXD_KAFKA_CREATE_TOPICS=true")
}
