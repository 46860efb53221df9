package connectconfig

import (
	"errors"
	"maps"
	"reflect"
	"strings"
	"testing"
)

type options = map[string]string

const (
	flatJSON   = `{"connector.class": "Pg", "database.port": 5432001, "route": "a.${routedByValue}"}`
	namedJSON  = `{"name": "orders", "config": ` + flatJSON + `}`
	strimziDoc = `apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaConnector
metadata: {name: orders}
spec:
  class: Pg
  config:
    database.port: 5432001
    route: a.${routedByValue}
`
)

func indent(text string) string { return "      " + strings.ReplaceAll(text, "\n", "\n      ") + "\n" }

func utf16LE(ascii string) string {
	return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00"
}

// sameConnector holds one connector in every form.
var sameConnector = map[string]string{
	"wrapped JSON":        namedJSON,
	"flat JSON":           `{"name": "orders", "unset": null,` + flatJSON[1:],
	"lenient JSON":        "\ufeff// it's \"staging\"\r\n{\"name\": \"orders\", /* a\r\nb */ # c\r\n\"config\": " + strings.TrimSuffix(flatJSON, "}") + ", // d\r\n},}",
	"code fence":          "```json\n" + namedJSON + "\n```\n",
	"UTF-16":              utf16LE(namedJSON),
	"REST listing":        `{"orders": {"info": ` + namedJSON + `, "status": {"name": "orders"}}}`,
	"JSON array":          "[" + namedJSON + "]",
	"properties":          "! a\nname orders\nconnector.class : \\u0050g\ndatabase.port=5432\\\n   001\nroute=a.${routedByValue}",
	"Strimzi":             "# a\n---\nkind: Secret\n---\n" + strimziDoc + "---\n",
	"kubectl get":         "apiVersion: v1\nkind: List\nitems:\n  -\n" + indent(strimziDoc),
	"plain YAML":          "name: orders\nconfig:\n  connector.class: Pg\n  database.port: 5432001\n  route: a.${routedByValue}",
	"ConfigMap":           "kind: ConfigMap\ndata:\n  c.json: |\n" + indent(namedJSON),
	"Compose command":     "name: shop\nservices:\n  init:\n    command: |\n" + indent("curl -d '"+strings.ReplaceAll(namedJSON, "$", "$$")+"' c:8083/connectors"),
	"curl":                "curl -X POST \\\n  -d'" + namedJSON + "' c:8083/connectors",
	"curl with a URL":     "curl c/connectors/other/config\ncurl -X PUT c/connectors/orders/config --json '" + flatJSON + "'",
	"double quotes":       `curl -d "` + strings.NewReplacer(`"`, `\"`, `$`, `\$`).Replace(namedJSON) + `"`,
	"here-document":       "#!/bin/sh\nPORT=5432001\ncurl -d @- <<EOF\n" + strings.NewReplacer("$", `\$`, "5432001", "$PORT").Replace(namedJSON) + "\nEOF\n",
	"quoted delimiter":    "cat <<-'EOF' | curl -T- c/connectors/orders/config\n\t" + flatJSON + "\n\tEOF\n",
	"JSON in a variable":  "#!/bin/bash\nBODY=$(cat <<'EOF'\n" + flatJSON + "\nEOF\n)\nN=orders\ncurl -d \"$BODY\" \"$URL/connectors/$N/config\"",
	"create or update":    "#!/bin/sh\nif x; then curl -d '" + namedJSON + "'; else curl -d '" + flatJSON + "'; fi",
	"kubectl apply":       "kubectl apply -f - <<'EOF'\n" + strimziDoc + "EOF\n",
	"ksqlDB":              "-- it's ours\nCREATE SOURCE CONNECTOR IF NOT EXISTS `orders` WITH (\n\"connector.class\"='Pg', /* a */ 'database.port' = 5432001,\n'route' = 'a.${routedByValue}'\n);",
	"HTTP client request": "### add\nPUT {{host}}/connectors/orders/config\nContent-Type: application/json\n\n" + flatJSON + "\n\n###\nGET {{host}}/connectors\n",
}

func TestFormsAgree(t *testing.T) {
	t.Parallel()
	want := options{"connector.class": "Pg", "database.port": "5432001", "route": "a.${routedByValue}"}
	for form, file := range sameConnector {
		c, err := Read([]byte(file), "")
		if err != nil {
			t.Errorf("%s: %v", form, err)
		} else if c.Name != "orders" || c.Server || !maps.Equal(c.Options, want) || len(c.Variables) > 0 {
			t.Errorf("%s: %+v", form, c)
		}
	}
}

func TestValues(t *testing.T) {
	t.Parallel()
	heredoc := func(before, value string) string {
		return "#!/bin/sh\n" + before + "\ncurl -d @- <<EOF\n{\"connector.class\": \"Pg\", \"v\": " + value + "}\nEOF\n"
	}
	const (
		server    = "debezium.source.connector.class=Pg\n"
		serverEnv = "DEBEZIUM_SOURCE_CONNECTOR_CLASS=Pg\n"
		compose   = "services:\n  dbz:\n    environment:\n      - " + serverEnv + "      - "
		yaml      = "config:\n  connector.class: Pg\n  v: "
	)
	for _, tc := range []struct {
		name, file, want string
		variables        []string
	}{
		{"comment characters in a string", `{"connector.class": "Pg", "v": " a//b#c/*d*/,} "}`, " a//b#c/*d*/,} ", nil},
		{"list", `{"connector.class": "Pg", "v": ["a", true]}`, "a,true", nil},
		{"unquoted placeholder", `{"connector.class": "Pg", "v": ${PORT}}`, "${PORT}", []string{"${PORT}"}},
		{"YAML number", yaml + "0123", "0123", nil},
		{"Helm value", yaml + "{{ .Values.db | quote }}", "{{ .Values.db | quote }}", []string{"{{ .Values.db | quote }}"}},
		{"Latin-1", "connector.class=Pg\nv=\xe9\\ud83d\\ude00", "é😀", nil},
		{"ksqlDB quote", "create source connector c with ('connector.class'='Pg', 'v'='it''s -- (a)');", "it's -- (a)", nil},
		{"shell variables", heredoc("", `"$A.${B:-b}.\${c}"`), "${A}.${B:-b}.${c}", []string{"${A}", "${B:-b}"}},
		{"group that the shell expands", heredoc("", `"${routedByValue}"`), "${routedByValue}", []string{"${routedByValue}"}},
		{"backslashes in a here-document", heredoc("", `"a\\\\.b\"c"`), `a\.b"c`, nil},
		{"command", heredoc("", `"$(echo secret)"`), "$(…)", []string{"$(…)"}},
		{"command in a variable", heredoc("A=$(cat f)", `"$A"`), "${A}", []string{"${A}"}},
		{"variable with a default", heredoc(`A="${A:-a}"`, `"$A"`), "${A:-a}", []string{"${A:-a}"}},
		{"variable set twice", heredoc("A=a\nif x; then A=b; fi", `"$A"`), "${A}", []string{"${A}"}},
		{"variable set conditionally", heredoc("x && A=a", `"$A"`), "${A}", []string{"${A}"}},
		{"variable that another file may set", heredoc("A=a\n. ./env", `"$A"`), "${A}", []string{"${A}"}},
		{"spliced quotes", `curl -d '{"connector.class": "Pg", "v": "it'\''s '"$A"'"}'`, "it's ${A}", []string{"${A}"}},
		{"Quarkus escapes", server + `debezium.source.v=$${a}\\${b}`, "${a}${b}", nil},
		{"Quarkus expression", server + `debezium.source.v=${A:${B:b}}`, "${A:${B:b}}", []string{"${A:${B:b}}"}},
		{"Quarkus profiles", server + "%prod.debezium.source.v=p\ndebezium.source.v=a\n%dev.debezium.source.v=d", "p", nil},
		{"environment over properties", server + "DEBEZIUM_SOURCE_V=\"a\\b\"\ndebezium.source.v=p", `a\b`, nil},
		{"exported", "set -e\nexport " + serverEnv + `export DEBEZIUM_SOURCE_V="$A"'$${b}'`, "${A}${b}", []string{"${A}"}},
		{"exported twice", "export " + serverEnv + "if x; then DEBEZIUM_SOURCE_V=a; else DEBEZIUM_SOURCE_V=b; fi", "${DEBEZIUM_SOURCE_V}", []string{"${DEBEZIUM_SOURCE_V}"}},
		{"application.yaml", "debezium:\n  sink: {type: kafka}\n  source:\n    connector: {class: Pg}\n    v: {~: $$a, w: b}", "$a", nil},
		{"docker run", "docker run -e DEBEZIUM_SOURCE_V=a -e " + serverEnv, "a", nil},
		{"properties written in parts", "cat >f <<EOF\n" + server + "EOF\ncat >>f <<EOF\ndebezium.source.v=\\$\\${a}$B\nEOF\n", "${a}${B}", []string{"${B}"}},
		{"Compose, then Quarkus", compose + "DEBEZIUM_SOURCE_V=$$$${a}$B", "${a}${B}", []string{"${B}"}},
		{"passed through by Compose", compose + "DEBEZIUM_SOURCE_V", "${DEBEZIUM_SOURCE_V}", []string{"${DEBEZIUM_SOURCE_V}"}},
	} {
		c, err := Read([]byte(tc.file), "")
		if err != nil {
			t.Errorf("%s: %v", tc.name, err)
		} else if c.Options["v"] != tc.want || !reflect.DeepEqual(c.Variables["v"], tc.variables) {
			t.Errorf("%s: %q with variables %q", tc.name, c.Options["v"], c.Variables["v"])
		}
	}
}

func TestServerNames(t *testing.T) {
	t.Parallel()
	c, err := Read([]byte(`debezium.source.connector.class=Pg
debezium.source.name=ignored
debezium.sink.type=kafka
debezium.sink.kafka.producer.acks=all
debezium.transforms.r.type=Router
debezium.format.value=simplestring
debezium.format.schemas.enable=false
debezium.format.key.schemas.enable=true`), "")
	want := options{
		"connector.class": "Pg", "debezium.sink.type": "kafka", "producer.override.acks": "all", "transforms.r.type": "Router",
		"key.converter": jsonConverter, "value.converter": "StringConverter", "header.converter": jsonConverter,
		"key.converter.schemas.enable": "true", "value.converter.schemas.enable": "false", "header.converter.schemas.enable": "false",
	}
	if err != nil || !c.Server || c.Name != "" || !maps.Equal(c.Options, want) {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestPropertiesHaveNoEnvSyntax(t *testing.T) {
	t.Parallel()
	got, err := Properties([]byte("PASSWORD=\"$A\\tb\"\r\nuser: relay"))
	if err != nil || !maps.Equal(got, options{"PASSWORD": "\"$A\tb\"", "user": "relay"}) {
		t.Errorf("%q, %v", got, err)
	}
}

func TestSelectsConnector(t *testing.T) {
	t.Parallel()
	const sink = `{"name": "sink", "connector.class": "Sink"}`
	outbox := func(name string) string {
		return `{"name": "` + name + `", "connector.class": "Pg", "transforms.r.type": "io.debezium.transforms.outbox.EventRouter"}`
	}
	if c, err := Read([]byte(sink+outbox("a")), ""); err != nil || c.Name != "a" {
		t.Errorf("one outbox connector: %+v, %v", c, err)
	}
	file := []byte(sink + outbox("a") + outbox("b"))
	if c, err := Read(file, "b"); err != nil || c.Name != "b" {
		t.Errorf("by name: %+v, %v", c, err)
	}
	_, err := Read(file, "")
	if e, ok := errors.AsType[*AmbiguousError](err); !ok || strings.Join(e.Names, ",") != "a,b" {
		t.Errorf("two outbox connectors: %v", err)
	}
	twice := []byte(outbox("a") + strings.Replace(outbox("a"), "Pg", "MySql", 1))
	if _, err := Read(twice, "a"); err == nil || !strings.Contains(err.Error(), "a@1, a@2") {
		t.Errorf("one name twice: %v", err)
	}
	if c, err := Read(twice, "a@2"); err != nil || c.Name != "a" || c.Options["connector.class"] != "MySql" {
		t.Errorf("by position: %+v, %v", c, err)
	}
	if _, err := Read(file, "c"); err == nil || !strings.Contains(err.Error(), "sink, a, b") {
		t.Errorf("unknown name: %v", err)
	}
	if c, err := Read([]byte("CREATE SOURCE CONNECTOR orders WITH ('connector.class'='Pg');"), ""); err != nil || c.Name != "ORDERS" {
		t.Errorf("unquoted ksqlDB name: %+v, %v", c, err)
	}
}

func TestNotesEditsByScript(t *testing.T) {
	t.Parallel()
	for filter, want := range map[string]int{"sed s/a/b/": 1, `jq '.config["a"] = "b"'`: 1, "jq .config": 0} {
		if c, err := Read([]byte("echo '"+namedJSON+"' | "+filter), ""); err != nil || len(c.Notes) != want {
			t.Errorf("%s: %+v, %v", filter, c, err)
		}
	}
}

var invalidFiles = map[string]string{
	" \n":                              "the file is empty",
	"PK\x03\x04\x00":                   "not text",
	"{\n\"a\": \"hunter2\"\n\"b\": 1}": "JSON: line 3: expected a comma",
	"/* a\nb */ {\n\"a\": hunter2}":    "JSON: line 3: expected a value",
	"{\"a\": \"hunter2\\.\"}":          "JSON: line 1: invalid escape",
	"{\"a\": \"hunter2\n}":             "JSON: line 1: a string has no closing quote",
	"{\n\"a\": \"hunter2\"":            "JSON: line 2: the text ends",
	`{"connector.class":"Pg","a":{}}`:  `JSON: "a" is not a string`,
	`{"a": "hunter2"}`:                 "JSON: no connector found",
	"{\n\u00a0\"a\": 1}":               "line 2 has a non-breaking space",
	"a=b\nhunter2":                     "properties: line 2: expected KEY=VALUE",
	"a=hunter2\\u12":                   "properties: line 1: \\u",
	"spec:\n  a: *hunter2":             "YAML: a value starts with *",
	"spec:\n  a: b\n  c: hunter2: d":   "YAML: line 3: mapping values",
	"{{- if .Values.on }}\n" + strimziDoc + "{{- end }}\n": "YAML: line 1: the file is a template",
	"spec:\n  {{- if .Values.a }}\n":                       "YAML: line 2: the file is a template",
	"{{ if .a }}\nkind: a\n{{ else }}\nspec: b\n{{ end }}": "YAML: line 1: the file is a template",
	"#!/bin/sh\ncurl -d 'hunter2":                          "shell script: line 2: a quote is not closed",
	"#!/bin/sh\nhunter2 (a)":                               "shell script: line 2: syntax error",
	"curl -d @connector.json":                              "if it sends a file, pass that file",
	"\ncurl -d '{\n\"connector.class\": hunter2}'":         "shell script: JSON: line 3: expected a value",
	"CREATE SOURCE CONNECTOR c WITH (\n'a' 'hunter2');":    "ksqlDB: line 2: expected 'option' = 'value'",
}

func TestErrorsNameTheCauseButNoValue(t *testing.T) {
	t.Parallel()
	for file, want := range invalidFiles {
		if _, err := Read([]byte(file), ""); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: %v; want %s", file, err, want)
		}
	}
}

func FuzzRead(f *testing.F) {
	for _, file := range sameConnector {
		f.Add([]byte(file))
	}
	for file := range invalidFiles {
		f.Add([]byte(file))
	}
	for _, w := range workers {
		f.Add([]byte(w.file))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		connector, _ := Read(file, "")
		worker, _ := ReadWorker(file)
		for _, c := range []*Config{connector, worker} {
			if c == nil {
				continue
			}
			for option, expressions := range c.Variables {
				for _, expression := range expressions {
					if !strings.Contains(c.Options[option], expression) {
						t.Errorf("%s=%q lacks its variable %q", option, c.Options[option], expression)
					}
				}
			}
		}
	})
}
