package tenant

import (
	"regexp"
	"strings"

	"github.com/outboxd/outboxd/source"
)

var plainName = regexp.MustCompile(`^[a-z0-9_]+$`)

// Quote returns a table's name or a pattern as it is written in OUTBOXD_TABLES, on every database.
func Quote(n source.TableName) string {
	if n.Schema == "" {
		return quotePart(n.Name)
	}
	return quotePart(n.Schema) + "." + quotePart(n.Name)
}

// KeepQuotes returns the end of a sentence that advises adding names to OUTBOXD_TABLES. It is "" unless they have
// double quotes, which a shell or an env file would otherwise remove.
func KeepQuotes(names ...string) string {
	if !strings.Contains(strings.Join(names, ""), `"`) {
		return ""
	}
	return ", with single quotes around the whole value"
}

func quotePart(part string) string {
	switch {
	case strings.Contains(part, Wildcard): // in quotes, * would stand for itself
		return strings.ReplaceAll(part, Wildcard, "*")
	case plainName.MatchString(part) && part != "none": // OUTBOXD_TABLES=none means no table
		return part
	}
	return `"` + strings.ReplaceAll(part, `"`, `""`) + `"`
}
