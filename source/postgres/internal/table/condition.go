package table

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Remaining returns the condition for the rows that a snapshot has yet to read: those whose sort key is after t.After
// and at most t.Through. where is the snapshot's filter, or "".
func Remaining(t snapshot.Table, where string) string {
	by := clause.Parenthesize(t.Order)
	condition := compare(by, " <= ", t.Through)
	if t.After != nil {
		condition += " AND " + compare(by, " > ", t.After)
	}
	if where != "" {
		condition += " AND (" + where + "\n)" // where may end in a line comment
	}
	return condition
}

// AtEnd returns the condition for the rows that do not sort before t.Through.
func AtEnd(t snapshot.Table) string { return compare(clause.Parenthesize(t.Order), " >= ", t.Through) }

// After returns the condition for the rows that sort after values. by has the sort expressions, and values are not yet
// quoted. For a, b and 1, 2 it is:
//
//	a >= '1' AND (a, b) > ('1', '2')
//
// The first term is redundant. It lets the server use an index or a partition key that has only the first expression.
func After(by, values []string) string {
	return by[0] + " >= " + pgsql.Literal(values[0]) + " AND " + compare(by, " > ", values)
}

// compare compares expressions with values lexicographically. The literals take the types of the expressions.
func compare(by []string, operator string, values []string) string {
	return "(" + strings.Join(by, ", ") + ")" + operator + "(" + pgsql.Literals(values) + ")"
}

// ArrayLiteral returns an untyped array constant, which takes the type of what it is compared with.
func ArrayLiteral(elements []string) string {
	if len(elements) == 0 {
		return "'{}'"
	}
	needsEscape := func(e string) bool { return strings.IndexByte(e, '"') >= 0 || strings.IndexByte(e, '\\') >= 0 }
	if slices.ContainsFunc(elements, needsEscape) {
		elements = slices.Clone(elements)
		for i, e := range elements {
			elements[i] = elementEscaper.Replace(e)
		}
	}
	return pgsql.Literal(`{"` + strings.Join(elements, `","`) + `"}`)
}

var elementEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// TimeLiteral returns an untyped literal for a time, in UTC.
func TimeLiteral(t time.Time) string {
	return pgsql.Literal(t.UTC().Format("2006-01-02 15:04:05.999999Z07:00"))
}

// IDIn returns the condition for the rows with these ids. It omits those that the column cannot hold, because they may
// be another table's.
func IDIn(column source.Column, ids []string) string {
	var literals []string
	for _, id := range ids {
		if CanHold(column, id) {
			literals = append(literals, idLiteral(column, id))
		}
		if raw, ok := cmdline.UUIDBytes(id); ok && column.Kind == source.Bytes { // it may be stored as 16 bytes
			literals = append(literals, fmt.Sprintf(`'\x%x'`, raw))
		}
	}
	if len(literals) == 0 {
		return "false"
	}
	return pgsql.Quote(column.Name) + " IN (" + strings.Join(literals, ", ") + ")"
}

// IDBound returns the value for comparing the column with id. A bytea column may hold UUIDs as 16 bytes or as text.
func IDBound(column source.Column, id string) string {
	if raw, ok := cmdline.UUIDBytes(id); ok && column.Kind == source.Bytes {
		return fmt.Sprintf(`CASE WHEN length(%s) = 16 THEN bytea '\x%x' ELSE %s END`, pgsql.Quote(column.Name), raw, pgsql.Literal(id))
	}
	return idLiteral(column, id)
}

// idLiteral returns an untyped literal. A binary id may be written as 0x….
func idLiteral(column source.Column, id string) string {
	if digits, ok := strings.CutPrefix(id, "0x"); ok && column.Kind == source.Bytes {
		id = `\x` + digits
	}
	return pgsql.Literal(id)
}

var (
	integerBits = map[string]int{"smallint": 16, "integer": 32, "bigint": 64}
	uuidText    = regexp.MustCompile(`^\{?([0-9a-fA-F]{4}-?){8}\}?$`)
)

// CanHold reports whether id may be a value of the column. It knows the usual types and leaves others to the server.
func CanHold(column source.Column, id string) bool {
	if bits, ok := integerBits[column.Type]; ok {
		_, err := strconv.ParseInt(id, 10, bits)
		return err == nil
	}
	return column.Type != "uuid" || uuidText.MatchString(id)
}

// IDText returns the value of an id column as the server parses it.
func IDText(column source.Column, id []byte) string {
	if column.Kind == source.Bytes {
		return fmt.Sprintf(`\x%x`, id)
	}
	return string(id)
}
