package source

import "github.com/outboxd/outboxd/fault"

// TableName is the unquoted name of a table. One from OUTBOXD_TABLES may be a pattern, and may lack the schema.
//
// Each database derives a type from it whose String is quoted for SQL, so that a statement cannot be formatted with an
// unquoted name. It is an alias, and thus assignable to and from those.
type TableName = struct{ Schema, Name string }

// Table is one version of a table's schema.
type Table struct {
	TableName
	Columns []Column
	// InsertsOnly is set if the rows should be as they were committed, but come from a log that omits updates. That is so
	// with a Postgres publication of inserts.
	InsertsOnly bool
	// Unsent are the table's other columns, which Postgres leaves out of the stream, and so every other read does too.
	// They are known only if the definition is from the catalog.
	Unsent []UnsentColumn
}

// UnsentColumn is a column that the server does not send.
type UnsentColumn struct {
	Column
	Reason string       // such as "generated"
	Fix    fault.Advice // makes the server send it
}

// String returns schema.table.
func (t *Table) String() string {
	if t.Schema == "" {
		return t.Name
	}
	return t.Schema + "." + t.Name
}

// Column returns the index of the named column, or -1.
func (t *Table) Column(name string) int {
	for i := range t.Columns {
		if t.Columns[i].Name == name {
			return i
		}
	}
	return -1
}

// Column is one column of a Table.
type Column struct {
	Name    string
	Type    string // the server's name for the type
	Kind    Kind
	NotNull bool // the source knows that the column cannot be NULL
}

// Kind says how a column's values are encoded.
type Kind uint8

// The kinds of columns.
const (
	Text    Kind = iota // UTF-8 as the server prints it; also every type not listed below
	JSON                // UTF-8 JSON text exactly as the server prints it
	Bytes               // raw bytes
	Number              // integer or decimal text
	Boolean             // as the server prints it: t or f on Postgres
	Time                // date, time or timestamp text
)

// State distinguishes a value from NULL and from a column that the log omits.
type State uint8

// The states of a value.
const (
	Absent  State = iota // not in the log record; must not be treated as NULL
	Null                 // SQL NULL
	Present              // Data holds the value, which may be empty
)

// Value is one column's value. Data belongs to the batch and must not be modified.
type Value struct {
	Data  []byte
	State State
}
