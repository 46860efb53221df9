package debezium

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source/tenant"
)

// A capture determines which tables the connector captures, that is, reads from the log. It only reads options: unlike
// an optionReader, it does not record them as used, and it adds no notes.
type capture struct {
	*configuration
	postgres       bool
	filtered       []string                  // the captured tables whose records a Filter transformation drops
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
		pattern, _ = regexp.Compile(`(?i)^(?:` + strings.Join(entries, "|") + `)$`) // nil if it is invalid
	}
	c.schemaPatterns[option] = pattern
	return pattern
}

// schemaFilter returns the name of the option that includes or excludes schemas, which MySQL calls databases.
// kind is "include" or "exclude".
func (c *capture) schemaFilter(kind string) string {
	prefix := "database."
	if c.postgres {
		prefix = "schema."
	}
	oldName := "whitelist" // before Debezium 1.3
	if kind == "exclude" {
		oldName = "blacklist"
	}
	return c.first(prefix+kind+".list", prefix+oldName)
}

// excludedBy returns the schema filter that keeps the connector from capturing a table, or "".
func (c *capture) excludedBy(name string) string {
	schema, _, _ := strings.Cut(name, ".")

	include := c.schemaFilter("include")
	if pattern := c.schemaPattern(include); pattern != nil && !pattern.MatchString(schema) {
		return include
	}
	exclude := c.schemaFilter("exclude")
	if pattern := c.schemaPattern(exclude); pattern != nil && pattern.MatchString(schema) {
		return exclude
	}
	return ""
}

// plainTable matches a literal schema.table name, as opposed to a pattern.
var plainTable = regexp.MustCompile(`^[\pL\pN_$-]+\.[\pL\pN_$-]*[\pL\pN_-]$`)

// expandTablePattern returns the schema.table names that an entry of the table list matches, with * for any characters.
// It returns false if OUTBOXD_TABLES cannot select the same tables.
func (c *capture) expandTablePattern(pattern string) ([]string, bool) {
	if plainTable.MatchString(pattern) {
		return []string{pattern}, true
	}
	pattern = strings.TrimPrefix(strings.TrimPrefix(pattern, "(?i)"), "^") // Debezium ignores case anyway
	// "Any schema" means only those that the schema filter includes.
	if name, anySchema := strings.CutPrefix(pattern, `.*\.`); anySchema && c.has(c.schemaFilter("include")) {
		pattern = `(?:` + c.includedSchemas() + `)\.` + name
	}

	names := expand(pattern)
	if len(names) == 0 || slices.ContainsFunc(names, func(name string) bool { return !c.isTranslatable(name) }) {
		return nil, false
	}
	return names, true
}

// includedSchemas returns the list of included schemas as one regular expression, or "".
func (c *capture) includedSchemas() string {
	return strings.NewReplacer(",", "|", " ", "").Replace(c.peek(c.schemaFilter("include")))
}

// isTranslatable reports whether a glob, as an entry of OUTBOXD_TABLES, selects the tables that the connector captures.
func (c *capture) isTranslatable(name string) bool {
	schema, table, _ := strings.Cut(name, ".")
	if strings.Trim(table, "*") == "" {
		return false // all tables of a schema, which cannot all be outboxes
	}
	if !plainTable.MatchString(strings.ReplaceAll(name, "*", "x")) {
		return false // apart from its stars, it is not a plain schema.table name
	}

	hasCapitals := func(part string) bool { return strings.Contains(part, "*") && part != strings.ToLower(part) }
	// outboxd cannot quote a pattern, so on Postgres it would be folded to lower case.
	if c.postgres && (hasCapitals(schema) || hasCapitals(table)) {
		return false
	}

	if !strings.Contains(schema, "*") {
		return true
	}
	// outboxd has no schema filters, so they must not remove any schema that the glob matches.
	if c.has(c.schemaFilter("exclude")) {
		return false
	}
	included := c.includedSchemas()
	return included == "" || covers(included, schema)
}

// writtenTable finds the table that a statement writes to, as in INSERT INTO public.heartbeat or UPDATE "beat".
var writtenTable = regexp.MustCompile("(?i)\\b(?:into|update)\\s+([\\w$.\"`-]+)")

// auxiliaryUse explains why outboxd does not need a table that only serves Debezium, for signals or heartbeats.
// For any other table it returns "". The heartbeat query may also write to a real outbox, so its table counts as
// auxiliary only if no router handles it or it has "heartbeat" in its name.
func (c *capture) auxiliaryUse(name string, r route) string {
	_, short, _ := strings.Cut(name, ".")
	isTable := func(other string) bool {
		other = strings.NewReplacer(`"`, "", "`", "").Replace(strings.TrimSpace(other))
		return strings.EqualFold(other, name) || strings.EqualFold(other, short)
	}
	if slices.ContainsFunc(strings.Split(c.peek("signal.data.collection"), ","), isTable) {
		return "outboxd uses commands instead of signals"
	}

	writes := writtenTable.FindAllStringSubmatch(c.options["heartbeat.action.query"], -1)
	written := slices.ContainsFunc(writes, func(match []string) bool { return isTable(match[1]) })
	mayBeOutbox := r.isRouted() && !strings.Contains(strings.ToLower(short), "heartbeat")
	if written && !mayBeOutbox {
		return "outboxd advances its position without heartbeats"
	}
	return ""
}

// otherTables describes the tables of list whose changes the connector publishes and outboxd does not, or returns "".
func (c *capture) otherTables(list string, published []config.Table) string {
	if strings.TrimSpace(list) == "" { // without a list, Debezium captures every table
		return "any other table in the database"
	}
	var others []string
	for pattern := range strings.SplitSeq(list, ",") {
		pattern = strings.TrimSpace(pattern)
		names, expanded := c.expandTablePattern(pattern)
		if !expanded && pattern != "" {
			others = append(others, fmt.Sprintf("any other table that matches %q", pattern))
		}
		for _, name := range names {
			if !isPublished(name, published) && c.connectorPublishes(name) {
				others = append(others, name)
			}
		}
	}
	return strings.Join(others, ", ")
}

// isPublished reports whether name, a schema.table, is one of outboxd's tables.
func isPublished(name string, published []config.Table) bool {
	_, short, _ := strings.Cut(name, ".")
	return slices.ContainsFunc(published, func(t config.Table) bool {
		switch {
		case strings.EqualFold(t.String(), name):
			return true
		case t.IsPattern() && t.Matches(tenant.Split(name)):
			return true
		}
		return t.Schema == "" && strings.EqualFold(t.Name, short)
	})
}

// connectorPublishes reports whether the connector publishes the changes of a table in its table list. It does not
// if a filter drops them, or if the table only serves its signals or heartbeats.
func (c *capture) connectorPublishes(name string) bool {
	if slices.Contains(c.filtered, name) || c.excludedBy(name) != "" {
		return false
	}
	return c.auxiliaryUse(name, route{}) == "" // as for a table that no router handles
}
