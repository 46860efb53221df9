package compare

import "github.com/outboxd/outboxd/internal/accounting/spill"

// EncodeFunc returns the record value that a payload has with a schema, or nil if it does not fit. If the schema
// cannot be used, whyUnusable says why.
type EncodeFunc func(subject string, schemaID int, payload []byte) (value []byte, whyUnusable string, err error)

// A payloadRef locates an event's subject, key and payload in a payloadFile. Its size is 0 if the event needs no
// schema.
type payloadRef struct{ offset, size int64 }

// payloadFile keeps payloads until the schemas of their records are known. With a Schema Registry, a record's value
// depends on the schema that was current when it was published, so an event's value is unknown until its record has
// been read.
type payloadFile struct{ spill.File }

func newPayloadFile(dir string) payloadFile {
	return payloadFile{spill.File{Dir: dir, Prefix: "payloads", BufferSize: 64 << 10, Confidential: true}}
}

func (p *payloadFile) add(subject string, key, payload []byte) (payloadRef, error) {
	var e entry
	e.bytes([]byte(subject))
	e.bool(key == nil)
	e.bytes(key)
	e.bytes(payload)
	ref := payloadRef{offset: p.Size(), size: int64(len(e.b))}
	return ref, p.Append(e.b)
}

func (p *payloadFile) read(ref payloadRef) (subject string, key, payload []byte, _ error) {
	e := entry{make([]byte, ref.size)}
	if err := p.Fill(e.b, ref.offset); err != nil {
		return "", nil, nil, err
	}
	subject = string(e.readBytes())
	nullKey := e.readBool()
	key = e.readBytes()
	payload = e.readBytes()
	if nullKey {
		key = nil
	}
	return subject, key, payload, nil
}

// matchSchemas encodes each event's payload with the schema that each record names. A record that equals the result
// gets the event's digest, so the rest of the comparison need not know about schemas.
func (c *Comparison) matchSchemas(g *group) error {
	if len(g.records)+len(g.replays) == 0 {
		return nil
	}
	for i := range g.events {
		event := &g.events[i]
		if !event.needsSchema() {
			continue
		}
		if err := c.matchPayload(g, event); err != nil {
			return err
		}
	}
	return nil
}

// matchPayload is matchSchemas for one event.
func (c *Comparison) matchPayload(g *group, event *expected) error {
	subject, key, payload, err := c.payloads.read(event.payload)
	if err != nil {
		return err
	}
	for _, records := range [][]observed{g.records, g.replays} {
		for i := range records {
			record := &records[i]
			if record.schemaID == 0 { // it names no schema, or has matched an earlier event
				continue
			}
			value, whyUnusable, err := c.opts.Encode(subject, int(record.schemaID), payload)
			if err != nil {
				return err
			}
			record.whySchemaUnusable = whyUnusable
			if value != nil && c.digester.digest(key, value) == record.digest {
				record.digest = event.digest
				record.schemaID = 0
			}
		}
	}
	return nil
}
