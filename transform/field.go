package transform

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// payloadAlias is a name for the payload's column, whatever that is really called. It applies only in a field that
// selects a JSON member, such as payload:$.id.
const payloadAlias = "payload"

// A field is a column followed by steps that select from its value or decode it, such as body:$.data|base64.
type field struct {
	column string // "": the decoded payload, that is, the result of the payload's own field
	steps  []step
}

// A step selects a JSON member or applies a decoder.
type step struct {
	path    *jsonPath // nil for a decoder
	decoder string    // "" for a path
}

func (s step) needsJSON() bool { return s.path != nil || s.decoder == decodeJSON }

// needsBinary reports whether the step applies only to a binary value.
func (s step) needsBinary() bool { return s.decoder == decodeUUID || s.decoder == encodeBase64 }

// resultType returns column with the type that its values have after the step.
func (s step) resultType(column source.Column) source.Column {
	switch s.decoder {
	case decodeBase64:
		column.Kind = source.Bytes
		column.Type = "bytea"
	case decodeJSON, decodeVerbatim:
		column.Kind = source.JSON
		column.Type = "json"
	case decodeNonEmpty:
		column.NotNull = false
	default:
		column.Kind = source.Text
		column.Type = "text"
	}
	return column
}

const fieldSyntax = "a column, optionally followed by a JSON member (:$.name, :$.outer.inner, :$['a name']) and by |uuid, |base64, |tobase64, |json, |classname, |urn, |nonempty, |unquote or |verbatim"

// parseField parses COLUMN[:$.path][|STEP]… or $.path[|STEP]…, where a STEP is a decoder or another path.
//
//	id|uuid                   column id, steps uuid
//	body:$.data|base64|$.id   column body, steps $.data, base64 and $.id
//	$.order_id                no column, steps $.order_id
//
// With an error it returns the part that it has parsed.
func parseField(text string) (field, error) {
	f := field{column: text}
	rest := "" // the steps, each preceded by : or |
	end := strings.IndexAny(text, ":|")
	switch {
	case strings.HasPrefix(text, "$."), strings.HasPrefix(text, "$["):
		f.column = ""
		rest = "|" + text
	case end == 0:
		return f, errors.New("does not begin with a column")
	case end > 0:
		f.column = text[:end]
		rest = text[end:]
	}

	for rest != "" {
		separator := rest[0]
		rest = rest[1:]
		if separator == ':' || strings.HasPrefix(rest, "$") {
			path, after, err := cutPath(rest)
			if err != nil {
				return f, fmt.Errorf("the path %w", err)
			}
			f.steps = append(f.steps, step{path: path})
			rest = after
			continue
		}

		decoder, _, _ := strings.Cut(rest, "|")
		if err := f.addDecoder(decoder); err != nil {
			return f, err
		}
		rest = rest[len(decoder):]
	}
	return f, nil
}

func (f *field) addDecoder(decoder string) error {
	switch decoder {
	case decodeUUID, decodeBase64, encodeBase64, decodeJSON, decodeClassName, decodeUnquote, decodeNonEmpty, decodeURN:
	case decodeVerbatim: // changes how the preceding path reads its member
		last := len(f.steps) - 1
		if last < 0 || f.steps[last].path == nil {
			return errors.New("verbatim must follow a JSON member")
		}
		f.steps[last].path.verbatim = true
	default:
		return fmt.Errorf("unknown decoder %q", decoder)
	}
	f.steps = append(f.steps, step{decoder: decoder})
	return nil
}

// memberName returns the name of the last member that f selects, or "" if it selects none.
func (f field) memberName() (name string) {
	for _, s := range f.steps {
		if s.path != nil {
			name = s.path.names[len(s.path.names)-1]
		}
	}
	return name
}

func (f field) selectsMember() bool {
	return slices.ContainsFunc(f.steps, func(s step) bool { return s.path != nil })
}

// yieldsValue reports whether the result of step i is the field's value. That is so if no step follows it, or only the
// decoder nonempty, which converts nothing.
func (f field) yieldsValue(i int) bool {
	return !slices.ContainsFunc(f.steps[i+1:], func(s step) bool { return s.decoder != decodeNonEmpty })
}
