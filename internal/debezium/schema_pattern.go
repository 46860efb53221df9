package debezium

import (
	"regexp"
	"strings"
	"unicode"
)

// schemaPattern returns the expression for a list of schemas, or nil if it is empty or invalid.
// It is compiled once, because the list can be as long as that of the tables.
func (i *Import) schemaPattern(option string) *regexp.Regexp {
	pattern, cached := i.schemaPatterns[option]
	if cached {
		return pattern
	}
	entries := strings.FieldsFunc(i.peek(option), func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	if len(entries) > 0 {
		pattern, _ = regexp.Compile(`(?i)^(?:` + strings.Join(entries, "|") + `)$`)
	}
	i.schemaPatterns[option] = pattern
	return pattern
}
