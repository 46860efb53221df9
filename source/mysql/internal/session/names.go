package session

import (
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/snapshot"
)

// PublicName returns a table's name as the engine sees it, in source.Table.String. t must be spelled as in the binlog.
func PublicName(t sqltext.TableName) string {
	return (&source.Table{Schema: t.Schema, Name: t.Name}).String()
}

// CursorName returns the name of a table in a snapshot's cursor.
func CursorName(t snapshot.Table) sqltext.TableName {
	return sqltext.TableName{Schema: t.Schema, Name: t.Name}
}

// NameOf returns the name of t.
func NameOf(t *source.Table) sqltext.TableName {
	return sqltext.TableName(t.TableName)
}

// Except returns a copy of tables without those in excluded.
func Except(tables, excluded []sqltext.TableName) []sqltext.TableName {
	return slices.DeleteFunc(slices.Clone(tables), func(t sqltext.TableName) bool {
		return slices.Contains(excluded, t)
	})
}

// DeclaredTable describes a table with its column types as they were declared.
func DeclaredTable(t sqltext.TableName, columns []binlog.ColumnDefinition) *source.Table {
	declared := &source.Table{Schema: t.Schema, Name: t.Name}
	for _, c := range columns {
		column := source.Column{Name: c.Name, Type: c.ColumnType, Kind: c.Kind(), NotNull: c.NotNull}
		declared.Columns = append(declared.Columns, column)
	}
	return declared
}
