package transform

// An arena holds the bytes that a batch derives from its rows, such as encoded
// values and positions. It is append-only, because messages outlive the batch.
type arena struct {
	b []byte
}

// maxChunk limits how much is allocated ahead for the remaining rows.
const maxChunk = 64 << 10

// reserve ensures capacity for n bytes for the current row. rows counts it and the rest of the batch.
func (a *arena) reserve(n, rows int) {
	if cap(a.b)-len(a.b) < n {
		a.b = make([]byte, 0, max(n, min(n*rows, maxChunk)))
	}
}

// since returns the bytes appended since offset from, capped so that appending to
// them cannot overwrite the arena. It never returns nil, which would mean NULL.
func (a *arena) since(from int) []byte {
	if from == len(a.b) {
		return []byte{}
	}
	return a.b[from:len(a.b):len(a.b)]
}
