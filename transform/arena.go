package transform

import (
	"encoding/base64"

	"github.com/outboxd/outboxd/source"
)

// An arena holds the bytes that a batch derives from its rows, such as encoded values and positions. It is
// append-only, because messages outlive the batch. Callers append to buf and take the result with since:
//
//	from := len(a.buf)
//	a.buf = append(a.buf, text...)
//	value := a.since(from)
type arena struct {
	buf []byte
}

// maxChunk limits how much is allocated ahead for the remaining rows.
const maxChunk = 64 << 10

// reserve ensures capacity for n bytes for the current row. rows is the number of rows left in the batch, including
// the current one. A full buffer is replaced without copying; earlier messages keep pointing into the old one.
func (a *arena) reserve(n, rows int) {
	if cap(a.buf)-len(a.buf) < n {
		a.buf = make([]byte, 0, max(n, min(n*rows, maxChunk)))
	}
}

// since returns the bytes appended since offset from, capped so that appending to them cannot overwrite the arena. It
// never returns nil, which would mean NULL.
func (a *arena) since(from int) []byte {
	if from == len(a.buf) {
		return []byte{}
	}
	return a.buf[from:len(a.buf):len(a.buf)]
}

// arenaEstimate estimates the arena space that row needs. An underestimate only costs a copy.
func (p *plan) arenaEstimate(row *source.Row) int {
	// Rough allowances, in bytes.
	const (
		valueExtra    = 160 // what a JSON value has besides columns and member names, such as the time
		registryExtra = 16  // the schema id and length prefixes
		keyExtra      = 64  // an encoded key
		headerExtra   = 48  // an encoded header value
		timeExtra     = 8   // AppendFormat briefly needs more than it writes
		rowIndexBytes = 11  // '#' and up to ten digits
	)

	rowBytes := 0
	for _, column := range p.used {
		if column < len(row.Values) { // a derived column has no value yet
			rowBytes += len(row.Values[column].Data)
		}
	}

	cfg := &p.rules.cfg
	size := p.decodedBytes(row)
	if len(p.members) > 0 {
		size += len(p.valuePrefix) + valueExtra + rowBytes + rowBytes/4 // a quarter more for escapes
		size += p.inferredBytes
		for i := range p.members {
			size += len(p.members[i].prefix)
		}
	}
	if p.subject != nil {
		size += rowBytes + registryExtra
	}
	if !cfg.KeyFormat.isRaw() {
		size += len(p.keyEncoding.prefix) + keyExtra
	}
	if p.format == FormatCloudEvents {
		size += len(timeLayout) + timeExtra
	}
	for i := range p.headers {
		header := &p.headers[i]
		if header.column == headerPosition {
			size += len(row.Tx.ID) + rowIndexBytes
		}
		if header.column != headerConstant && !cfg.HeaderFormat.isRaw() {
			size += len(header.prefix) + headerExtra
		}
	}
	return size
}

// decodedBytes estimates the arena space for the values of row's derived columns.
func (p *plan) decodedBytes(row *source.Row) int {
	size := 0
	for i := range p.derived {
		inputBytes := 0
		if from := p.storedColumn(p.derived[i].from); from < len(row.Values) {
			inputBytes = len(row.Values[from].Data)
		}
		for _, s := range p.derived[i].steps {
			switch s.decoder {
			case decodeBase64, decodeURN:
				size += inputBytes
			case encodeBase64:
				size += base64.StdEncoding.EncodedLen(inputBytes)
			case decodeUUID:
				size += uuidLength
			}
		}
	}
	return size
}
