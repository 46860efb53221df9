package pgoutput

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
)

// messageParser turns events written with pg_logical_emit_message(true, prefix, content) into rows.
//
// The content is a JSON object. It becomes a row of a table named after the prefix, with a column for each member: a
// string becomes text, null becomes NULL, and any other value stays JSON.
type messageParser struct {
	prefix string
	log    *zap.Logger
	tables map[string]*source.Table // keyed by the names and kinds of the members

	members []member // of the last message parsed
	key     []byte   // scratch space for a key of tables

	skipped  uint64 // non-transactional messages since warnedAt
	warnedAt time.Time
}

// standardMembers lists the members that routing needs, each with its alternative name. A missing one is added as NULL,
// so that an incomplete message is rejected the same way as an incomplete row.
var standardMembers = [...]struct{ name, alternative string }{
	{"id", "event_id"},
	{"aggregate_id", "aggregateid"},
	{"aggregate_type", "aggregatetype"},
	{"event_type", "type"},
	{"payload", ""},
}

const (
	maxMessageTables    = 64 // bounds memory when every message has different members
	skipWarningInterval = 10 * time.Second
)

// member is one name and value of a message's JSON object.
type member struct {
	name     []byte
	value    source.Value
	isString bool
}

// parse fills p.members, whose values refer to content, and returns the matching table.
// Its errors are phrased to follow "the message".
func (p *messageParser) parse(content []byte) (*source.Table, error) {
	if !utf8.Valid(content) {
		return nil, errors.New("is not UTF-8")
	}
	if !json.Valid(content) {
		return nil, errors.New("is not JSON")
	}
	if err := p.splitObject(content); err != nil {
		return nil, err
	}

	for _, standard := range standardMembers {
		if p.has(standard.name) || (standard.alternative != "" && p.has(standard.alternative)) {
			continue
		}
		p.members = append(p.members, member{
			name:     []byte(standard.name),
			value:    source.Value{State: source.Null},
			isString: standard.name != "payload",
		})
	}
	return p.table(), nil
}

func (p *messageParser) has(name string) bool {
	return slices.ContainsFunc(p.members, func(m member) bool { return bytes.EqualFold(m.name, []byte(name)) })
}

// table returns the table whose columns are p.members. Messages with the same members share it.
func (p *messageParser) table() *source.Table {
	// The key has, for each member, the length of its name, the name, and whether it is a string.
	p.key = p.key[:0]
	for i := range p.members {
		m := &p.members[i]
		p.key = binary.AppendUvarint(p.key, uint64(len(m.name)))
		p.key = append(p.key, m.name...)
		if m.isString {
			p.key = append(p.key, 1)
		} else {
			p.key = append(p.key, 0)
		}
	}
	if t := p.tables[string(p.key)]; t != nil { // this conversion does not allocate
		return t
	}

	if len(p.tables) >= maxMessageTables {
		clear(p.tables)
	}
	t := &source.Table{Name: p.prefix}
	for _, m := range p.members {
		c := source.Column{Name: string(m.name), Type: "json", Kind: source.JSON}
		if m.isString {
			c.Type, c.Kind = "text", source.Text
		}
		t.Columns = append(t.Columns, c)
	}
	p.tables[string(p.key)] = t
	return t
}

// splitObject sets p.members from b, without allocating for the usual message. b must have passed json.Valid, so
// neither this nor the functions that it calls check the syntax, or that a string ends.
func (p *messageParser) splitObject(b []byte) error {
	p.members = p.members[:0]
	i := skipSpace(b, 0)
	if b[i] != '{' {
		return errors.New("is not a JSON object")
	}

	i = skipSpace(b, i+1)
	for b[i] != '}' {
		if b[i] == ',' {
			i = skipSpace(b, i+1)
		}
		end := skipValue(b, i)
		name, err := unquoteJSON(b[i:end])
		if err != nil {
			return err
		}

		colon := skipSpace(b, end)
		i = skipSpace(b, colon+1)
		end = skipValue(b, i)
		m := member{name: name, value: source.Value{Data: b[i:end:end], State: source.Present}}
		switch b[i] {
		case '"':
			m.isString = true
			m.value.Data, err = unquoteJSON(b[i:end])
			if err != nil {
				return err
			}
		case 'n': // null
			m.value = source.Value{State: source.Null}
		}

		if slices.ContainsFunc(p.members, func(other member) bool { return bytes.Equal(m.name, other.name) }) {
			return errors.New("has a duplicate member")
		}
		p.members = append(p.members, m)
		i = skipSpace(b, end)
	}
	return nil
}

// warnNonTransactional reports a skipped message. It is in the WAL whether or not its transaction
// commits, so it cannot be an event.
func (p *messageParser) warnNonTransactional(lsn pglogrepl.LSN) {
	p.skipped++
	if time.Since(p.warnedAt) < skipWarningInterval {
		return
	}
	p.log.Warn("skipping a logical message that is not transactional: it would be in the WAL even if its transaction rolled back",
		zap.String("prefix", p.prefix), zap.Stringer("lsn", lsn), zap.Uint64("passed_over", p.skipped),
		zap.String("fix", "Call pg_logical_emit_message with true as its first argument."))
	p.warnedAt = time.Now()
	p.skipped = 0
}

// skipSpace returns the index of the first byte at or after i that is not white space.
func skipSpace(b []byte, i int) int {
	for i < len(b) && isSpace(b[i]) {
		i++
	}
	return i
}

func isSpace(c byte) bool { return c == ' ' || c == '\t' || c == '\n' || c == '\r' }

// skipValue returns the index after the value that starts at i.
func skipValue(b []byte, i int) int {
	depth := 0 // of the objects and arrays that are open within the value
	for ; i < len(b); i++ {
		switch b[i] {
		case '"':
			i = closingQuote(b, i)
			if depth == 0 {
				return i + 1
			}
		case '{', '[':
			depth++
		case '}', ']':
			if depth == 0 { // the value is a number or literal, and this closes its container
				return i
			}
			depth--
			if depth == 0 {
				return i + 1
			}
		case ',', ' ', '\t', '\n', '\r', ':':
			if depth == 0 { // the end of a number or literal
				return i
			}
		}
	}
	return i
}

// closingQuote returns the index of the quote that ends the string which starts at start.
func closingQuote(b []byte, start int) int {
	i := start + 1
	for b[i] != '"' {
		if b[i] == '\\' {
			i++ // the escaped byte may be a quote
		}
		i++
	}
	return i
}

// unquoteJSON returns the text of a JSON string. It copies only if the string has escapes.
func unquoteJSON(quoted []byte) ([]byte, error) {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return quoted[1 : len(quoted)-1 : len(quoted)-1], nil
	}
	var s string
	if err := json.Unmarshal(quoted, &s); err != nil {
		return nil, errors.New("has an invalid string")
	}
	return []byte(s), nil
}
