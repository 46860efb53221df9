package database

import (
	"context"

	"github.com/outboxd/outboxd/source"
)

// IDQuery asks for the integer ids of a table.
type IDQuery struct {
	Table *source.Table
	// Columns has the index in Table of the id, and then those of any other columns to read.
	Columns []int
	// Fixed names the columns that the application does not update.
	Fixed []string
}

// IDIndex lists a table's rows along an index on their id. It keeps no connection.
type IDIndex struct {
	// Filtered means that the log omits some rows on purpose, as a Postgres publication with a row filter does.
	Filtered bool
	// List visits the highest limit rows of some ranges, which are in descending order, with one statement that gives way
	// to DDL. A row has only the query's columns, and is valid until visit returns. omitted is set if it fails the filter.
	List func(ctx context.Context, ranges []KeyRange, limit int, visit func(row *source.Row, omitted bool)) error
}
