package database

import "context"

// ColumnChecker is implemented by the MaintainedTable of both sources.
type ColumnChecker interface {
	// CheckReadable returns a fault with the grant for those of the columns that RowReader would leave absent, or nil. It
	// sends no query, and must follow a call of Deleter or Marker.
	CheckReadable(ctx context.Context, columns []string) error
}
