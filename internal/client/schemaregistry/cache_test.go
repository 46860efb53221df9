package schemaregistry

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/client/schemaregistry/codec"
	"github.com/outboxd/outboxd/sink"
)

// rig is a Cache on a fake registry.
type rig struct {
	*srfake.Registry
	t        *testing.T
	cache    *Cache
	requests atomic.Int64
	failure  atomic.Int64 // the HTTP status of every response; 0: none
}

func newRig(t *testing.T, o Options) *rig {
	t.Parallel()
	r := &rig{Registry: srfake.New(), t: t}
	t.Cleanup(r.Close)
	r.Intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		r.requests.Add(1)
		status := int(r.failure.Load())
		if status != 0 {
			w.WriteHeader(status)
		}
		return status != 0
	})
	o.Log = zap.NewNop()
	r.cache = NewCache(&Client{URLs: []string{r.URL()}}, o)
	return r
}

// record returns an Avro schema with the given int fields.
func record(fields ...string) sr.Schema {
	for i, f := range fields {
		fields[i] = fmt.Sprintf(`{"name":%q,"type":"int"}`, f)
	}
	return sr.Schema{Schema: `{"type":"record","name":"R","fields":[` + strings.Join(fields, ",") + `]}`}
}

func (r *rig) register(subject string, s sr.Schema) {
	r.t.Helper()
	if _, _, err := r.RegisterSchema(subject, s); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) softDelete(subject string, version int) {
	r.t.Helper()
	api, err := sr.NewClient(sr.URLs(r.URL()))
	if err == nil {
		err = api.DeleteSchema(r.t.Context(), subject, version, sr.SoftDelete)
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// encode returns the value in hexadecimal, the refusal, or "waits: " and the reason.
func (r *rig) encode(x *Encoder, subject, payload string) string {
	r.t.Helper()
	for range 10 {
		value, err := x.AppendEncoded(nil, subject, []byte(payload))
		if err == nil {
			return fmt.Sprintf("%x", value)
		}
		if refusal, ok := errors.AsType[*sink.Refusal](err); ok {
			return refusal.Error()
		}
		if err := r.cache.Fetch(r.t.Context(), err); fault.Is(err, fault.CodeSchemaUnavailable) {
			return "waits: " + fault.As(err).Summary()
		} else if err != nil {
			r.t.Fatal(err)
		}
	}
	r.t.Fatal("fetching makes no progress")
	return ""
}

// expect checks the result for a new row of subject "s" with the latest Avro schema. want may hold … for any text.
func (r *rig) expect(payload, want string) {
	r.t.Helper()
	r.cache.RowsRead()
	r.match(r.encode(r.cache.Encoder(codec.Avro, 0), "s", payload), want)
}

func (r *rig) match(got, want string) {
	r.t.Helper()
	before, after, gap := strings.Cut(want, "…")
	if got != want && (!gap || !strings.HasPrefix(got, before) || !strings.HasSuffix(got, after)) {
		r.t.Errorf("got  %s\nwant %s", got, want)
	}
}

// age makes everything in the cache older.
func (r *rig) age(d time.Duration) {
	r.cache.refreshAfter = r.cache.refreshAfter.Add(-d)
	for _, e := range r.cache.entries {
		e.requestedAt, e.refreshAt = e.requestedAt.Add(-d), e.refreshAt.Add(-d)
		if e.earlier.listed() {
			e.earlier.refreshAt = e.earlier.refreshAt.Add(-d)
		}
		if !e.problemSince.IsZero() {
			e.problemSince = e.problemSince.Add(-d)
		}
	}
}

func (r *rig) expectRequests(want int64) {
	r.t.Helper()
	if got := r.requests.Swap(0); got != want {
		r.t.Errorf("%d requests, want %d", got, want)
	}
}

func TestLatestVersionIsCachedAndRefreshed(t *testing.T) {
	r := newRig(t, Options{})
	r.register("s", record("a"))
	r.expect(`{"a":1}`, "000000000102")
	r.register("s", sr.Schema{Schema: `{"type":"record","name":"R","fields":[{"name":"a","type":"int"},{"name":"b","type":"int","default":3}]}`})
	r.expect(`{"a":2}`, "000000000104")
	r.expectRequests(1)
	r.age(refreshInterval)
	r.expect(`{"a":2}`, "00000000020406")
	r.expectRequests(1)
}

func TestVersionRegisteredJustBeforeTheRowIsUsed(t *testing.T) {
	r := newRig(t, Options{})
	r.register("s", record("a"))
	r.expect(`{"a":1}`, "000000000102")
	r.register("s", record("a", "b"))
	r.expect(`{"a":1,"b":2}`, "00000000020204")
}

func TestRejectionsCostOneRequestPerBatchAndAreSpacedOut(t *testing.T) {
	r := newRig(t, Options{})
	r.register("s", record("a"))
	x, began := r.cache.Encoder(codec.Avro, 0), time.Now()
	for range 3 {
		r.cache.RowsRead()
		for range 100 {
			r.match(r.encode(x, "s", `{"a":"secret"}`), `schema_mismatch: the payload does not fit version 1 of subject "s" (schema id 1): field $.a: expected int, found a string`)
		}
	}
	r.expectRequests(3)
	if d := time.Since(began); d < 2*minFetchInterval {
		t.Errorf("3 requests within %s", d)
	}
}

func TestPinnedVersion(t *testing.T) {
	r := newRig(t, Options{})
	r.register("s", record("a"))
	r.register("s", record("a", "b"))
	r.match(r.encode(r.cache.Encoder(codec.Avro, 1), "s", `{"a":1}`), "000000000102")
	r.match(r.encode(r.cache.Encoder(codec.Avro, 1), "s", `{"a":1,"b":2}`), "schema_mismatch: …field $.b: the schema has no such field")
	r.match(r.encode(r.cache.Encoder(codec.Avro, 3), "s", `{"a":1}`), `unknown_subject: version 3 of subject "s" is not in the Schema Registry`)
}

// Karapace gives the same answer for a subject that is missing and for one that the user may not read.
func TestFixForAMissingSubjectNamesThePermission(t *testing.T) {
	fix := selector{subject: "s"}.problem(nil, errNotFound).FullAdvice().String()
	if !strings.Contains(fix, "Register the schema") || !strings.Contains(fix, "read access") {
		t.Errorf("the fix lacks a remedy: %s", fix)
	}
}

func TestFailedRequestNeverRejects(t *testing.T) {
	for _, status := range []int{400, 401, 403, 404, 429, 500, 503} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			r := newRig(t, Options{})
			r.register("s", record("a"))
			r.failure.Store(int64(status))
			r.expect(`{"a":1}`, `waits: cannot read subject "s"…`)
			r.failure.Store(0)
			r.expect(`{"a":1}`, "000000000102")

			r.failure.Store(int64(status))
			r.register("s", record("a", "b"))
			r.expect(`{"a":1,"b":2}`, "waits: …")
			r.failure.Store(0)
			r.expect(`{"a":1,"b":2}`, "00000000020204")
		})
	}
}

func TestCachedSchemasWorkDuringAnOutage(t *testing.T) {
	r := newRig(t, Options{})
	x := r.cache.Encoder(codec.Avro, 0)
	encodeAll := func() {
		r.cache.RowsRead()
		for _, subject := range []string{"s", "t", "u"} {
			r.match(r.encode(x, subject, `{"a":1}`), "000000000102")
		}
	}
	for _, subject := range []string{"s", "t", "u"} {
		r.register(subject, record("a"))
	}
	encodeAll()
	r.expectRequests(3)
	r.failure.Store(503)
	r.age(24 * time.Hour)
	encodeAll()
	encodeAll()
	r.expectRequests(1)
	r.failure.Store(0)
	r.age(2 * refreshInterval)
	encodeAll()
	r.expectRequests(3)
}

func TestMissingSubjectWaitsBeforeItIsRejected(t *testing.T) {
	r := newRig(t, Options{RejectAfter: time.Hour})
	r.expect(`{"a":1}`, `waits: subject "s" is not in the Schema Registry`)
	r.age(time.Hour)
	r.expect(`{"a":1}`, `unknown_subject: subject "s" is not in the Schema Registry`)
	r.failure.Store(500)
	r.expect(`{"a":1}`, "waits: …HTTP 500 Internal Server Error")
	r.failure.Store(0)
	r.register("s", record("a"))
	r.expect(`{"a":1}`, "000000000102")
}

// Nobody can register the subject while the registry is down, and a registry that is starting may not know it yet.
func TestOutageRestartsTheWaitForAMissingSubject(t *testing.T) {
	r := newRig(t, Options{RejectAfter: time.Hour})
	r.expect(`{"a":1}`, `waits: subject "s" is not in the Schema Registry`)
	r.failure.Store(503)
	r.expect(`{"a":1}`, "waits: …HTTP 503 Service Unavailable")
	r.age(time.Hour)
	r.failure.Store(0)
	r.expect(`{"a":1}`, `waits: subject "s" is not in the Schema Registry`)
	r.age(time.Hour)
	r.expect(`{"a":1}`, "unknown_subject: …")
}

func TestManySubjectsAreRefreshedLessOften(t *testing.T) {
	r := newRig(t, Options{})
	r.register("s", record("a"))
	r.Intercept(func(http.ResponseWriter, *http.Request) bool {
		time.Sleep(20 * time.Millisecond) // so that refreshing all subjects takes most of refreshInterval
		return false
	})
	for i := range 1000 {
		r.encode(r.cache.Encoder(codec.Avro, 0), fmt.Sprint("\n", i), `1`) // invalid, so there is no request
	}
	r.expect(`{"a":1}`, "000000000102")
	r.age(refreshInterval)
	r.expect(`{"a":1}`, "000000000102")
	r.expectRequests(1)
	r.age(maxRefreshInterval)
	r.expect(`{"a":1}`, "000000000102")
	r.expectRequests(1)
}

func TestSubjectThatCannotBeRequestedIsMissing(t *testing.T) {
	r := newRig(t, Options{})
	for _, subject := range []string{"..", ".", "a\nb", "\xff", strings.Repeat("x", 10000)} {
		r.match(r.encode(r.cache.Encoder(codec.Avro, 0), subject, `1`), "unknown_subject: …")
	}
	r.expectRequests(0)
	r.register("a b?c#d%", record("a"))
	r.match(r.encode(r.cache.Encoder(codec.Avro, 0), "a b?c#d%", `{"a":1}`), "000000000102")
}

func TestUnusableSchemasAreRejected(t *testing.T) {
	r := newRig(t, Options{})
	r.register("s", sr.Schema{Type: sr.TypeJSON, Schema: `{"type":"object"}`})
	r.expect(`{}`, `bad_schema: subject "s" has a schema of type JSON, but the payload format is avro`)
	r.match(r.encode(r.cache.Encoder(codec.JSONSchema, 0), "s", `{}`), "00000000017b7d")
	r.SeedSchema("s", 2, 7, sr.Schema{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; message M {}`})
	r.expect(`{}`, `bad_schema: …"PROTOBUF" is not supported`)
}

func TestReferencesAreResolved(t *testing.T) {
	r := newRig(t, Options{})
	currency := sr.SchemaReference{Name: "Currency", Subject: "currency", Version: 1}
	r.register("currency", sr.Schema{Schema: `{"type":"enum","name":"Currency","symbols":["EUR","USD"]}`})
	r.register("money", sr.Schema{Schema: `{"type":"record","name":"Money","fields":[{"name":"c","type":"Currency"}]}`, References: []sr.SchemaReference{currency}})
	r.register("s", sr.Schema{Schema: `{"type":"record","name":"R","fields":[{"name":"m","type":"Money"},{"name":"c","type":"Currency"}]}`,
		References: []sr.SchemaReference{{Name: "Money", Subject: "money", Version: 1}, currency}})
	var status atomic.Int64
	r.Intercept(func(w http.ResponseWriter, req *http.Request) bool {
		fails := status.Load() != 0 && strings.Contains(req.URL.Path, "currency")
		if fails {
			http.Error(w, `{"status":"maintenance"}`, int(status.Load()))
		}
		return fails
	})
	for _, failure := range []int64{http.StatusBadGateway, http.StatusOK} {
		status.Store(failure)
		r.expect(`{"m":{"c":"USD"},"c":"EUR"}`, `waits: cannot read version 1 of subject "currency"…`)
	}
	status.Store(0)
	r.expect(`{"m":{"c":"USD"},"c":"EUR"}`, "00000000030200")
}

func TestOldRowsUseTheNewestVersionThatTheyFit(t *testing.T) {
	r := newRig(t, Options{EarlierVersions: true})
	r.register("s", record("gone"))
	r.register("s", sr.Schema{Schema: `{"type":"record","name":"R","fields":[{"name":"a","type":"long"}]}`})
	r.register("s", record("a"))
	r.register("s", record("a", "b"))
	r.softDelete("s", 1)
	r.expect(`{"a":1,"b":2}`, "00000000040204")
	r.expect(`{"a":1}`, "000000000302")
	r.expect(`{"a":4294967296}`, "0000000002…")
	r.match(r.encode(r.cache.Encoder(codec.Avro, 4), "s", `{"a":1}`), "000000000302")
	r.expect(`{"gone":1}`, "schema_mismatch: the payload does not fit version 4…")
}

func TestByIDFindsSoftDeletedSchemas(t *testing.T) {
	r := newRig(t, Options{})
	r.register("s", record("a"))
	r.register("s", record("a", "b"))
	r.softDelete("s", 1)
	schemas := NewByID(r.cache.client)
	encode := func(id int) string {
		value, unusable, err := schemas.Encode(t.Context(), "", id, []byte(`{"a":1}`))
		return fmt.Sprintf("%x|%s|%v", value, unusable, err)
	}
	r.failure.Store(503)
	r.match(encode(1), "||schema_unavailable: cannot read schema id 1…")
	r.failure.Store(0)
	r.requests.Store(0)
	for range 2 {
		r.match(encode(1), "000000000102||<nil>")
		r.match(encode(2), "||<nil>")
		r.match(encode(9), "|schema id 9 cannot be used: it is not in the Schema Registry, or the user may not read it|<nil>")
	}
	r.expectRequests(3)
}

func TestCacheIsBounded(t *testing.T) {
	r := newRig(t, Options{})
	x := r.cache.Encoder(codec.Avro, 0)
	for i := range maxCached + 10 {
		r.encode(x, fmt.Sprint("\n", i), `1`) // invalid, so there is no request
	}
	if n := len(r.cache.entries); n != maxCached {
		t.Errorf("%d entries, want %d", n, maxCached)
	}
}

func TestFetchEndsWithItsContext(t *testing.T) {
	r := newRig(t, Options{})
	ctx, cancel := context.WithCancel(t.Context())
	r.Intercept(func(_ http.ResponseWriter, req *http.Request) bool {
		cancel()
		<-req.Context().Done()
		return true
	})
	_, needed := r.cache.Encoder(codec.Avro, 0).AppendEncoded(nil, "s", nil)
	if err := r.cache.Fetch(ctx, needed); err == nil || !strings.Contains(err.Error(), "canceled") {
		t.Errorf("Fetch returned %v", err)
	}
}
