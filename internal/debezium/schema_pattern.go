package debezium

import (
	"regexp"
	"strings"
	"unicode"
)

// A capture determines which tables a connector captures. It marks no option as used and adds no notes.
type capture struct {
	*configuration
	postgres       bool
	filtered       []string                  // the captured tables whose records the chain drops
	schemaPatterns map[string]*regexp.Regexp // by option
}

func newCapture(c *configuration, kind string) *capture {
	return &capture{configuration: c, postgres: kind == "postgres", schemaPatterns: map[string]*regexp.Regexp{}}
}

// schemaPattern returns the expression for a list of schemas, or nil if it is empty or invalid.
// It is compiled once, because the list can be as long as that of the tables.
func (c *capture) schemaPattern(option string) *regexp.Regexp {
	pattern, cached := c.schemaPatterns[option]
	if cached {
		return pattern
	}
	entries := strings.FieldsFunc(c.peek(option), func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	if len(entries) > 0 {
		pattern, _ = regexp.Compile(`(?i)^(?:` + strings.Join(entries, "|") + `)$`)
	}
	c.schemaPatterns[option] = pattern
	return pattern
}
