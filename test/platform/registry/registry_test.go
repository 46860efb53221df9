// Package registry runs outboxd against Apicurio Registry's implementation of Confluent's API, and reads its records
// with Confluent's own deserializers. Outages are tested in e2e/records, with a fake.
package registry

import (
	"encoding/binary"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// fixture is an outbox whose events go to one partition.
type fixture struct {
	*harness.Outbox
	t              *testing.T
	url, format    string
	topic, subject string
	registry       *sr.Client
}

func newFixture(t *testing.T, service, format string) *fixture {
	t.Helper()
	f := &fixture{Outbox: harness.NewOutbox(t, service, 1), t: t, url: harness.RequireEnv(t, "OUTBOXD_TEST_REGISTRY"), format: format}
	f.topic, f.subject = f.Topics[0], f.Topics[0]+"-value"
	f.Env["OUTBOXD_SCHEMA_REGISTRY_URL"], f.Env["OUTBOXD_PAYLOAD_FORMAT"] = f.url, format
	var err error
	if f.registry, err = sr.NewClient(sr.URLs(f.url)); err != nil {
		t.Fatal(err)
	}
	return f
}

// register returns the id of a new version.
func (f *fixture) register(subject, schema string, references ...sr.SchemaReference) int {
	f.t.Helper()
	s := sr.Schema{Schema: schema, References: references}
	if f.format == "json-schema" {
		s.Type = sr.TypeJSON
	}
	id, err := f.registry.RegisterSchema(f.t.Context(), subject, s, -1, -1)
	if err != nil {
		f.t.Fatalf("register %s: %v", subject, err)
	}
	return id
}

func (f *fixture) insert(payloads ...string) {
	f.t.Helper()
	for _, payload := range payloads {
		insert := fmt.Sprintf("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'a', 'placed', '%s')", f.Type(), payload)
		if _, err := f.DB.SQL().ExecContext(f.t.Context(), insert); err != nil {
			f.t.Fatal(err)
		}
	}
}

func (f *fixture) start() *harness.Process {
	f.t.Helper()
	p := harness.Start(f.t, harness.Command{Env: f.Env})
	p.WaitActive(f.t)
	return p
}

// run runs a command that must succeed, and returns its output.
func (f *fixture) run(args ...string) string {
	f.t.Helper()
	p := harness.Start(f.t, harness.Command{Env: f.Env, Args: args})
	if code := p.Wait(f.t); code != 0 {
		f.t.Errorf("%v: exit code %d\n%s%s", args, code, p.Stdout(), p.Log())
	}
	return p.Stdout()
}

// expect checks the schema id of each record, and what Confluent's deserializer returns for it.
func (f *fixture) expect(ids []int, want ...string) {
	f.t.Helper()
	var values strings.Builder
	var gotIDs []int
	for _, r := range harness.Records(f.t, f.topic) {
		fmt.Fprintf(&values, "%x\n", r.Value)
		gotIDs = append(gotIDs, int(binary.BigEndian.Uint32(r.Value[1:])))
	}
	if !slices.Equal(gotIDs, ids) {
		f.t.Errorf("schema ids %v, want %v", gotIDs, ids)
	}
	var stderr strings.Builder
	tool := exec.CommandContext(f.t.Context(), harness.RequireEnv(f.t, "OUTBOXD_TEST_CTL"), "tool", "deserializers")
	tool.Stderr = &stderr
	root, err := tool.Output()
	if err != nil {
		f.t.Fatalf("install the deserializers: %v\n%s", err, &stderr)
	}
	python := exec.CommandContext(f.t.Context(), filepath.Join(strings.TrimSpace(string(root)), "bin", "python"), "-X", "utf8", "testdata/deserialize.py", f.url, f.format, f.topic)
	python.Stdin, python.Stderr = strings.NewReader(values.String()), &stderr
	out, err := python.Output()
	if err != nil {
		f.t.Fatalf("deserialize: %v\n%s", err, &stderr)
	}
	if got, want := strings.TrimSpace(string(out)), strings.Join(want, "\n"); got != want {
		f.t.Errorf("deserialized\n%s\nwant\n%s", got, want)
	}
}

func TestConfluentReadsEveryAvroType(t *testing.T) {
	for _, service := range []string{"postgres", "mysql"} { // each prints JSON in its own way
		t.Run(service, func(t *testing.T) {
			f := newFixture(t, service, "avro")
			money := harness.Unique("money-")
			f.register(money, `{"type":"record","name":"Money","namespace":"shop","doc":"`+money+`","fields":[
				{"name":"amount","type":{"type":"bytes","logicalType":"decimal","precision":12,"scale":2}},
				{"name":"currency","type":{"type":"enum","name":"Currency","symbols":["EUR","USD"]}}]}`)
			id := f.register(f.subject, `{"type":"record","name":"Order","namespace":"shop","doc":"`+f.subject+`","fields":[
				{"name":"id","type":{"type":"string","logicalType":"uuid"}},
				{"name":"at","type":{"type":"long","logicalType":"timestamp-micros"}},
				{"name":"day","type":{"type":"int","logicalType":"date"}},
				{"name":"count","type":"long"},
				{"name":"ratio","type":"double"},
				{"name":"half","type":"float","default":0.5},
				{"name":"gift","type":"boolean"},
				{"name":"note","type":["null","string"],"default":null},
				{"name":"code","type":["int","string"]},
				{"name":"blob","type":"bytes"},
				{"name":"hash","type":{"type":"fixed","name":"Hash","size":2}},
				{"name":"lines","type":{"type":"array","items":"shop.Money"}},
				{"name":"tags","type":{"type":"map","values":"int"}}]}`, sr.SchemaReference{Name: "shop.Money", Subject: money, Version: 1})
			p := f.start()
			f.insert(
				`{"id":"0190a1b2-c3d4-7e5f-8a9b-0c1d2e3f4a5b","at":"2026-03-01T13:00:00.000001+01:00","day":"2026-03-01","count":9007199254740993,"ratio":0.1,
				"gift":true,"note":"größe 😀","code":7,"blob":"AP8=","hash":"AQI=","lines":[{"amount":-12.5,"currency":"USD"},{"amount":"0.07","currency":"EUR"}],"tags":{"b":2,"a":-1}}`,
				`{"id":"00000000-0000-0000-0000-000000000000","at":0,"day":-1,"count":-9223372036854775808,"ratio":3,"half":-2.25,
				"gift":false,"code":"x","blob":"","hash":"AAA=","lines":[],"tags":{}}`)
			f.Tail.WaitRecords(t, 2)
			p.Stop(t)
			f.expect([]int{id, id},
				`{"at":"datetime:2026-03-01 12:00:00.000001+00:00","blob":"bytes:00ff","code":7,"count":9007199254740993,"day":"date:2026-03-01","gift":true,"half":0.5,"hash":"bytes:0102",`+
					`"id":"UUID:0190a1b2-c3d4-7e5f-8a9b-0c1d2e3f4a5b","lines":[{"amount":"Decimal:-12.50","currency":"USD"},{"amount":"Decimal:0.07","currency":"EUR"}],"note":"größe 😀","ratio":0.1,"tags":{"a":-1,"b":2}}`,
				`{"at":"datetime:1970-01-01 00:00:00+00:00","blob":"bytes:","code":"x","count":-9223372036854775808,"day":"date:1969-12-31","gift":false,"half":-2.25,"hash":"bytes:0000",`+
					`"id":"UUID:00000000-0000-0000-0000-000000000000","lines":[],"note":null,"ratio":3.0,"tags":{}}`)
			f.run("verify")
		})
	}
}

// Debezium registers such schemas for payloads that it does not expand.
func TestConfluentReadsPrimitiveAvroSchemas(t *testing.T) {
	for schema, want := range map[string]string{`["null","string"]`: `"{\"a\": 1}"`, `{"type":"string"}`: `"{\"a\": 1}"`} {
		f := newFixture(t, "postgres", "avro")
		id := f.register(f.subject, schema)
		p := f.start()
		f.insert(`{"a": 1}`)
		f.Tail.WaitRecords(t, 1)
		p.Stop(t)
		f.expect([]int{id}, want)
	}
}

func TestSchemaEvolves(t *testing.T) {
	for format, schemaWith := range map[string]string{
		"avro": `{"type":"record","name":"Order","doc":"%s","fields":[{"name":%q,"type":"int"}]}`,
		"json-schema": `{"$schema":"http://json-schema.org/draft-07/schema#","title":"%s","type":"object","additionalProperties":false,
			"properties":{%q:{"type":"integer"}}}`,
	} {
		t.Run(format, func(t *testing.T) {
			f := newFixture(t, "postgres", format)
			first := f.register(f.subject, fmt.Sprintf(schemaWith, f.subject, "cents"))
			p := f.start()
			f.insert(`{"cents":1}`)
			f.Tail.WaitRecords(t, 1)
			second := f.register(f.subject, fmt.Sprintf(schemaWith, f.subject, "euros"))
			f.insert(`{"euros":2}`)
			f.Tail.WaitRecords(t, 2)
			p.Stop(t)
			if out := f.run("check"); !strings.Contains(out, fmt.Sprintf("version 2 of subject %q", f.subject)) {
				t.Errorf("check does not name the schema:\n%s", out)
			}
			f.run("replay", "--id", "1", "--id", "2", "--yes")
			f.run("verify")

			f.insert(`{"cents":3}`)
			f.Env["OUTBOXD_SCHEMA_VERSION"] = "2"
			p = harness.Start(t, harness.Command{Env: f.Env})
			if code := p.Wait(t); code != 4 || !strings.Contains(p.Log(), "schema_mismatch") || !strings.Contains(p.Log(), "$.") {
				t.Errorf("exit code %d for a payload that does not fit:\n%s", code, p.Log())
			}
			f.Env["OUTBOXD_SCHEMA_VERSION"] = "latest"
			p = f.start()
			f.Tail.WaitRecords(t, 5)
			p.Stop(t)
			f.run("verify")
			f.expect([]int{first, second, first, second, first}, `{"cents":1}`, `{"euros":2}`, `{"cents":1}`, `{"euros":2}`, `{"cents":3}`)
		})
	}
}

func TestJSONSchemaWithAReference(t *testing.T) {
	const draft = `"$schema":"http://json-schema.org/draft-07/schema#"`
	f := newFixture(t, "mysql", "json-schema")
	money := harness.Unique("money-")
	f.register(money, `{`+draft+`,"title":"`+money+`","type":"object","required":["amount"],"properties":{"amount":{"type":"number","minimum":0}}}`)
	id := f.register(f.subject, `{`+draft+`,"title":"`+f.subject+`","type":"object","properties":{"total":{"$ref":"money.json"}}}`,
		sr.SchemaReference{Name: "money.json", Subject: money, Version: 1})
	f.Env["OUTBOXD_ON_REJECT"] = "skip"
	p := f.start()
	f.insert(`{"total":{"amount":-1}}`, `{"total":{"amount":1.5},"note":"größe"}`)
	f.Tail.WaitRecords(t, 1)
	p.WaitLog(t, "$.total.amount", 0)
	p.Stop(t)
	f.expect([]int{id}, `{"note":"größe","total":{"amount":1.5}}`)
}
