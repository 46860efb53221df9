// Package pgsql quotes names and values for PostgreSQL statements.
package pgsql

import (
	"cmp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source"
)

// Table is a name that prints quoted. Schema is empty until a bare name has been resolved.
type Table source.TableName

// String returns the name quoted for SQL.
func (t Table) String() string {
	if t.Schema == "" {
		return Quote(t.Name)
	}
	return Quote(t.Schema) + "." + Quote(t.Name)
}

// Compare orders tables by schema and name.
func Compare(a, b Table) int {
	return cmp.Or(strings.Compare(a.Schema, b.Schema), strings.Compare(a.Name, b.Name))
}

// Except returns the tables that are not in others.
func Except(tables, others []Table) []Table {
	excluded := Set(others)
	return slices.DeleteFunc(slices.Clone(tables), func(t Table) bool { return excluded[t] })
}

// Set returns the tables as a set.
func Set(tables []Table) map[Table]bool {
	set := make(map[Table]bool, len(tables))
	for _, t := range tables {
		set[t] = true
	}
	return set
}

// Names returns the quoted names of tables.
func Names(tables []Table) []string {
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.String()
	}
	return names
}

// Join returns the quoted names of tables, separated by sep.
func Join(tables []Table, sep string) string { return strings.Join(Names(tables), sep) }

// Quote quotes an identifier.
func Quote(name string) string { return pgx.Identifier{name}.Sanitize() }

// Literal quotes a string constant. It requires standard_conforming_strings, which every session sets.
func Literal(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }

// Literals quotes string constants, and separates them by commas.
func Literals(values []string) string {
	literals := make([]string, len(values))
	for i, v := range values {
		literals[i] = Literal(v)
	}
	return strings.Join(literals, ", ")
}
