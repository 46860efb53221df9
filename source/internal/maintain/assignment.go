package maintain

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
)

// Column is what an assignment needs to know about a column of the table.
type Column struct {
	Name, Quoted string
	// StartsNull is set if the column is nullable and has no default.
	StartsNull bool
	NotNull    bool
	// Sorted is set if an index begins with the column.
	Sorted bool
	// Protected says why the column must not be assigned, such as "part of the table's key", or is "".
	Protected string
}

// Reasons for Column.Protected that apply to every database.
const (
	ProtectedMapped    = "used in the event's record"
	ProtectedKey       = "part of the table's key"
	ProtectedCreation  = "the row's creation time"
	ProtectedPartition = "a partition column"
)

// Assignment is a validated OUTBOXD_MARK_DELIVERED: the SET list of the UPDATE that marks a row as delivered.
type Assignment struct {
	Set      string   // the list after SET
	Unmarked string   // the condition for a row that Set has not been applied to; never NULL
	Columns  []string // the assigned columns, quoted
	// Search is Unmarked in a form that indexes can serve, except that it may be NULL instead of false.
	Search string
	Tested []string // the names of the columns in these conditions
}

// item is one "column = value".
type item struct {
	column string
	value  []token
}

const assignmentSyntax = "Set OUTBOXD_MARK_DELIVERED to a list of column = value, such as published_at = now() or status = 'processed', processed_at = now()."

// AssignmentError reports that the server rejects an assignment.
func AssignmentError(table string, cause error) error {
	return fault.Config(fault.CodeConfig, assignmentSyntax, cause,
		"OUTBOXD_MARK_DELIVERED cannot be applied to table %s", table)
}

// ParseAssignment validates an assignment against the columns of a table.
//
// It also derives the condition for a row that is not marked yet, so that each row is updated only once. The condition
// joins these with OR:
//
//   - for a constant, as in status = 'done': the column differs from the constant
//   - for another value, as in published_at = now(): the column is NULL, provided that it starts as NULL
func (d Dialect) ParseAssignment(sql, table string, columns []Column) (Assignment, error) {
	items, err := d.splitAssignment(sql)
	if err != nil {
		return Assignment{}, fault.Config(fault.CodeConfig, assignmentSyntax, nil, "OUTBOXD_MARK_DELIVERED %v", err)
	}

	var a Assignment
	var set, unmarked, search []string
	for _, it := range items {
		c, err := d.assignable(it.column, table, columns)
		if err != nil {
			return Assignment{}, err
		}
		if slices.Contains(a.Columns, c.Quoted) {
			return Assignment{}, fault.Config(fault.CodeConfig, assignmentSyntax, nil,
				"OUTBOXD_MARK_DELIVERED assigns column %q twice", c.Name)
		}
		a.Columns = append(a.Columns, c.Quoted)

		value := it.valueSQL(sql)
		set = append(set, c.Quoted+" = "+value)
		if condition := d.unmarkedCondition(c, it, value, columns); condition != "" {
			unmarked = append(unmarked, condition)
			if isConstant(it.value) {
				condition = d.differsByIndex(c, value)
			}
			search = append(search, condition)
			a.Tested = append(a.Tested, c.Name)
		}
	}

	if len(unmarked) == 0 {
		return Assignment{}, fault.Config(fault.CodeConfig,
			"In OUTBOXD_MARK_DELIVERED, assign a constant, such as status = 'processed', or assign now() to a nullable column without a default.", nil,
			"OUTBOXD_MARK_DELIVERED does not distinguish the marked rows of table %s from the others", table)
	}
	a.Set = strings.Join(set, ", ")
	a.Unmarked = "(" + strings.Join(unmarked, " OR ") + ")"
	a.Search = "(" + strings.Join(search, " OR ") + ")"
	return a, nil
}

// AssignedColumns returns the unquoted columns of a SET clause, for a table whose definition cannot be read. It returns
// none if the clause is empty or malformed.
func (d Dialect) AssignedColumns(sql string) (columns []string) {
	items, err := d.splitAssignment(sql)
	if err != nil {
		return nil
	}
	for _, it := range items {
		columns = append(columns, it.column)
	}
	return columns
}

// assigns reports whether the item's whole value is the keyword.
func (it item) assigns(keyword string) bool { return len(it.value) == 1 && it.value[0].isWord(keyword) }

// valueSQL returns the item's value as it is written in sql. It adds parentheses, except around DEFAULT, where SQL does
// not allow them.
func (it item) valueSQL(sql string) string {
	if it.assigns("DEFAULT") {
		return "DEFAULT"
	}
	return "(" + sql[it.value[0].start:it.value[len(it.value)-1].end] + ")"
}

// unmarkedCondition returns SQL that is true until the item has been applied to column c, or "" if there is none. value
// is the item's valueSQL.
func (d Dialect) unmarkedCondition(c Column, it item, value string, columns []Column) string {
	switch {
	case it.assigns("DEFAULT"), it.assigns("NULL"): // new rows usually have that value already
		return ""
	case isConstant(it.value):
		return d.differs(c.Quoted, value)
	case !c.StartsNull: // a marked row cannot be told from a new one
		return ""
	}
	// A value that uses a column may be NULL, unless COALESCE or IFNULL guards it. The row would then still count as
	// unmarked, and be updated forever.
	if !it.value[0].isWord("COALESCE", "IFNULL") && d.mentionsAny(value, columns) {
		return ""
	}
	return c.Quoted + " IS NULL"
}

// assignable returns the named column, or a fault if it does not exist or is protected.
func (d Dialect) assignable(name, table string, columns []Column) (Column, error) {
	var names []string
	for _, c := range columns {
		switch {
		case !d.SameName(c.Name, name):
			names = append(names, c.Name)
		case c.Protected != "":
			return c, fault.Config(fault.CodeConfig,
				"Assign a column that only tracks delivery in OUTBOXD_MARK_DELIVERED, such as published_at.", nil,
				"OUTBOXD_MARK_DELIVERED must not assign column %q of table %s: it is %s", c.Name, table, c.Protected)
		default:
			return c, nil
		}
	}
	return Column{}, fault.New(fault.CodeConfig, fault.ExitConfig, nil,
		fmt.Sprintf("OUTBOXD_MARK_DELIVERED assigns column %q, which table %s does not have", name, table),
		fault.Detail("Its columns are %s.", strings.Join(names, ", ")),
		fault.Do("Correct OUTBOXD_MARK_DELIVERED, or add the column."))
}

func (d Dialect) mentionsAny(expression string, columns []Column) bool {
	return slices.ContainsFunc(columns, func(c Column) bool { return d.Mentions(expression, c.Name) })
}

// differs returns SQL that is true if a column does not have the value, also if the column is NULL.
func (d Dialect) differs(column, value string) string {
	if d == MySQL {
		return "NOT (" + column + " <=> " + value + ")"
	}
	return column + " IS DISTINCT FROM " + value
}

// differsByIndex is differs with the operators that an index supports. On Postgres, <> matches the predicate of a
// partial index, but only < and > search a B-tree.
func (d Dialect) differsByIndex(c Column, value string) string {
	condition := c.Quoted + " <> " + value
	if d == Postgres && c.Sorted {
		condition += fmt.Sprintf(" AND (%[1]s < %[2]s OR %[1]s > %[2]s)", c.Quoted, value)
	}
	if !c.NotNull {
		condition += " OR " + c.Quoted + " IS NULL"
	}
	return condition
}

// isConstant recognizes a number, boolean or string, with an optional prefix (b'1', DATE '…') or Postgres cast.
func isConstant(value []token) bool {
	if cast := slices.IndexFunc(value, func(t token) bool { return t.isSymbol(":") }); cast > 0 {
		if !every(value[cast:], token.isPartOfCast) {
			return false
		}
		value = value[:cast]
	}

	last := value[len(value)-1]
	switch {
	case last.kind == text:
		isLiteral := len(value) == 1 || len(value) == 2 && value[0].kind == word
		return isLiteral && !strings.EqualFold(last.value, "now") // Postgres reads 'now' as the current time
	case last.isWord("TRUE", "FALSE"):
		return len(value) == 1
	}
	return every(value, token.isPartOfNumber)
}

func every(tokens []token, test func(token) bool) bool {
	return !slices.ContainsFunc(tokens, func(t token) bool { return !test(t) })
}

// splitAssignment splits a SET list at its top-level commas. It rejects whatever could end the list, and whatever
// could make the server see other parentheses or strings than the lexer does.
func (d Dialect) splitAssignment(sql string) ([]item, error) {
	if strings.ContainsAny(sql, "\\\x00") {
		return nil, errors.New("must not contain a backslash or NUL")
	}
	tokens, err := d.lex(sql)
	if err != nil {
		return nil, err
	}

	parts := [][]token{nil} // the tokens of each item
	depth := 0
	for _, t := range tokens {
		switch {
		case t.kind == symbol && d.startsComment(sql[t.start:]):
			return nil, errors.New("must not contain a comment")
		case t.isSymbol(";"), t.isSymbol("$"):
			return nil, fmt.Errorf("must not contain %q outside a string", t.value)
		case depth == 0 && t.isWord("WHERE", "FROM", "RETURNING", "ORDER", "LIMIT"):
			return nil, fmt.Errorf("must not contain %s: outboxd selects the rows", strings.ToUpper(t.value))
		case t.isSymbol("("), t.isSymbol("["):
			depth++
		case t.isSymbol(")"), t.isSymbol("]"):
			depth--
		case depth == 0 && t.isSymbol(","):
			parts = append(parts, nil)
			continue
		}
		if depth < 0 {
			break
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], t)
	}
	if depth != 0 {
		return nil, errors.New("has unbalanced parentheses")
	}

	items := make([]item, len(parts))
	for i, p := range parts {
		if len(p) < 3 || !p[0].isName() || !p[1].isSymbol("=") {
			return nil, errors.New("is not a list of column = value")
		}
		items[i] = item{column: p[0].value, value: p[2:]}
	}
	return items, nil
}

func (d Dialect) startsComment(sql string) bool {
	if d == MySQL && strings.HasPrefix(sql, "#") {
		return true
	}
	return strings.HasPrefix(sql, "--") || strings.HasPrefix(sql, "/*")
}
