package schemaregistry

import (
	"context"
	"fmt"
)

// ByID encodes payloads with the schemas that existing records name. It is not safe for concurrent use.
type ByID struct {
	client *Client
	known  map[subjectID]lookup
}

type subjectID struct {
	subject string
	id      int
}

type lookup struct {
	schema *schema
	err    error
}

// NewByID returns a ByID with an empty cache.
func NewByID(client *Client) *ByID { return &ByID{client: client, known: map[subjectID]lookup{}} }

// Encode returns the record value that payload has with a schema, or nil if it does not fit. If the schema is missing
// or invalid, unusable says so. An error means that the registry could not be read. subject is that of the
// payload's row, or empty if that is unknown.
func (b *ByID) Encode(ctx context.Context, subject string, id int, payload []byte) (value []byte, unusable string, err error) {
	key := subjectID{subject, id}
	l, ok := b.known[key]
	if !ok {
		l.schema, l.err = b.client.byID(ctx, subject, id)
		if l.err != nil && !isFinal(l.err) {
			return nil, "", l.err
		}
		if len(b.known) >= maxCached {
			clear(b.known)
		}
		b.known[key] = l
	}
	if l.err != nil {
		return nil, fmt.Sprintf("schema id %d cannot be used: %.500s", id, l.err), nil //nolint:nilerr // an unusable schema is a result, not a failure
	}
	value, _ = l.schema.appendValue(nil, payload)
	return value, "", nil
}
