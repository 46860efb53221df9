package debezium

import (
	"regexp"
	"slices"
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

// schemaFilter returns the name of the option that includes or excludes schemas, which MySQL calls databases.
func (c *capture) schemaFilter(kind string) string {
	prefix := "database."
	if c.postgres {
		prefix = "schema."
	}
	return c.first(prefix+kind+".list", prefix+map[string]string{"include": "whitelist", "exclude": "blacklist"}[kind]) // the latter before Debezium 1.3
}

// excludedBy returns the schema filter that keeps the connector from capturing a table, or "".
func (c *capture) excludedBy(name string) string {
	schema, _, _ := strings.Cut(name, ".")
	for _, kind := range []string{"include", "exclude"} {
		option := c.schemaFilter(kind)
		if filter := c.schemaPattern(option); filter != nil && filter.MatchString(schema) == (kind == "exclude") {
			return option
		}
	}
	return ""
}

var writtenTable = regexp.MustCompile("(?i)\\b(?:into|update)\\s+([\\w$.\"`-]+)")

// auxiliaryUse describes the purpose of a table that only serves Debezium, or returns "". A table that
// the heartbeat query writes to may be a real outbox, so its name or its route must confirm that it is not.
func (c *capture) auxiliaryUse(name string, r route) string {
	_, short, _ := strings.Cut(name, ".")
	isTable := func(other string) bool {
		other = strings.NewReplacer(`"`, "", "`", "").Replace(strings.TrimSpace(other))
		return strings.EqualFold(other, name) || strings.EqualFold(other, short)
	}
	if slices.ContainsFunc(strings.Split(c.peek("signal.data.collection"), ","), isTable) {
		return "outboxd uses commands instead of signals"
	}
	written := slices.ContainsFunc(writtenTable.FindAllStringSubmatch(c.options["heartbeat.action.query"], -1), func(m []string) bool { return isTable(m[1]) })
	if written && (r.router == "" || strings.Contains(strings.ToLower(short), "heartbeat")) {
		return "outboxd advances its position without heartbeats"
	}
	return ""
}
