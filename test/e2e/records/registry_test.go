package records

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

	"github.com/outboxd/outboxd/test/e2e"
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
func withAvro(f *e2e.Fixture) *fakeRegistry {
	r := &fakeRegistry{Registry: srfake.New(srfake.WithAuth("Basic " + base64.StdEncoding.EncodeToString([]byte(registryLogin)))), t: f.T, subject: f.Topics[0] + "-value"}
	f.T.Cleanup(r.Close)
	r.Intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		status := int(r.failure.Load())
		if status != 0 {
			w.WriteHeader(status)
		}
		return status != 0
	})
	f.Env["OUTBOXD_PAYLOAD_FORMAT"], f.Env["OUTBOXD_SCHEMA_REGISTRY_URL"] = "avro", strings.Replace(r.URL(), "://", "://"+registryLogin+"@", 1)
	return r
}

// register adds a version whose only field is an int. The ids count up from 1.
func (r *fakeRegistry) register(field string) {
	r.t.Helper()
	if _, _, err := r.RegisterSchema(r.subject, sr.Schema{Schema: fmt.Sprintf(`{"type":"record","name":"R","fields":[{"name":%q,"type":"int"}]}`, field)}); err != nil {
		r.t.Fatal(err)
	}
}

func commitPayloads(f *e2e.Fixture, aggregate string, payloads ...string) {
	f.T.Helper()
	for _, payload := range payloads {
		f.Exec(fmt.Sprintf("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', '%s', 'made', '%s')", f.Types[0], aggregate, payload))
	}
}

// requireAvro requires an aggregate's records to be want, each written as SCHEMA_ID:VALUE for a value below 64.
func requireAvro(f *e2e.Fixture, aggregate string, want ...string) {
	f.T.Helper()
	var got []string
	for _, r := range harness.RecordsAt(f.T, f.Level, f.Topics[0]) {
		if len(r.Value) != 6 || string(r.Value[:4]) != "\x00\x00\x00\x00" {
			f.T.Fatalf("record %x", r.Value)
		}
		if string(r.Key) == aggregate {
			got = append(got, fmt.Sprintf("%d:%d", r.Value[4], r.Value[5]/2))
		}
	}
	if !slices.Equal(got, want) {
		f.T.Errorf("records of %s: %v, want %v", aggregate, got, want)
	}
}

func TestRegistryOutageLosesNothing(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).ExactlyOnce().WithTopics()
	registry := withAvro(f)
	f.WithDeadLetter()
	p := f.StartActive("OUTBOXD_REJECT_AFTER=1s")

	commitPayloads(f, "a", `{"n":1}`)
	p.WaitLog(t, "is not in the Schema Registry", 0)
	harness.Eventually(t, "the topic without a subject is parked", func() bool { return f.ParkedList()[f.Topics[0]] == 1 })
	registry.register("n")
	f.Run(0, "parked", "release", "--all", "--yes")

	registry.failure.Store(http.StatusServiceUnavailable)
	commitPayloads(f, "a", `{"n":2}`, `{"m":3}`, `{"m":4}`)
	f.Tail.WaitEvents(t, 2) // with the cached schema
	p.WaitLog(t, "HTTP 503", 0)
	if out := f.StatusOnOneLine(); !strings.Contains(out, "schema") || !strings.Contains(out, "HTTP 503") {
		t.Errorf("status: %s", out)
	}
	p.Stop(t)
	registry.failure.Store(http.StatusUnauthorized)
	p = f.StartActive()
	p.WaitLog(t, "authentication failed", 0)
	registry.register("m")
	registry.failure.Store(0)
	f.Tail.WaitEvents(t, 4)

	commitPayloads(f, "a", `{"k":5}`, `{"k":6}`)
	commitPayloads(f, "b", `{"m":7}`)
	f.Tail.WaitEvents(t, 5)
	p.WaitLog(t, "field $.", 0)
	f.Verify(0, "--wait").RequireCounts(t, "while parked", map[string]int{"parked": 2})
	f.Run(4, "parked", "release", "--all", "--yes")
	registry.register("k")
	f.Run(0, "parked", "release", "--all", "--yes")
	p.Stop(t)
	requireAvro(f, "a", "1:1", "1:2", "2:3", "2:4", "3:5", "3:6")
	requireAvro(f, "b", "2:7")
}

func TestCommandsWorkAfterASchemaEvolves(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	registry := withAvro(f)
	registry.register("first")
	p := f.StartActive()
	commitPayloads(f, "a", `{"first":1}`)
	f.Tail.WaitEvents(t, 1)
	registry.register("second")
	commitPayloads(f, "a", `{"second":2}`)
	f.Tail.WaitEvents(t, 2)
	p.Stop(t)

	// The gap has a row that no longer fits the latest version, and the first record's schema is soft-deleted.
	commitPayloads(f, "a", `{"second":3}`)
	registry.register("third")
	commitPayloads(f, "a", `{"third":4}`)
	client, err := sr.NewClient(sr.URLs(f.Env["OUTBOXD_SCHEMA_REGISTRY_URL"]))
	if err == nil {
		err = client.DeleteSchema(t.Context(), registry.subject, 1, sr.SoftDelete)
	}
	if err != nil {
		t.Fatal(err)
	}
	f.LosePosition()
	f.Verify(1).RequireCounts(t, "with a gap", map[string]int{"missing": 2})
	registry.failure.Store(http.StatusBadGateway)
	f.RequireRecoverRefuses(1, "schema_unavailable")
	registry.failure.Store(0)
	f.RecoverJSON(0, map[string]int{"delivered": 2, "fromTable": 2})
	f.Run(0, "replay", "--id", "2", "--id", "4", "--yes")
	requireAvro(f, "a", "1:1", "2:2", "2:3", "3:4", "2:2", "3:4")
	f.Verify(0).RequireCounts(t, "after recover and replay", nil)

	e2e.Republish(t, harness.Records(t, f.Topics[0])[0], func(r *kgo.Record) { r.Value = []byte{0, 0, 0, 0, 1, 4} })
	f.Verify(0).RequireCounts(t, "with another event of the same id", map[string]int{"extra": 1})
}

// The subject is in a context, whose schema ids name other schemas in the default context.
func TestCommandsAgreeWithAnEarlierSchemaVersion(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	registry := withAvro(f)
	registry.register("unrelated")
	registry.subject = ":.prod:" + registry.subject
	f.Env["OUTBOXD_SCHEMA_SUBJECT"] = ":.prod:{topic}-value"
	registry.register("old")
	registry.register("new")
	p := f.StartActive()
	commitPayloads(f, "a", `{"old":1}`, `{"new":2}`, `{"old":3}`)
	f.Tail.WaitEvents(t, 3)
	if n, _ := p.Metric("outboxd_schema_fallbacks_total"); n != 2 {
		t.Errorf("outboxd_schema_fallbacks_total = %v, want 2", n)
	}
	if out := f.Run(0, "check"); !strings.Contains(out, "(schema id 1), because it does not fit version 2") {
		t.Errorf("check: %s", out)
	}
	f.Verify(0, "--wait").RequireCounts(t, "after a fallback", nil)
	p.Stop(t)

	commitPayloads(f, "a", `{"old":4}`)
	f.LosePosition()
	f.RecoverJSON(0, map[string]int{"delivered": 3, "fromTable": 1})
	f.Run(0, "replay", "--id", "1", "--id", "2", "--yes")
	requireAvro(f, "a", "1:1", "2:2", "1:3", "1:4", "1:1", "2:2")

	registry.SeedSchema(registry.subject, 3, 3, sr.Schema{Schema: `{"type":"map","values":"int"}`})
	f.Verify(0).RequireCounts(t, "once the latest version fits every row", nil)
}

// A JSON column may rewrite a number, and must not hide that it had a fraction.
//
//test:tier nightly=postgres
func TestSecondsAreNotPublishedAsMilliseconds(t *testing.T) {
	t.Parallel()
	for _, server := range []string{"postgres", "mysql"} {
		t.Run(server, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On(server)).WithTopics()
			registry := withAvro(f)
			registry.SeedSchema(registry.subject, 1, 1, sr.Schema{
				Schema: `{"type":"record","name":"R","fields":[{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}]}`})
			p := f.StartActive("OUTBOXD_ON_REJECT=skip")
			commitPayloads(f, "a", `{"at":1772366400.000000000}`, `{"at":"1970-01-01T00:00:00.012999999Z"}`)
			f.Tail.WaitEvents(t, 1)
			requireAvro(f, "a", "1:12")
			p.WaitLog(t, "may count seconds", 0)
			p.Stop(t)
		})
	}
}

func TestCheckTestsTheRegistry(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	registry := withAvro(f)
	f.Env["OUTBOXD_START"], f.Env["OUTBOXD_SCHEMA_REGISTRY_PASSWORD"] = harness.DatedNow, "canary-wrong-secret"
	commitPayloads(f, "a", `{"n":1}`)
	denied := f.Run(2, "check")
	if n := strings.Count(denied, "FAIL "); n != 1 {
		t.Errorf("a wrong password gives %d failures:\n%s", n, denied)
	}
	if fix := f.RequireFix(denied, "registry.reachable"); !strings.Contains(fix, "OUTBOXD_SCHEMA_REGISTRY_PASSWORD") {
		t.Errorf("fix: %s", fix)
	}
	delete(f.Env, "OUTBOXD_SCHEMA_REGISTRY_PASSWORD")
	requireOutput := func(want string) {
		t.Helper()
		if out := f.Run(0, "check", "--show-payload"); !strings.Contains(out, want) {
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
	if out := f.Run(2, "check"); !strings.Contains(out, `its rule "mask"`) {
		t.Errorf("check: %s", out)
	}
}

// The connector stores a skipped or parked event under its row's id, which is not the id in the record here.
func TestVerifyFindsRejectedEventsWhoseIDIsAField(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	f.WithDeadLetter()
	f.Env["OUTBOXD_COLUMN_ID"] = "payload:$.seq"
	f.NextSeq = 100
	for i, policy := range []string{"skip", "dead-letter"} {
		p := f.StartActive("OUTBOXD_ON_REJECT="+policy, "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=10KiB")
		f.CommitEvent("large", 20000)
		f.CommitEvent("small", 10)
		f.Tail.WaitEvents(t, i+1)
		p.Stop(t)
	}
	result := f.Verify(0)
	if result.RequireCounts(t, "after two rejections", map[string]int{"parked": 1}); result.Report.Counts["skipped"] != 1 || result.Report.Matched != 2 {
		t.Errorf("verify: %+v", result)
	}
}
