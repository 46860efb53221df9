package position

import (
	"net/url"
	"strings"

	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// The binlog identifies a table only by its name, so the decoder tracks renames:
//
//   - A table with a configured name is always an outbox.
//   - If a statement renames an outbox and leaves the old name unused, the new name becomes an alias. Rows written to it
//     are published as rows of the configured table. An atomic swap (gh-ost, pt-osc) creates no alias.
//   - When a table takes the configured name again, the aliases end, except those that the application has written to.
//
// Aliases are part of the position, so they survive a restart.

// Alias is another name under which the binlog has rows of a configured table.
type Alias struct {
	Name, Configured sqltext.TableName
	Written          bool
}

// encodeAliases returns "configured:name[:w]" for each alias, separated by commas.
func EncodeAliases(aliases []Alias) string {
	entries := make([]string, len(aliases))
	for i, a := range aliases {
		entries[i] = encodeName(a.Configured) + ":" + encodeName(a.Name)
		if a.Written {
			entries[i] += ":w"
		}
	}
	return strings.Join(entries, ",")
}

func encodeName(t sqltext.TableName) string {
	return strings.ReplaceAll(url.QueryEscape(t.Schema), ".", "%2E") + "." + url.QueryEscape(t.Name)
}

// decodeName returns zero for malformed text.
func decodeName(text string) sqltext.TableName {
	schema, name, _ := strings.Cut(text, ".")
	schema, _ = url.QueryUnescape(schema)
	name, _ = url.QueryUnescape(name)
	if schema == "" || name == "" {
		return sqltext.TableName{}
	}
	return sqltext.TableName{Schema: schema, Name: name}
}

// aliases returns the well-formed aliases of the position, oldest first.
func (p Position) Aliases() []Alias {
	var aliases []Alias
	for entry := range strings.SplitSeq(p.Renamed, ",") {
		configured, name, _ := strings.Cut(entry, ":")
		name, written := strings.CutSuffix(name, ":w")
		if a := (Alias{decodeName(name), decodeName(configured), written}); a.Name.Name != "" && a.Configured.Name != "" {
			aliases = append(aliases, a)
		}
	}
	return aliases
}
