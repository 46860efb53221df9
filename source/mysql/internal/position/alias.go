package position

import (
	"net/url"
	"strings"

	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Alias is another name under which the binlog has rows of a configured table. Package txn defines when one starts and
// ends.
type Alias struct {
	Name, Configured sqltext.TableName
	Written          bool
}

// EncodeAliases returns "configured:name[:w]" for each alias, separated by commas.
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

// Aliases returns the well-formed aliases of the position, oldest first.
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
