package mysql

import (
	"strings"

	"github.com/outboxd/outboxd/internal/snapshot"
)

// remainingRows is a condition on the table's rows: those that are left. The cursor's
// values are literals. Rows of expressions would say it shorter, but for them the server
// does not use an index.
func remainingRows(c snapshot.Table, where string) string {
	by := snapshot.Parenthesized(c.Order)
	condition := keysetBound(by, c.Through, " < ", " <= ")
	if c.After != nil {
		condition += " AND " + keysetBound(by, c.After, " > ", " > ")
	}
	if where != "" {
		condition += " AND (" + where + "\n)" // it may end in a comment
	}
	return condition
}

// keysetBound compares expressions with values, the first ones first. The last ones are compared by last.
func keysetBound(by, values []string, before, last string) string {
	n := len(by) - 1
	text := by[n] + last + values[n]
	for i := n - 1; i >= 0; i-- {
		text = by[i] + before + values[i] + " OR (" + by[i] + " = " + values[i] + " AND (" + text + "))"
	}
	if n == 0 {
		return text
	}
	return by[0] + strings.TrimRight(before, " ") + "= " + values[0] + " AND (" + text + ")" // for the index
}
