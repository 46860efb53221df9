// Package clause builds the pieces of SQL that are the same for every database.
package clause

import (
	"fmt"
	"strings"
)

// Parenthesize wraps each expression in parentheses, so that it can be embedded in a larger one.
func Parenthesize(expressions []string) []string {
	out := make([]string, len(expressions))
	for i, e := range expressions {
		out[i] = "(" + e + ")"
	}
	return out
}

// Enclose puts parentheses around a condition from the configuration. The closing parenthesis is on a new line, because
// the condition may end in a line comment.
func Enclose(condition string) string { return "(" + condition + "\n)" }

// AnyIsNull returns a condition that is true if one of the expressions is NULL.
func AnyIsNull(expressions []string) string {
	return "((" + strings.Join(expressions, ") IS NULL OR (") + ") IS NULL)"
}

// Where returns a WHERE clause with a leading space, or "" if condition is empty.
func Where(condition string) string {
	if condition == "" {
		return ""
	}
	return " WHERE " + Enclose(condition)
}

// Limit returns a LIMIT clause with a leading space, or "" if rows is nil.
func Limit(rows *int) string {
	if rows == nil {
		return ""
	}
	return fmt.Sprint(" LIMIT ", *rows)
}

// LastKeyQuery returns a query for the greatest sort key in a table, at which its snapshot ends (snapshot.Table.Through).
func LastKeyQuery(from, where string, orderBy []string) string {
	by := Parenthesize(orderBy)
	return fmt.Sprintf("SELECT %s FROM %s%s ORDER BY %s DESC LIMIT 1",
		strings.Join(by, ", "), from, Where(where), strings.Join(by, " DESC, "))
}

// Ties returns the clause that selects groups of rows that are equal in all the expressions.
func Ties(expressions []string) string {
	return " GROUP BY " + strings.Join(expressions, ", ") + " HAVING count(*) > 1"
}

// UnixMicros returns SQL that converts a Unix time to microseconds, which may have a fraction. As for a record's
// timestamp, the magnitude determines the unit. A value that is not positive, or is out of range, yields NULL.
func UnixMicros(column string) string {
	return fmt.Sprintf("CASE WHEN %[1]s <= 0 THEN NULL WHEN %[1]s < 1e11 THEN %[1]s * 1000000.0"+ // seconds
		" WHEN %[1]s < 1e14 THEN %[1]s * 1000.0"+ // milliseconds
		" WHEN %[1]s < 1e17 THEN %[1]s"+ // microseconds
		" WHEN %[1]s < 1e19 THEN %[1]s / 1000.0 END", // nanoseconds
		column)
}
