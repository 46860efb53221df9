package table

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Remaining returns the condition for the rows that a snapshot has yet to read: those whose sort key is greater than
// t.After and at most t.Through. where is the snapshot's own filter, or "".
func Remaining(t snapshot.Table, where string) string {
	by := clause.Parenthesize(t.Order)
	condition := keysetBound(by, t.Through, " < ", " <= ")
	if t.After != nil {
		condition += " AND " + After(by, t.After)
	}
	if where != "" {
		condition += " AND (" + where + "\n)" // it may end in a line comment
	}
	return condition
}

// AtEnd returns the condition for the rows that do not sort before t.Through.
func AtEnd(t snapshot.Table) string {
	return keysetBound(clause.Parenthesize(t.Order), t.Through, " > ", " >= ")
}

// After returns the condition for the rows that sort after values. by has the sort expressions, and values has a
// literal for each.
func After(by, values []string) string { return keysetBound(by, values, " > ", " > ") }

// keysetBound compares expressions with values lexicographically, using lastOp for the last pair and op for the others.
// For (a, b) > (1, 2) it returns
//
//	a >= 1 AND (a > 1 OR (a = 1 AND (b > 2)))
//
// The first term is redundant, but gives the server an index range. The short form (a, b) > (1, 2) is avoided, because
// the server uses no index for it.
func keysetBound(by, values []string, op, lastOp string) string {
	last := len(by) - 1
	text := by[last] + lastOp + values[last]
	if last == 0 {
		return text
	}
	for i := last - 1; i >= 0; i-- {
		text = by[i] + op + values[i] + " OR (" + by[i] + " = " + values[i] + " AND (" + text + "))"
	}
	opOrEqual := strings.TrimRight(op, " ") + "= " // " > " becomes " >= "
	return by[0] + opOrEqual + values[0] + " AND (" + text + ")"
}

// isNumberLiteral reports whether text has the form -123.45, in which the sign and the fraction are optional.
func isNumberLiteral(text []byte) bool {
	isDigits := func(b []byte) bool {
		return len(b) > 0 && !slices.ContainsFunc(b, func(c byte) bool { return c < '0' || c > '9' })
	}
	whole, fraction, hasFraction := bytes.Cut(bytes.TrimPrefix(text, []byte("-")), []byte("."))
	return isDigits(whole) && (!hasFraction || isDigits(fraction))
}

// Literal converts a column's value to a literal that compares exactly. Numbers stay unquoted, because the server
// compares a number with a string as doubles.
func Literal(c binlog.ColumnDefinition, value []byte) string {
	switch {
	case c.Kind() == source.Number && isNumberLiteral(value):
		return string(value)
	case c.Kind() == source.Bytes:
		return fmt.Sprintf("x'%x'", value)
	}
	return sqltext.QuoteString(value)
}

// TimestampLayout is the server's format of a DATETIME or TIMESTAMP.
const TimestampLayout = "2006-01-02 15:04:05.999999"

// TimeLiteral returns the literal for a time, without its zone.
func TimeLiteral(t time.Time) string { return sqltext.QuoteString([]byte(t.Format(TimestampLayout))) }

// QuoteNames quotes each column name.
func QuoteNames(names []string) []string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = sqltext.QuoteName(name)
	}
	return quoted
}

// NameList returns the quoted column names, separated by commas.
func NameList(names []string) string { return strings.Join(QuoteNames(names), ", ") }

// SelectList selects the columns with the same text as the binlog decoder produces. FLOAT and DOUBLE need a cast for
// that.
func SelectList(columns ...binlog.ColumnDefinition) string {
	list := make([]string, len(columns))
	for i, c := range columns {
		list[i] = sqltext.QuoteName(c.Name)
		if c.DataType == "float" || c.DataType == "double" {
			list[i] = "CAST(" + list[i] + " AS CHAR)"
		}
	}
	return strings.Join(list, ", ")
}

// Micros converts a time to microseconds since the Unix epoch.
func Micros(expression string) string {
	return "TIMESTAMPDIFF(MICROSECOND, " + epoch + ", " + expression + ")"
}
