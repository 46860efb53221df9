package schemaregistry

import (
	"errors"
	"fmt"

	"github.com/outboxd/outboxd/internal/client/schemaregistry/codec"
	"github.com/outboxd/outboxd/sink"
)

// Encoder encodes the payloads of one table. It implements transform.SchemaEncoder, and does no I/O.
type Encoder struct {
	cache   *Cache
	kind    string
	version int
}

// Encoder returns an encoder for schemas of one kind, codec.Avro or codec.JSONSchema. Version 0 is the latest.
func (c *Cache) Encoder(kind string, version int) *Encoder { return &Encoder{c, kind, version} }

// AppendEncoded appends the record value for payload, using only cached schemas. There are two kinds of error:
//
//   - A *sink.Refusal rejects the payload.
//   - A *fetchNeeded means that the registry must be asked first. The caller passes it to Cache.Fetch and tries again.
//     Its purpose, such as toDecide, tells Fetch what to request and whether the payload must wait for the response.
func (e *Encoder) AppendEncoded(dst []byte, subject string, payload []byte) ([]byte, error) {
	cache := e.cache
	sel := selector{subject, e.kind, e.version}
	cached := cache.entries[sel]
	if cached == nil {
		return dst, &fetchNeeded{sel, toDecide}
	}

	// A row may be rejected only on the basis of a registry response that is newer than the row. Say that version 1 is
	// cached, and the application registers version 2 and writes a row for it. That row does not fit the cached schema,
	// but it is valid.
	newerThanRow := !cached.requestedAt.Before(cache.rowsReadAt)
	if cached.problem != nil { // the subject has no usable schema; that is final once it has lasted for RejectAfter
		if cached.problemFinal && newerThanRow {
			return dst, cached.problem
		}
		return dst, &fetchNeeded{sel, toDecide}
	}
	if cache.isDue(cached.refreshAt) {
		return dst, &fetchNeeded{sel, toRefresh}
	}

	value, mismatch := cached.schema.appendValue(dst, payload)
	if mismatch == nil {
		return value, nil
	}

	// Try the cached earlier versions before asking for a newer schema. Until the application is upgraded, every
	// event may need one of them, and a request for each would be too slow.
	if cached.earlier.listed() && cache.isDue(cached.earlier.refreshAt) {
		return dst, &fetchNeeded{sel, toRefreshEarlier}
	}
	if value, fits := cache.appendEarlier(dst, sel, cached, payload, mismatch); fits {
		return value, nil
	}

	// No cached version fits. Before rejecting the payload, ask for a newer schema, then for more earlier versions.
	if !newerThanRow {
		return dst, &fetchNeeded{sel, toDecide}
	}
	usesLatest := e.version == 0
	mayFallBack := usesLatest || cache.options.EarlierVersions
	if mayFallBack && !cached.earlier.complete() {
		return dst, &fetchNeeded{sel, toFallBack}
	}
	return dst, sel.mismatch(cached.schema, mismatch)
}

// mismatch returns the rejection of one payload that does not fit a schema.
func (s selector) mismatch(with *schema, cause error) *sink.Refusal {
	fix := "Register a version of the subject that accepts the payload."
	if s.version != 0 {
		fix = "Set OUTBOXD_SCHEMA_VERSION to a version that accepts the payload."
	}
	return &sink.Refusal{
		Reason: ReasonMismatch,
		Detail: fmt.Sprintf("the payload does not fit %s: %v", s.describe(with), cause),
		Fix:    fix,
	}
}

func (s selector) describe(found *schema) string {
	return fmt.Sprintf("version %d of subject %.300q (schema id %d)", found.version, s.subject, found.id)
}

// problem examines found and err, the results of looking up a schema. It returns nil if the schema is usable, and
// otherwise a rejection that applies to all events of the subject.
func (s selector) problem(found *schema, err error) *sink.Refusal {
	what := fmt.Sprintf("subject %.300q", s.subject)
	if s.version != 0 {
		what = fmt.Sprintf("version %d of %s", s.version, what)
	}

	switch {
	case errors.Is(err, errNotFound):
		return &sink.Refusal{
			Reason:    ReasonUnknownSubject,
			TopicWide: true,
			Detail:    what + " is not in the Schema Registry",
			Fix:       "Register the schema, or correct OUTBOXD_SCHEMA_SUBJECT and OUTBOXD_SCHEMA_VERSION.",
		}
	case errors.Is(err, errHasRule):
		return &sink.Refusal{
			Reason:    ReasonBadSchema,
			TopicWide: true,
			Detail:    fmt.Sprintf("the schema of %s cannot be used: %s", what, err),
			Fix:       "Let the application store the serialized value and set OUTBOXD_PAYLOAD_FORMAT=raw, or register a version without the rule.",
		}
	case err != nil:
		return &sink.Refusal{
			Reason:    ReasonBadSchema,
			TopicWide: true,
			Detail:    fmt.Sprintf("the schema of %s cannot be used: %.500s", what, err),
			Fix:       "Register a valid Avro or JSON schema, or select another with OUTBOXD_SCHEMA_SUBJECT and OUTBOXD_SCHEMA_VERSION.",
		}
	case found.kind != s.kind:
		format := map[string]string{codec.Avro: "avro", codec.JSONSchema: "json-schema"}
		return &sink.Refusal{
			Reason:    ReasonBadSchema,
			TopicWide: true,
			Detail: fmt.Sprintf("%s has a schema of type %s, but the payload format is %s",
				what, found.kind, format[s.kind]),
			Fix: fmt.Sprintf("Set OUTBOXD_PAYLOAD_FORMAT to %s, or select another subject with OUTBOXD_SCHEMA_SUBJECT.",
				format[found.kind]),
		}
	}
	return nil
}
