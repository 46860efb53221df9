package debezium

import (
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	imports "github.com/outboxd/outboxd/internal/debezium"
)

// import-debezium recognizes every option of the real connectors and the router. It accepts all
// their default values, and reports no option as unknown when it has another value.
func TestImportRecognizesEveryOption(t *testing.T) {
	t.Parallel()
	for _, class := range []string{"postgresql.PostgresConnector", "mysql.MySqlConnector", "mariadb.MariaDbConnector"} {
		t.Run(class, func(t *testing.T) {
			t.Parallel()
			config := map[string]any{
				"connector.class": "io.debezium.connector." + class, "name": "orders", "topic.prefix": "shop", "table.include.list": "shop.outbox",
				"transforms": "outbox", router + "type": "io.debezium.transforms.outbox.EventRouter", "key.converter": stringConverter, "value.converter": stringConverter,
			}
			result := request(t, http.MethodPut, "/connector-plugins/io.debezium.connector."+class+"/config/validate", config)
			config["database.hostname"] = "db" // set only now, because validation would connect to it
			if strings.HasPrefix(class, "postgresql") {
				config["plugin.name"], config["database.dbname"] = "pgoutput", "shop"
			}
			others := maps.Clone(config)
			options, _ := result["configs"].([]any)
			for _, o := range options {
				definition, _ := o.(map[string]any)["definition"].(map[string]any)
				name, _ := definition["name"].(string)
				if value := definition["default_value"]; config[name] == nil && value != nil {
					config[name] = value
				}
				if others[name] == nil {
					others[name] = "1"
				}
			}
			read := func(config map[string]any) *imports.Import {
				text, err := json.Marshal(config)
				if err != nil {
					t.Fatal(err)
				}
				i, err := imports.Convert(imports.Input{Connector: text})
				if err != nil {
					t.Fatal(err)
				}
				return i
			}
			if i := read(config); len(config) < 60 || len(i.Unsupported) > 0 {
				t.Errorf("%d options with default values; unsupported: %q", len(config), i.Unsupported)
			}
			for _, filter := range []string{"schema.include.list", "database.include.list"} {
				if others[filter] != nil {
					others[filter] = "shop" // so that the table reaches the router
				}
			}
			changed := read(others)
			for _, n := range slices.Concat(changed.Unsupported, changed.Warnings) {
				if strings.Contains(n.Reason, "not known") {
					t.Errorf("%s %s", n.Option, n.Reason)
				}
			}
			t.Logf("%d options, %d with a default", len(others), len(config))
		})
	}
}
