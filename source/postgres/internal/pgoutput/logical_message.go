package pgoutput

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"encoding/json/jsontext"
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

	decoder jsontext.Decoder
	input   bytes.Buffer // the decoder reads a bytes.Buffer in place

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

var errNotJSON = errors.New("is not JSON")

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
	if err := p.splitObject(content); err != nil {
		if !json.Valid(content) { // splitObject may have stopped before the syntax error
			return nil, errNotJSON
		}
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

// splitObject sets p.members from content, without allocating for the usual message. It drops the decoder's errors,
// which quote the content.
func (p *messageParser) splitObject(content []byte) error {
	p.members = p.members[:0]
	p.input = *bytes.NewBuffer(content)
	// Postgres's json type allows lone surrogates, and duplicate names within the payload.
	p.decoder.Reset(&p.input, jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	if open, _ := p.decoder.ReadToken(); open.Kind() != '{' {
		return errors.New("is not a JSON object")
	}

	for p.decoder.PeekKind() != '}' {
		name := p.readValue(content)
		value := p.readValue(content)
		if name == nil || value == nil {
			return errNotJSON
		}
		m := member{name: unquoteJSON(name), value: source.Value{Data: value, State: source.Present}}
		switch value[0] {
		case '"':
			m.isString = true
			m.value.Data = unquoteJSON(value)
		case 'n': // null
			m.value = source.Value{State: source.Null}
		}

		if slices.ContainsFunc(p.members, func(other member) bool { return bytes.Equal(m.name, other.name) }) {
			return errors.New("has a duplicate member")
		}
		p.members = append(p.members, m)
	}
	if rest := bytes.Trim(p.decoder.UnreadBuffer(), " \t\r\n"); string(rest) != "}" {
		return errNotJSON
	}
	return nil
}

// readValue returns the next name or value as a part of content, or nil if it is invalid.
func (p *messageParser) readValue(content []byte) []byte {
	value, err := p.decoder.ReadValue()
	if err != nil {
		return nil
	}
	end := int(p.decoder.InputOffset()) // the decoder's own slice is valid only until its next call
	return content[end-len(value) : end : end]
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

// unquoteJSON returns the text of a valid JSON string. It copies only if the string has escapes.
func unquoteJSON(quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return quoted[1 : len(quoted)-1 : len(quoted)-1]
	}
	text, _ := jsontext.AppendUnquote(nil, quoted) // the error only reports that a lone surrogate became U+FFFD
	return text
}
