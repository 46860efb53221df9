package tenant

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// Wildcard stands for an unquoted * in a configured name. No database allows it in a name, unlike * itself.
const Wildcard = "\x00"

// IsPattern reports whether a configured name has a wildcard.
func IsPattern(n source.TableName) bool {
	return strings.Contains(n.Schema, Wildcard) || strings.Contains(n.Name, Wildcard)
}

// Format returns a table's name as source.Table.String does, or a pattern as it is written.
func Format(n source.TableName) string {
	text := n.Name
	if n.Schema != "" {
		text = n.Schema + "." + text
	}
	return strings.ReplaceAll(text, Wildcard, "*")
}

// Split reverses Format for a table. It assumes that any further dot belongs to the schema, as in a domain name.
func Split(text string) source.TableName {
	i := strings.LastIndexByte(text, '.')
	return source.TableName{Schema: text[:max(i, 0)], Name: text[i+1:]}
}

// Some lists the first few names, and counts the others.
func Some(names []string) string {
	const shown = 3
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}

// shadowName matches the working tables of gh-ost, pt-online-schema-change and ALTER TABLE.
var shadowName = regexp.MustCompile(`^(_.+_(gho|ghc|ghk|del|new|old)|#sql.*)$`)

// IsShadow reports whether a table is named like the copy that a schema change makes.
func IsShadow(table source.TableName) bool { return shadowName.MatchString(table.Name) }

// Matches reports whether a configured name or pattern applies to a table.
func Matches(configured, table source.TableName) bool {
	if !glob(configured.Name, table.Name) {
		return false
	}
	if configured.Schema != "" && !glob(configured.Schema, table.Schema) {
		return false
	}
	// A wildcard in the table's name never selects the working copy of a schema change.
	return configured.Name == table.Name || !IsShadow(table)
}

// Includes is like Matches, but takes both names as text, in the form that Format returns.
func Includes(configured, table string) bool {
	return Matches(Split(strings.ReplaceAll(configured, "*", Wildcard)), Split(table))
}

// glob reports whether text matches a pattern in which each Wildcard stands for any text. The part before the first
// wildcard must begin the text, the part after the last must end it, and the others must occur in between, in order.
func glob(pattern, text string) bool {
	part, pattern, more := strings.Cut(pattern, Wildcard)
	if !more {
		return part == text
	}
	text, ok := strings.CutPrefix(text, part)
	for ok {
		part, pattern, more = strings.Cut(pattern, Wildcard)
		if !more {
			return strings.HasSuffix(text, part)
		}
		_, text, ok = strings.Cut(text, part)
	}
	return false
}
