package migrate

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/debezium"
	"github.com/outboxd/outboxd/internal/routing"
)

// The env file that import-debezium writes loads unchanged, whatever characters its values contain.
func TestImportedSettingsLoad(t *testing.T) {
	t.Parallel()
	const common = `"topic.prefix": "shop", "database.hostname": "db", "database.dbname": "shop", "transforms": "o", "transforms.o.type": "io.debezium.transforms.outbox.EventRouter",
		"producer.override.bootstrap.servers": "k:9092", "key.converter": "JsonConverter", "value.converter": "JsonConverter", `
	for _, connector := range []string{
		`{"name": "a", "connector.class": "PostgresConnector", "plugin.name": "pgoutput", "table.include.list": "public.outbox,Sales.Out-Box", "database.password": "it's \"x\" # %", ` + common +
			`"transforms.o.table.fields.additional.placement": "type:header:eventType,a b:envelope,p:partition", "transforms.o.route.topic.regex": "([^.]+)\\.(.*)", "transforms.o.route.topic.replacement": "$1-$2",
			"transforms.o.tracing.span.context.field": "ctx", "transforms.o.table.op.invalid.behavior": "fatal", "exactly.once.support": "required", "producer.override.max.request.size": "2097152"}`,
		`{"name": "b", "connector.class": "MySqlConnector", "table.include.list": "my-shop.Outbox", "database.server.id": 5432001, "database.ssl.mode": "required", "database.password": "'quoted'", ` + common +
			`"value.converter.schemas.enable": false, "transforms.o.table.expand.json.payload": true, "transforms.o.table.field.event.timestamp": "at", "header.converter": "JsonConverter"}`,
		`{"name": "c", "connector.class": "PostgresConnector", "table.include.list": "public.(a|b)", "binary.handling.mode": "base64", ` + strings.Replace(common, `"o",`, `"o,p,drop",`, 1) +
			`"transforms.o.predicate": "a", "predicates.a.type": "TopicNameMatches", "predicates.a.pattern": ".*a", "transforms.o.table.expand.json.payload": true,
			"transforms.p.type": "EventRouter", "transforms.p.route.topic.replacement": "b", "transforms.drop.type": "DropHeaders", "transforms.drop.headers": "id"}`,
	} {
		i, err := debezium.Convert(debezium.Input{Connector: []byte(connector)})
		if err != nil {
			t.Fatalf("convert: %v", err)
		}
		if len(i.Unsupported) > 0 {
			t.Fatalf("%s: refused options: got %v, want none", i.Name, i.Unsupported)
		}
		lines, _, err := config.ParseEnvFile(strings.NewReader(i.EnvFile()))
		if err != nil {
			t.Fatal(err)
		}
		for n, s := range i.Settings {
			if lines[n] != s.Name+"="+s.Value {
				t.Errorf("%s=%s is read back as %s", s.Name, s.Value, lines[n])
			}
		}
		c, _, err := config.Load(nil, lines...)
		if err != nil {
			t.Errorf("load the settings: %v\n%s", err, i.EnvFile())
			continue
		}
		if _, err := routing.NewRouter(c); err != nil {
			t.Errorf("build the router: %v\n%s", err, i.EnvFile())
		}
	}
}
