package table

import (
	"strings"

	"github.com/outboxd/outboxd/source/internal/listing"
)

// HasIntegerID reports whether the id column has an integer type other than DECIMAL. A ZEROFILL column does not
// count, because 007 is another id than 7.
func (t Outbox) HasIntegerID() bool {
	return t.ID.IsInteger() && t.ID.DataType != "decimal" && !strings.Contains(t.ID.ColumnType, "zerofill")
}

// Summarizer returns a listing.Summarizer of the rows in from, whose field Select is left to the caller. The table must
// have an integer id.
func (t Outbox) Summarizer(from string) listing.Summarizer {
	// MySQL takes as long to count the rows as to send their ids and times, and nearly twice as long to group them.
	s := listing.Summarizer{From: from, ID: t.IDSQL(), ListsIDs: true, Micros: Micros}
	if t.HasCreated() {
		s.Created = t.CreatedSQL()
	}
	return s
}
