package source

import "time"

// RowSummary is the summary of a table's rows, each of which has an id of its own.
type RowSummary struct {
	IDs IDBitmap
	// Newest is a creation time, as in database.Listed.Made. It is zero if the table has no such column.
	Newest time.Time
}
