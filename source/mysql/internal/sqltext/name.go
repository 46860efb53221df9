// Package sqltext quotes SQL names and strings, and parses logged statements just far enough to find the tables and
// columns that they affect:
//
//   - [ParseDDL] says which tables a statement creates, renames, drops or alters.
//   - [ParseDefinition] says what CREATE TABLE or ALTER TABLE does to the columns.
//   - [InsertTarget] and [DMLTarget] name the table that a statement writes to.
//
// The server has executed these statements, so the parsers assume that they are valid. Each method continues after the
// keywords that its caller has consumed. The methods named next and accept consume input, the latter only if it
// matches. peek and startsWith consume nothing.
package sqltext

import (
	"strings"

	"github.com/outboxd/outboxd/source"
)

// TableName is a name that prints quoted.
type TableName source.TableName

// String returns the name quoted for SQL.
func (t TableName) String() string { return QuoteName(t.Schema) + "." + QuoteName(t.Name) }

// Fold returns t in lower case if fold is set. Servers with lower_case_table_names log names that way.
func (t TableName) Fold(fold bool) TableName {
	if fold {
		return TableName{strings.ToLower(t.Schema), strings.ToLower(t.Name)}
	}
	return t
}

// QuoteName quotes an identifier.
func QuoteName(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

var stringEscaper = strings.NewReplacer("\x00", `\0`, `'`, `\'`, `\`, `\\`)

// QuoteString returns a string literal for a session without NO_BACKSLASH_ESCAPES.
func QuoteString(v []byte) string { return "'" + stringEscaper.Replace(string(v)) + "'" }
