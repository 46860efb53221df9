package source

import "time"

// RowSummary describes a table's rows without listing them. Each has an integer id of its own.
//
// Two million rows with serial ids take seconds to list. A first start that leaves them out needs only their ids and the
// latest of their creation times, which Postgres computes in a fraction of that time.
type RowSummary struct {
	IDs IDBitmap
	// Newest is a creation time, as in database.Listed.Made. It is zero if the table has no such column.
	Newest time.Time
}
