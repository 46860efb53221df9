package e2e

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/outboxd/outboxd/test/support/harness"
)

// fakeRegistry is franz-go's fake Schema Registry. Package registry has the tests with a real one.
type fakeRegistry struct {
	*srfake.Registry
	t       *testing.T
	subject string       // of the fixture's first topic
	failure atomic.Int64 // the HTTP status of every response; 0: none
}

const registryLogin = "key:canary-registry-secret"

// withAvro makes the connector publish Avro, with the credentials in the registry's URL.
func (f *fixture) withAvro() *fakeRegistry {
	r := &fakeRegistry{Registry: srfake.New(srfake.WithAuth("Basic " + base64.StdEncoding.EncodeToString([]byte(registryLogin)))), t: f.t, subject: f.topics[0] + "-value"}
	f.t.Cleanup(r.Close)
	r.Intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		status := int(r.failure.Load())
		if status != 0 {
			w.WriteHeader(status)
		}
		return status != 0
	})
	f.env["OUTBOXD_PAYLOAD_FORMAT"], f.env["OUTBOXD_SCHEMA_REGISTRY_URL"] = "avro", strings.Replace(r.URL(), "://", "://"+registryLogin+"@", 1)
	return r
}

// register adds a version whose only field is an int. The ids count up from 1.
func (r *fakeRegistry) register(field string) {
	r.t.Helper()
	if _, _, err := r.RegisterSchema(r.subject, sr.Schema{Schema: fmt.Sprintf(`{"type":"record","name":"R","fields":[{"name":%q,"type":"int"}]}`, field)}); err != nil {
		r.t.Fatal(err)
	}
}

func (f *fixture) commitPayloads(aggregate string, payloads ...string) {
	f.t.Helper()
	for _, payload := range payloads {
		f.exec(fmt.Sprintf("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', '%s', 'made', '%s')", f.types[0], aggregate, payload))
	}
}

// requireAvro requires an aggregate's records to be want, each written as SCHEMA_ID:VALUE for a value below 64.
func (f *fixture) requireAvro(aggregate string, want ...string) {
	f.t.Helper()
	var got []string
	for _, r := range harness.RecordsAt(f.t, f.level, f.topics[0]) {
		if len(r.Value) != 6 || string(r.Value[:4]) != "\x00\x00\x00\x00" {
			f.t.Fatalf("record %x", r.Value)
		}
		if string(r.Key) == aggregate {
			got = append(got, fmt.Sprintf("%d:%d", r.Value[4], r.Value[5]/2))
		}
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("records of %s: %v, want %v", aggregate, got, want)
	}
}

func TestRegistryOutageLosesNothing(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mysql")).exactlyOnce().withTopics()
	registry := f.withAvro()
	f.withDeadLetter()
	p := f.startActive("OUTBOXD_REJECT_AFTER=1s")

	f.commitPayloads("a", `{"n":1}`)
	p.WaitLog(t, "is not in the Schema Registry", 0)
	harness.Eventually(t, "the topic without a subject is parked", func() bool { return f.parkedList()[f.topics[0]] == 1 })
	registry.register("n")
	f.run(0, "parked", "release", "--all", "--yes")

	registry.failure.Store(http.StatusServiceUnavailable)
	f.commitPayloads("a", `{"n":2}`, `{"m":3}`, `{"m":4}`)
	f.tail.WaitEvents(t, 2) // with the cached schema
	p.WaitLog(t, "HTTP 503", 0)
	if out := f.statusOnOneLine(); !strings.Contains(out, "schema") || !strings.Contains(out, "HTTP 503") {
		t.Errorf("status: %s", out)
	}
	p.Stop(t)
	registry.failure.Store(http.StatusUnauthorized)
	p = f.startActive()
	p.WaitLog(t, "authentication failed", 0)
	registry.register("m")
	registry.failure.Store(0)
	f.tail.WaitEvents(t, 4)

	f.commitPayloads("a", `{"k":5}`, `{"k":6}`)
	f.commitPayloads("b", `{"m":7}`)
	f.tail.WaitEvents(t, 5)
	p.WaitLog(t, "field $.", 0)
	f.verify(0, "--wait").requireCounts(t, "while parked", map[string]int{"parked": 2})
	f.run(4, "parked", "release", "--all", "--yes")
	registry.register("k")
	f.run(0, "parked", "release", "--all", "--yes")
	p.Stop(t)
	f.requireAvro("a", "1:1", "1:2", "2:3", "2:4", "3:5", "3:6")
	f.requireAvro("b", "2:7")
}

func TestCommandsWorkAfterASchemaEvolves(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	registry := f.withAvro()
	registry.register("first")
	p := f.startActive()
	f.commitPayloads("a", `{"first":1}`)
	f.tail.WaitEvents(t, 1)
	registry.register("second")
	f.commitPayloads("a", `{"second":2}`)
	f.tail.WaitEvents(t, 2)
	p.Stop(t)

	// The gap has a row that no longer fits the latest version, and the first record's schema is soft-deleted.
	f.commitPayloads("a", `{"second":3}`)
	registry.register("third")
	f.commitPayloads("a", `{"third":4}`)
	client, err := sr.NewClient(sr.URLs(f.env["OUTBOXD_SCHEMA_REGISTRY_URL"]))
	if err == nil {
		err = client.DeleteSchema(t.Context(), registry.subject, 1, sr.SoftDelete)
	}
	if err != nil {
		t.Fatal(err)
	}
	f.losePosition()
	f.verify(1).requireCounts(t, "with a gap", map[string]int{"missing": 2})
	registry.failure.Store(http.StatusBadGateway)
	f.requireRecoverRefuses(1, "schema_unavailable")
	registry.failure.Store(0)
	f.recoverJSON(0, map[string]int{"delivered": 2, "fromTable": 2})
	f.run(0, "replay", "--id", "2", "--id", "4", "--yes")
	f.requireAvro("a", "1:1", "2:2", "2:3", "3:4", "2:2", "3:4")
	f.verify(0).requireCounts(t, "after recover and replay", nil)

	republish(t, harness.Records(t, f.topics[0])[0], func(r *kgo.Record) { r.Value = []byte{0, 0, 0, 0, 1, 4} })
	f.verify(0).requireCounts(t, "with another event of the same id", map[string]int{"extra": 1})
}

// The subject is in a context, whose schema ids name other schemas in the default context.
func TestCommandsAgreeWithAnEarlierSchemaVersion(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	registry := f.withAvro()
	registry.register("unrelated")
	registry.subject = ":.prod:" + registry.subject
	f.env["OUTBOXD_SCHEMA_SUBJECT"] = ":.prod:{topic}-value"
	registry.register("old")
	registry.register("new")
	p := f.startActive()
	f.commitPayloads("a", `{"old":1}`, `{"new":2}`, `{"old":3}`)
	f.tail.WaitEvents(t, 3)
	if n, _ := p.Metric("outboxd_schema_fallbacks_total"); n != 2 {
		t.Errorf("outboxd_schema_fallbacks_total = %v, want 2", n)
	}
	if out := f.run(0, "check"); !strings.Contains(out, "(schema id 1), because it does not fit version 2") {
		t.Errorf("check: %s", out)
	}
	f.verify(0, "--wait").requireCounts(t, "after a fallback", nil)
	p.Stop(t)

	f.commitPayloads("a", `{"old":4}`)
	f.losePosition()
	f.recoverJSON(0, map[string]int{"delivered": 3, "fromTable": 1})
	f.run(0, "replay", "--id", "1", "--id", "2", "--yes")
	f.requireAvro("a", "1:1", "2:2", "1:3", "1:4", "1:1", "2:2")

	registry.SeedSchema(registry.subject, 3, 3, sr.Schema{Schema: `{"type":"map","values":"int"}`})
	f.verify(0).requireCounts(t, "once the latest version fits every row", nil)
}

// A JSON column may rewrite a number, and must not hide that it had a fraction.
func TestSecondsAreNotPublishedAsMilliseconds(t *testing.T) {
	t.Parallel()
	for _, server := range []string{"postgres", "mysql"} {
		t.Run(server, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, on(server)).withTopics()
			registry := f.withAvro()
			registry.SeedSchema(registry.subject, 1, 1, sr.Schema{
				Schema: `{"type":"record","name":"R","fields":[{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}]}`})
			p := f.startActive("OUTBOXD_ON_REJECT=skip")
			f.commitPayloads("a", `{"at":1772366400.000000000}`, `{"at":"1970-01-01T00:00:00.012999999Z"}`)
			f.tail.WaitEvents(t, 1)
			f.requireAvro("a", "1:12")
			p.WaitLog(t, "may count seconds", 0)
			p.Stop(t)
		})
	}
}

func TestCheckTestsTheRegistry(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mysql")).withTopics()
	registry := f.withAvro()
	f.env["OUTBOXD_START"], f.env["OUTBOXD_SCHEMA_REGISTRY_PASSWORD"] = "now", "canary-wrong-secret"
	f.commitPayloads("a", `{"n":1}`)
	if fix := f.requireFix(f.run(2, "check"), "registry.reachable"); !strings.Contains(fix, "OUTBOXD_SCHEMA_REGISTRY_PASSWORD") {
		t.Errorf("fix: %s", fix)
	}
	delete(f.env, "OUTBOXD_SCHEMA_REGISTRY_PASSWORD")
	requireOutput := func(want string) {
		t.Helper()
		if out := f.run(0, "check", "--show-payload"); !strings.Contains(out, want) {
			t.Errorf("no %q in:\n%s", want, out)
		}
	}
	requireOutput("is not in the Schema Registry")
	registry.register("m")
	requireOutput("field $.")
	registry.register("n")
	requireOutput("version 2 of subject")
	requireOutput(`value "\x00\x00\x00\x00\x02\x02"`)

	masked := &sr.SchemaRuleSet{DomainRules: []sr.SchemaRule{{Name: "mask", Type: "CEL_FIELD", Mode: sr.SchemaRuleModeWrite}}}
	registry.SeedSchema(registry.subject, 3, 3, sr.Schema{Schema: `{"type":"map","values":"int"}`, SchemaRuleSet: masked})
	if out := f.run(2, "check"); !strings.Contains(out, `its rule "mask"`) {
		t.Errorf("check: %s", out)
	}
}

// The connector stores a skipped or parked event under its row's id, which is not the id in the record here.
func TestVerifyFindsRejectedEventsWhoseIDIsAField(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mysql")).withTopics()
	f.withDeadLetter()
	f.env["OUTBOXD_COLUMN_ID"] = "payload:$.seq"
	f.nextSeq = 100
	for i, policy := range []string{"skip", "dead-letter"} {
		p := f.startActive("OUTBOXD_ON_REJECT="+policy, "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=10KiB")
		f.commitEvent("large", 20000)
		f.commitEvent("small", 10)
		f.tail.WaitEvents(t, i+1)
		p.Stop(t)
	}
	result := f.verify(0)
	if result.requireCounts(t, "after two rejections", map[string]int{"parked": 1}); result.Report.Counts["skipped"] != 1 || result.Report.Matched != 2 {
		t.Errorf("verify: %+v", result)
	}
}
