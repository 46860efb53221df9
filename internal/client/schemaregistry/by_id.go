package schemaregistry

import (
	"context"
	"fmt"
)

// ByID encodes payloads with the schemas that existing records name, so that a row can be compared with a record that
// was published under an older schema. It is not safe for concurrent use.
type ByID struct {
	client *Client
	known  map[subjectID]lookup
}

type subjectID struct {
	subject string
	id      int
}

// A lookup is the registry's answer for an id: the schema, or why it is missing or invalid.
type lookup struct {
	schema *schema
	err    error
}

// NewByID returns a ByID with an empty cache.
func NewByID(client *Client) *ByID { return &ByID{client: client, known: map[subjectID]lookup{}} }

// Encode returns the record value that payload has under the schema id, or nil if it does not fit. subject is that of
// the payload's row, or empty if that is unknown.
//
// If the schema is missing or invalid, unusable says so. An error means that the registry could not be read.
func (b *ByID) Encode(ctx context.Context, subject string, id int, payload []byte) (value []byte, unusable string, err error) {
	key := subjectID{subject, id}
	found, cached := b.known[key]
	if !cached {
		found.schema, found.err = b.client.byID(ctx, subject, id)
		if isRequestFailure(found.err) {
			return nil, "", found.err
		}
		if len(b.known) >= maxCached {
			clear(b.known)
		}
		b.known[key] = found
	}

	if found.err != nil {
		unusable = fmt.Sprintf("schema id %d cannot be used: %.500s", id, found.err)
		return nil, unusable, nil //nolint:nilerr // an unusable schema is a result, not a failure
	}
	value, _ = found.schema.appendValue(nil, payload) // nil after a mismatch
	return value, "", nil
}
