package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// memberPath matches a JSONPath into the payload. Package transform validates the
// contents of quoted names.
var memberPath = regexp.MustCompile(`^payload:\$(\.[^.\[\]'"\s]+|\['([^'\\]|\\.)*'\]|\["([^"\\]|\\.)*"\])+(\|.+)?$`)

// The built-in headers. Each of headerGroups expands to several headers.
var (
	headerNames  = []string{"id", "eventType", "aggregateType", "position", "source"}
	headerGroups = []string{"traceparent", "debezium-context"}
)

// keyword returns the one of words that s spells in any case, or else s.
func keyword(s string, words ...string) string {
	if i := slices.IndexFunc(words, func(word string) bool { return foldName(word) == foldName(s) }); i >= 0 {
		return words[i]
	}
	return s
}

// parseHeaders parses NAME[:ALIAS][,…] or "none".
func parseHeaders(s string) ([]Header, error) {
	if keyword(s, None) == None {
		return []Header{{Name: None}}, nil
	}
	var headers []Header
	seen := map[string]bool{}
	for p := range strings.SplitSeq(s, ",") {
		name, alias, renamed := strings.Cut(strings.TrimSpace(p), ":")
		name = keyword(name, slices.Concat(headerNames, headerGroups)...)
		if !renamed {
			alias = name
		}
		group := slices.Contains(headerGroups, name)
		switch {
		case group && renamed:
			return nil, fmt.Errorf("cannot rename %s, which expands to several headers", name)
		case !group && !slices.Contains(headerNames, name):
			return nil, fmt.Errorf("has the unknown header %q", name)
		case !validHeaderName(alias):
			return nil, fmt.Errorf("has an invalid alias for header %s", name)
		case seen[alias]:
			return nil, fmt.Errorf("has the header %q twice", alias)
		}
		seen[alias] = true
		headers = append(headers, Header{Name: name, Alias: alias})
	}
	return headers, nil
}

func validHeaderName(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r == 0x7f })
}

// parsePlacement parses COLUMN:PLACEMENT[:ALIAS][,…] or "none".
func parsePlacement(s string) ([]Placement, error) {
	if keyword(s, None) == None {
		return nil, nil
	}
	var list []Placement
	for p := range strings.SplitSeq(s, ",") {
		parts := strings.Split(p, ":")
		for i := range parts {
			parts[i] = strings.TrimSpace(parts[i])
		}
		if len(parts) > 2 && strings.HasPrefix(parts[1], "$") { // the field's path
			parts = slices.Replace(parts, 0, 2, parts[0]+":"+parts[1])
		}
		if len(parts) > 1 {
			parts[1] = keyword(parts[1], "header", "envelope", "partition")
		}
		switch {
		case len(parts) < 2 || len(parts) > 3 || parts[0] == "":
			return nil, fmt.Errorf("has %q, which is not column:placement[:alias]", strings.TrimSpace(p))
		case parts[1] != "header" && parts[1] != "envelope" && parts[1] != "partition":
			return nil, fmt.Errorf("has the unknown placement %q for column %s", parts[1], parts[0])
		case len(parts) == 3 && (!validHeaderName(parts[2]) || parts[1] == "partition"):
			return nil, fmt.Errorf("has an invalid alias for column %s", parts[0])
		}
		at := Placement{Column: parts[0], Place: parts[1]}
		if len(parts) == 3 {
			at.Alias = parts[2]
		}
		list = append(list, at)
	}
	return list, nil
}

var placeholders = []string{"aggregate_type", "event_type", "schema", "table"}

// parseTopic validates the syntax of a topic template, and returns it with its placeholders in lower case.
// Expanded names are validated per event.
func parseTopic(s string) (string, error) {
	var b strings.Builder
	for {
		open := strings.IndexAny(s, "{}")
		if open < 0 {
			return b.String() + s, nil
		}
		name, rest, closed := strings.Cut(s[open+1:], "}")
		if s[open] == '}' || !closed {
			return "", errors.New("has an unmatched brace")
		}
		if word, field, _ := strings.Cut(name, ":"); strings.EqualFold(word, "column") && field != "" {
			name = "column:" + field
		} else {
			name = keyword(name, placeholders...)
			if !slices.Contains(placeholders, name) {
				return "", fmt.Errorf("has the unknown placeholder {%s}", name)
			}
		}
		b.WriteString(s[:open] + "{" + name + "}")
		s = rest
	}
}
