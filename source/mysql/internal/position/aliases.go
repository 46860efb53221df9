package position

import (
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Alias is another name under which the binlog has rows of a configured table. After RENAME TABLE outbox TO old, for
// example, old is an alias of outbox. Position.Renamed stores the aliases. Package txn defines when one starts and
// ends.
type Alias struct {
	Name, Configured sqltext.TableName
	Written          bool // the application has inserted rows under Name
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

// Aliases returns the well-formed aliases of the position, oldest first.
func (p Position) Aliases() []Alias {
	var aliases []Alias
	for entry := range strings.SplitSeq(p.Renamed, ",") {
		configured, name, _ := strings.Cut(entry, ":")
		name, written := strings.CutSuffix(name, ":w")
		alias := Alias{Name: decodeName(name), Configured: decodeName(configured), Written: written}
		if alias.Name.Name != "" && alias.Configured.Name != "" {
			aliases = append(aliases, alias)
		}
	}
	return aliases
}

// inheritAliases returns the aliases as they are once newName has replaced oldName in the configuration.
//
// Say that the table was renamed from a to b, c and then d, so that a has the aliases b, c and d. If the configuration
// changes from a to c:
//
//   - c is the configured name, and no longer an alias.
//   - d becomes an alias of c, because the table got that name later.
//   - b, an earlier name, becomes an alias of c only if the application has written to it, and so may still do.
func inheritAliases(aliases []Alias, oldName, newName sqltext.TableName) (kept []Alias) {
	newIndex := slices.IndexFunc(aliases, func(a Alias) bool { return a.Name == newName })
	if newIndex < 0 { // the position has not reached the rename to newName, so rows under the old name may follow
		kept = append(kept, Alias{Name: oldName, Configured: newName, Written: true})
	}
	for i, alias := range aliases {
		switch {
		case alias.Configured != oldName: // another table's
			kept = append(kept, alias)
		case i == newIndex: // no longer an alias
		case i > newIndex || alias.Written: // until the rename, every alias counts as a later name
			alias.Configured = newName
			kept = append(kept, alias)
		}
	}
	return kept
}
