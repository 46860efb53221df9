package snapshot

import (
	"net/url"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// Pair is the position of a connector that is adding tables. Known is the position of the tables it
// already had. New is that of the added tables, and includes a cursor until their snapshot is done.
// Each of the two lists its own tables.
type Pair struct{ Known, New source.Position }

// pairVersion follows the kind of source in an encoded pair, as in pg3?known=…&new=….
const pairVersion = "3?"

// Position encodes the pair.
func (p Pair) Position() source.Position {
	query := "known=" + url.QueryEscape(string(p.Known)) + "&new=" + url.QueryEscape(string(p.New))
	return source.Position(p.Known.Kind() + pairVersion + query)
}

// ParsePair decodes a pair. It returns false if pos is an ordinary position or is malformed.
func ParsePair(pos source.Position) (Pair, bool) {
	kind := pos.Kind()
	rest, ok := strings.CutPrefix(string(pos), kind+pairVersion)
	if !ok || kind == "" {
		return Pair{}, false
	}
	q, err := url.ParseQuery(rest)
	p := Pair{Known: source.Position(q.Get("known")), New: source.Position(q.Get("new"))}
	return p, err == nil && p.Known.Kind() == kind && p.New.Kind() == kind
}

// KnownPosition returns Pair.Known if pos is a pair, and otherwise pos.
func KnownPosition(pos source.Position) source.Position {
	if pair, ok := ParsePair(pos); ok {
		return pair.Known
	}
	return pos
}

// earlier returns the position from which the log is still needed.
func (p Pair) earlier(atOrAfter AtOrAfter) source.Position {
	if atOrAfter(p.Known, p.New) {
		return p.New
	}
	return p.Known
}

// AtOrAfter reports whether log position a is at or after b.
type AtOrAfter func(a, b source.Position) bool

// whileAdding prepares a batch for a stream that is still adding tables. It applies f to every position in b. It also
// clears CaughtUp, which would claim that nothing is left to read, while rows of the added tables still wait in the
// log.
func whileAdding(b source.Batch, f func(source.Position) source.Position) source.Batch {
	b.CaughtUp = false
	return b.MapPositions(f)
}
