package poller

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// parse decodes JSON, with each number in one spelling.
func parse(data []byte) (value any, isJSON bool) {
	if !json.Valid(data) {
		return nil, false
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if decoder.Decode(&value) != nil {
		return nil, false
	}
	return normalize(value), true
}

func normalize(value any) any {
	switch v := value.(type) {
	case map[string]any:
		for name, member := range v {
			v[name] = normalize(member)
		}
	case []any:
		for i := range v {
			v[i] = normalize(v[i])
		}
	case json.Number:
		if f, err := v.Float64(); err == nil && strings.ContainsAny(string(v), ".eE") { // an integer keeps all its digits
			return json.Number(strconv.FormatFloat(f, 'f', -1, 64))
		}
	}
	return value
}

// encode returns the canonical form of a result of parse.
func encode(value any) string {
	text, _ := json.Marshal(value) // it was JSON
	return string(text)
}

// canonical returns a text that is the same for values that are equal as data, whatever their spaces, escapes and the
// order of their members.
func canonical(data []byte) string {
	if value, isJSON := parse(data); isJSON {
		return encode(value)
	}
	return string(data)
}

// members returns the members of a JSON object, or nil for other data.
func members(data []byte) map[string]any {
	value, _ := parse(data)
	object, _ := value.(map[string]any)
	return object
}

// sameInstant reports whether two texts are times in the form of RFC 3339 that are equal, whatever their zones and
// trailing zeros.
func sameInstant(a, b string) bool {
	x, errA := time.Parse(time.RFC3339, a)
	y, errB := time.Parse(time.RFC3339, b)
	return errA == nil && errB == nil && x.Equal(y)
}

// sameMember reports whether two objects have equal data or equal instants under a name.
func sameMember(a, b map[string]any, name string) bool {
	x, inA := a[name]
	y, inB := b[name]
	return inA == inB && (encode(x) == encode(y) || sameInstant(scalar(x), scalar(y)))
}

// differingMembers returns the names under which two values differ. ok is false unless both are JSON objects.
func differingMembers(a, b []byte) (names []string, ok bool) {
	x, y := members(a), members(b)
	if x == nil || y == nil {
		return nil, false
	}
	all := maps.Clone(x)
	maps.Copy(all, y)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return sameMember(x, y, name) }), true
}

// maxShownNames limits a list of members or headers.
const maxShownNames = 12

// shape describes a record's value by its names and types, without any of its values. payload is in canonical form.
func shape(data []byte, payload string) string {
	value, isJSON := parse(data)
	object, isObject := value.(map[string]any)
	switch {
	case canonical(data) == payload:
		return "the payload"
	case !isJSON:
		return "not JSON"
	case !isObject:
		return kindOf(value, payload)
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(object)) {
		parts = append(parts, fmt.Sprintf("%q: %s", name, kindOf(object[name], payload)))
	}
	return "{" + abridged(parts) + "}"
}

func kindOf(value any, payload string) string {
	if encode(value) == payload {
		return "the payload"
	}
	switch v := value.(type) {
	case string:
		if canonical([]byte(v)) == payload {
			return "the payload as a string"
		}
		return "a string"
	case json.Number:
		return "a number"
	case bool:
		return "a boolean"
	case map[string]any:
		return "an object"
	case []any:
		return "an array"
	}
	return "null"
}

func abridged(parts []string) string {
	if len(parts) > maxShownNames {
		parts = append(parts[:maxShownNames:maxShownNames], "…")
	}
	return strings.Join(parts, ", ")
}
