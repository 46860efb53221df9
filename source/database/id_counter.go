package database

import (
	"context"

	"github.com/outboxd/outboxd/source"
)

// ReadIDCounters returns the counter of each column. It needs no privilege beyond reading the columns.
type ReadIDCounters func(ctx context.Context, columns []IDColumn) ([]IDCounter, error)

// IDColumn is a table's column of integer ids.
type IDColumn struct {
	Table *source.Table
	Name  string
}

// IDCounter is the sequence or AUTO_INCREMENT that gives a column its values.
type IDCounter struct {
	// Reached is an id that the counter has passed. With Hidden, it is the highest id in the table.
	Reached int64
	// Hidden means that the user may not read the counter, or that none was found.
	Hidden bool
	// Raise returns the statement after which new rows get ids above last. It is nil if no counter was found.
	Raise func(last int64) string
}
