package codec

import (
	"encoding/json"
	"strconv"
	"strings"
	"sync"
)

// A treeBuilder converts a document to the maps, slices and scalars that the JSON Schema validator takes. It keeps
// the maps and slices for the next payload.
type treeBuilder struct {
	document
	source string // the payload; most strings of the tree are parts of it

	// A map keeps its capacity when it is cleared, and the validator's loop over it takes time for all of that. So the
	// smallest maps, which have room for smallObject members, are not mixed with the others.
	small, large mapPool
	items        []any // the newest block of the arrays' memory
}

// The most members of an object that gets its map from treeBuilder.small, and from treeBuilder.large.
const (
	smallObject = 8
	largeObject = 56
)

var treeBuilders = sync.Pool{New: func() any { return new(treeBuilder) }}

// tree returns the parsed payload. It is valid until release.
func (b *treeBuilder) tree() any {
	b.source = string(b.payload)
	return b.value(rootToken)
}

// release drops the references to the payload and reports whether b is small enough to reuse.
func (b *treeBuilder) release() bool {
	b.source = ""
	b.small.reset()
	b.large.reset()
	clear(b.items)
	b.items = b.items[:0]
	return b.document.release()
}

func (b *treeBuilder) value(tok int) any {
	switch kind := b.tokens[tok].kind; kind {
	case '"':
		return b.string(tok)
	case numberToken:
		return b.number(tok)
	case 't', 'f':
		return kind == 't'
	case '[':
		items := b.newArray(b.children(tok))
		for item := tok + 1; item < b.next(tok); item = b.next(item) {
			items = append(items, b.value(item))
		}
		return items
	case '{':
		members := b.newObject(b.children(tok) / 2)
		for key := tok + 1; key < b.next(tok); key = b.next(key + 1) {
			members[b.string(key)] = b.value(key + 1)
		}
		return members
	}
	return nil
}

func (b *treeBuilder) string(tok int) string {
	t := &b.tokens[tok]
	if contents := b.source[t.from+1 : t.to-1]; strings.IndexByte(contents, '\\') < 0 {
		return contents
	}
	return string(b.text(tok))
}

// number returns an int64 where that is exact. The validator prints each number that it examines with package fmt, and
// reads it back as a fraction, which is quickest for an integer type.
func (b *treeBuilder) number(tok int) any {
	t := &b.tokens[tok]
	text := b.source[t.from:t.to]
	if len(text) < maxInt64Digits && isIntegerLiteral(b.text(tok)) {
		n, _ := strconv.ParseInt(text, 10, 64) // it is valid and in range
		return n
	}
	return json.Number(text)
}

// newArray returns an empty slice with room for count items. A full block is replaced without copying.
func (b *treeBuilder) newArray(count int) []any {
	if cap(b.items)-len(b.items) < count {
		b.items = make([]any, 0, max(count, 2*cap(b.items)))
	}
	from := len(b.items)
	b.items = b.items[:from+count]
	return b.items[from:from:len(b.items)]
}

// newObject returns an empty map for count members.
func (b *treeBuilder) newObject(count int) map[string]any {
	switch {
	case count <= smallObject:
		return b.small.get(count)
	case count <= largeObject:
		return b.large.get(count)
	}
	return make(map[string]any, count)
}

// A mapPool keeps up to maxPooledMaps maps.
type mapPool struct {
	maps []map[string]any
	used int // maps[:used] belong to the current tree, and the others are empty
}

const maxPooledMaps = 256

func (p *mapPool) get(count int) map[string]any {
	if p.used == maxPooledMaps {
		return make(map[string]any, count)
	}
	if p.used == len(p.maps) {
		p.maps = append(p.maps, make(map[string]any, count))
	}
	p.used++
	return p.maps[p.used-1]
}

func (p *mapPool) reset() {
	for _, m := range p.maps[:p.used] {
		clear(m)
	}
	p.used = 0
}
