// Package packed compresses the long fields of a position, which is stored in the form of a URL query. Those fields
// list tables, of which a pattern can match very many.
package packed

import (
	"bytes"
	"compress/flate"
	"encoding/base64"
	"fmt"
	"io"
	"net/url"
	"strings"
	"sync"
)

const (
	// minBytes is the size from which a value is compressed. It keeps the positions of a few tenants readable.
	minBytes = 512
	// maxBytes limits an expanded value, in case the stored text is damaged.
	maxBytes = 64 << 20
	// suffix follows the name of a field whose value is compressed with DEFLATE, in unpadded URL-safe base64.
	suffix = ".z"
)

// recent remembers the last results, most recently used first, because consecutive positions share most fields.
var recent struct {
	sync.Mutex
	values [16]struct{ text, packed string }
	writer *flate.Writer
}

// Field returns "&name=value", query-escaped. If compress is set, a long value is compressed.
func Field(name, value string, compress bool) string {
	if !compress || len(value) < minBytes {
		return "&" + name + "=" + url.QueryEscape(value)
	}
	return "&" + name + suffix + "=" + pack(value)
}

// pack returns the compressed form of text, from recent if possible.
func pack(text string) string {
	recent.Lock()
	defer recent.Unlock()

	// Find the entry for text, or else the least recently used one, which it replaces.
	values := recent.values[:]
	i := 0
	for i < len(values)-1 && values[i].text != text {
		i++
	}
	entry := values[i]
	if entry.text != text {
		entry.text = text
		entry.packed = deflate(text)
	}

	// Move it to the front.
	copy(values[1:], values[:i])
	values[0] = entry
	return entry.packed
}

// deflate compresses and encodes text. The caller holds the lock of recent, whose writer it reuses.
func deflate(text string) string {
	// Nothing below can fail: the level is valid, and the writer is a buffer.
	if recent.writer == nil {
		recent.writer, _ = flate.NewWriter(nil, flate.DefaultCompression)
	}
	var compressed bytes.Buffer
	recent.writer.Reset(&compressed)
	_, _ = io.WriteString(recent.writer, text)
	_ = recent.writer.Close()
	return base64.RawURLEncoding.EncodeToString(compressed.Bytes())
}

// Expand replaces the compressed fields of a parsed query with their values.
func Expand(q url.Values) error {
	for key := range q {
		name, compressed := strings.CutSuffix(key, suffix)
		if !compressed {
			continue
		}
		decoded := base64.NewDecoder(base64.RawURLEncoding, strings.NewReader(q.Get(key)))
		text, err := io.ReadAll(io.LimitReader(flate.NewReader(decoded), maxBytes))
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		q.Set(name, string(text))
	}
	return nil
}
