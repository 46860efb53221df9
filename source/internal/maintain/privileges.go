package maintain

import (
	"slices"
	"strings"
)

// Hidden has the columns of a table that the user may not read, although it may read others. It is empty if the user
// may read the whole table, or none of it.
type Hidden []string

// Readable returns the columns that are not hidden.
func (h Hidden) Readable(columns []string) []string {
	return slices.DeleteFunc(slices.Clone(columns), func(name string) bool { return slices.Contains(h, name) })
}

// Select returns the SELECT privilege to suggest to a user who needs these quoted columns. It is for the whole table,
// unless that would reveal a hidden column.
func (h Hidden) Select(needed []string) string {
	if len(h) == 0 {
		return "SELECT"
	}
	return "SELECT (" + strings.Join(needed, ", ") + ")"
}
