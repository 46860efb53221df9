// Package pgsql quotes names and values for PostgreSQL statements.
package pgsql

import (
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Table is the unquoted name of a table. Schema is empty until a bare name has been resolved.
type Table struct{ Schema, Name string }

// String returns the name quoted for SQL.
func (t Table) String() string {
	if t.Schema == "" {
		return Quote(t.Name)
	}
	return Quote(t.Schema) + "." + Quote(t.Name)
}

// Compare orders tables by their quoted names.
func Compare(a, b Table) int { return strings.Compare(a.String(), b.String()) }

// Except returns the tables that are not in others.
func Except(tables, others []Table) []Table {
	return slices.DeleteFunc(slices.Clone(tables), func(t Table) bool { return slices.Contains(others, t) })
}

// Join returns the quoted names of tables, separated by sep.
func Join(tables []Table, sep string) string {
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.String()
	}
	return strings.Join(names, sep)
}

// Quote quotes an identifier.
func Quote(name string) string { return pgx.Identifier{name}.Sanitize() }

// FromMicros returns the timestamptz for an expression in microseconds since the Unix epoch.
func FromMicros(micros string) string {
	return "(timestamptz 'epoch' + " + micros + " * interval '1 microsecond')"
}

// Literal quotes a string constant. It requires standard_conforming_strings, which every session sets.
func Literal(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }
