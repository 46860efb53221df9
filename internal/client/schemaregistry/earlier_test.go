package schemaregistry

import (
	"net/http"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/outboxd/outboxd/internal/client/schemaregistry/codec"
)

const withRemovedField, asVersion2 = `{"a":1,"b":2}`, "00000000020204"

// removeField registers three versions, of which the latest lacks the field b.
func (r *rig) removeField() {
	r.register("s", record("b", "a"))
	r.register("s", record("a", "b"))
	r.register("s", record("a"))
}

func TestLatestFallsBackWithoutFurtherRequests(t *testing.T) {
	fallbacks := 0
	r := newRig(t, Options{OnFallback: func() { fallbacks++ }})
	r.removeField()
	for range 5 {
		r.expect(withRemovedField, asVersion2)
		r.expect(`{"a":1}`, "000000000302")
	}
	r.expectRequests(3) // the latest version, the list and version 2
	r.expect(`{"c":1}`, "schema_mismatch: the payload does not fit version 3…")
	r.match(r.encode(r.cache.Encoder(codec.Avro, 3), "s", withRemovedField), "schema_mismatch: …")
	if fallbacks != 5 {
		t.Errorf("%d fallbacks, want 5", fallbacks)
	}
}

func TestFallbackStopsUsingADeletedVersion(t *testing.T) {
	r := newRig(t, Options{})
	r.removeField()
	r.expect(withRemovedField, asVersion2)
	r.softDelete("s", 2)
	r.age(maxRefreshInterval)
	r.expect(withRemovedField, "00000000010402")
}

func TestFallbackDuringAnOutage(t *testing.T) {
	for _, path := range []string{"/subjects/s/versions", "/subjects/s/versions/2"} {
		t.Run(path, func(t *testing.T) {
			r := newRig(t, Options{})
			r.removeField()
			fail := func(w http.ResponseWriter, req *http.Request) bool {
				if req.URL.Path == path {
					w.WriteHeader(http.StatusBadGateway)
				}
				return req.URL.Path == path
			}
			r.Intercept(fail)
			r.expect(withRemovedField, "waits: …HTTP 502 Bad Gateway")
			r.ClearInterceptors()
			r.expect(withRemovedField, asVersion2)
			r.Intercept(fail)
			r.age(maxRefreshInterval)
			r.expect(withRemovedField, asVersion2)
			r.Close()
			r.age(maxRefreshInterval)
			r.expect(withRemovedField, asVersion2)
		})
	}
}

func TestFallbackDoesNotResolveAnAmbiguousPayload(t *testing.T) {
	const placed, canceled = `{"type":"record","name":"Placed","fields":[]}`, `{"type":"record","name":"Canceled","fields":[]}`
	r := newRig(t, Options{})
	r.register("s", sr.Schema{Schema: `[` + placed + `,"long"]`})
	r.register("s", sr.Schema{Schema: `[` + placed + `,` + canceled + `,{"type":"long","logicalType":"timestamp-millis"}]`})
	r.expect(`{}`, `schema_mismatch: …as in {"TYPE": value}`)
	r.expect(`1772366400.0`, "schema_mismatch: …in the unit of the type")
	r.register("s", record("a"))
	r.expect(`{}`, "schema_mismatch: …")
}
