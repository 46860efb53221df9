package maintain

import "slices"

// Among returns the columns that are hidden.
func (h Hidden) Among(columns []string) []string {
	return slices.DeleteFunc(slices.Clone(columns), func(name string) bool { return !slices.Contains(h, name) })
}
