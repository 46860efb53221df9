package compare

import (
	"bytes"
	"encoding/json"
	"errors"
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

// Extract returns the value from a record with JsonConverter's encoding removed, or nil if there is none.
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

// unwrap strips JSON quotes and any Connect schema wrapper from v.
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
		var whole struct{ Schema, Payload json.RawMessage }
		if json.Unmarshal(v, &whole) == nil && whole.Schema != nil && whole.Payload != nil {
			return unwrap(whole.Payload)
		}
	}
	return v
}

// RemoveMember removes a top-level string member from a JSON value that outboxd wrote.
func RemoveMember(value []byte, member string) []byte {
	if member == "" || value == nil {
		return value
	}
	head := []byte(`"` + member + `":"`)
	i := bytes.Index(value, head)
	if i < 0 {
		return value
	}
	end := bytes.IndexByte(value[i+len(head):], '"')
	if end < 0 {
		return value
	}
	return append(append(make([]byte, 0, len(value)), value[:i]...), value[i+len(head)+end+1:]...)
}
