package database

import (
	"bytes"

	"github.com/outboxd/outboxd/source"
)

// Amending tells a source how to apply a transaction's updates to the rows that it has inserted itself. With the zero
// value, rows stay as they were inserted.
type Amending struct {
	// Columns returns the roles of a table's columns.
	Columns func(*source.Table) EventColumns
	// Hold is how many bytes of a transaction's rows a Postgres stream holds back for its updates, if that is more than a
	// batch.
	Hold int
	// Lenient is for a reader that publishes nothing. It goes on after an update that cannot be applied.
	Lenient bool
}

// EventColumns names stored columns of a table.
type EventColumns struct {
	ID, Payload string   // "" if there is none
	Published   []string // those that its records depend on
}

// IsEmptyPayload reports whether a payload is what applications leave when they erase one. A column that is NOT NULL
// or JSON takes an empty text or document instead of NULL.
func IsEmptyPayload(v source.Value) bool {
	switch string(bytes.TrimSpace(v.Data)) {
	case "", "{}", "[]", `""`, "null":
		return v.State != source.Absent
	}
	return false
}
