package check

import (
	"slices"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
)

// withoutAdded returns the configuration without the entries of OUTBOXD_TABLES that the next start adds, and those
// entries. No checkpoint accounts for their rows until that start has taken its snapshot or left them out.
func (s newStart) withoutAdded() (_ *config.Config, added []string) {
	if s.first {
		return s.config, nil
	}
	earlier := *s.config
	earlier.Tables = nil
	for _, entry := range s.config.Tables {
		matches := func(t *source.Table) bool { return entry.Matches(t.TableName) }
		hasStarted := func(t *source.Table) bool {
			return matches(t) && !slices.ContainsFunc(s.tables, func(other *source.Table) bool { return other.String() == t.String() })
		}
		if slices.ContainsFunc(s.tables, matches) && !slices.ContainsFunc(s.all, hasStarted) {
			added = append(added, entry.String())
		} else {
			earlier.Tables = append(earlier.Tables, entry)
		}
	}
	return &earlier, added
}
