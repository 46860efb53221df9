package compare

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"
)

// ID locates a value, usually the event ID, in a record's headers or JSON value.
type ID struct {
	header string
	path   []string // member names within the value
}

// Header returns the ID that reads the named header.
func Header(name string) ID { return ID{header: name} }

// ParseID parses header:NAME or json:$.path.
func ParseID(text string) (ID, error) {
	if name, ok := strings.CutPrefix(text, "header:"); ok && name != "" {
		return Header(name), nil
	}
	if path, ok := strings.CutPrefix(text, "json:$."); ok {
		parts := strings.Split(path, ".")
		for _, p := range parts {
			if p == "" || strings.ContainsAny(p, "[]*'\"") {
				return ID{}, errors.New("has an unsupported path: use only member names")
			}
		}
		return ID{path: parts}, nil
	}
	return ID{}, errors.New("is neither header:NAME nor json:$.path")
}

// Extract returns what i locates in a record, or nil if the record lacks it. header looks up the record's headers, and
// value is its value. Any encoding by Kafka Connect's JsonConverter is removed from the result.
func (i ID) Extract(header func(string) ([]byte, bool), value []byte) []byte {
	if i.header != "" {
		v, _ := header(i.header)
		return unwrap(v)
	}
	for _, p := range i.path {
		var members map[string]json.RawMessage
		if json.Unmarshal(value, &members) != nil {
			return nil
		}
		value = members[p]
	}
	return unwrap(value)
}

// unwrap undoes what Kafka Connect's JsonConverter does to a value: both "7" in quotes and
// {"schema":…,"payload":"7"} become 7. Any other value is returned unchanged.
func unwrap(v []byte) []byte {
	if len(v) < 2 {
		return v
	}
	switch v[0] {
	case '"':
		var s string
		if json.Unmarshal(v, &s) == nil {
			return []byte(s)
		}
	case '{':
		var wrapper struct{ Schema, Payload json.RawMessage }
		if err := json.Unmarshal(v, &wrapper); err != nil {
			return v
		}
		if wrapper.Schema != nil && wrapper.Payload != nil {
			return unwrap(wrapper.Payload)
		}
	}
	return v
}

// ClearMember returns a copy of a JSON value that outboxd wrote, in which a top-level string member is empty. If there
// is no such member, it returns value itself. It takes the first match, which must have no escaped quote.
func ClearMember(value []byte, member string) []byte {
	if member == "" {
		return value
	}
	_, rest, _ := bytes.Cut(value, []byte(`"`+member+`":"`))
	end := bytes.IndexByte(rest, '"')
	if end < 0 {
		return value
	}
	return slices.Concat(value[:len(value)-len(rest)], rest[end:])
}
