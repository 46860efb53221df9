package transform

import "github.com/outboxd/outboxd/source"

// A keyEncoding says how a key is written if it is not raw. For the text abc, FormatConnectJSON writes "abc", and
// FormatConnectJSONSchema writes {"schema":…,"payload":"abc"}.
type keyEncoding struct {
	typ    connectType
	prefix string // {"schema":…,"payload": in FormatConnectJSONSchema, which a } must close; otherwise ""
}

// bindKey selects the column and the encoding of the record key. Kafka keeps only the records of one key in order, so
// the key is the aggregate ID. If the table has none, the event ID serves instead.
func (p *plan) bindKey(errs *problems) {
	if p.aggregateID >= 0 {
		p.key = p.aggregateID
		p.memberKey = p.isMember(p.aggregateID)
	} else {
		p.key = p.id
	}

	if !p.rules.cfg.KeyFormat.isRaw() {
		p.keyEncoding = p.bindKeyEncoding(p.key, errs)
		p.idKeyEncoding = p.bindKeyEncoding(p.id, errs) // for an event ID that replaces a NULL key
	}
}

func (p *plan) bindKeyEncoding(column int, errs *problems) keyEncoding {
	schemas := p.rules.cfg.KeyFormat == FormatConnectJSONSchema
	enc := keyEncoding{typ: p.connectType(column, schemas, errs)}
	if schemas {
		// A key that is a JSON member is never declared optional.
		optional := !p.table.Columns[column].NotNull && !p.isMember(column)
		enc.prefix = `{"schema":` + enc.typ.schema(optional, "") + `,"payload":`
	}
	return enc
}

// keyOf returns the row's key before any encoding, or nil. If the key's column is NULL, the setting NullKeyID
// substitutes the event ID, and byID is then true.
func (p *plan) keyOf(row *source.Row) (key []byte, byID bool) {
	key = bytesOf(&row.Values[p.key])
	if key == nil && p.rules.cfg.NullKey == NullKeyID {
		return bytesOf(&row.Values[p.id]), true
	}
	return key, false
}

// keyColumn returns the column that the key came from.
func (p *plan) keyColumn(e *event) int {
	if e.byID {
		return p.id
	}
	return p.key
}
