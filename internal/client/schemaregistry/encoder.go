package schemaregistry

import "fmt"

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
	if cached.problem != nil {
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
	mayFallBack := e.version == 0 || cache.options.EarlierVersions
	if mayFallBack && !cached.earlier.complete() {
		return dst, &fetchNeeded{sel, toFallBack}
	}
	return dst, sel.mismatch(cached.schema, mismatch)
}

// fetchNeeded is an Encoder's error for a payload that it can neither encode nor reject yet.
type fetchNeeded struct {
	selector
	purpose purpose
}

func (e *fetchNeeded) Error() string {
	return fmt.Sprintf("the schema of subject %.300q must be fetched", e.subject)
}

// A purpose says why an Encoder needs the registry, and thus what Fetch does.
type purpose int

const (
	toDecide         purpose = iota // only the response can decide whether to encode or reject the payload
	toRefresh                       // look for a newer schema; the cached one is used if there is no response
	toFallBack                      // the payload fits no cached version, so read another earlier one
	toRefreshEarlier                // like toRefresh, for the list of earlier versions
)
