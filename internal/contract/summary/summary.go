// Package summary describes many rows with integer ids without listing them.
//
// Two million rows with serial ids take seconds to list. A first start that leaves them out, and a recovery that finds
// them in the tally, need only their ids and the bounds of their creation times. Postgres computes those in a
// fraction of that time. MySQL and MariaDB send just the two columns, from which the source computes them.
package summary

import (
	"math"
	"time"

	"github.com/outboxd/outboxd/source"
)

// The bounds of a Query that exclude no row.
const (
	NoFirst = math.MinInt64
	NoLast  = math.MaxInt64
)

// A Query selects the rows of a table with ids from First to Last.
type Query struct {
	First, Last int64
	// OldUntil, if not zero, is the latest creation time of the rows in Rows.Old.
	OldUntil time.Time
}

// Rows is the summary of some rows, each of which has an id of its own.
type Rows struct {
	IDs IDs
	Old IDs // see Query.OldUntil
	// Oldest and Newest are creation times, as in source.Listed.Made. They are zero if the table has no such column.
	Oldest, Newest time.Time
}

// A Func summarizes rows of one table. It reports false if they must be listed instead: some id is negative or repeats,
// the ids are far apart, some row lacks a creation time, or a query has failed.
type Func func(Query) (Rows, bool)

// A Skimmer is called before a table is listed in the order of its ids. It may deal with the first rows through
// summarize, which sees the same rows as the listing, and returns the rows that it still needs.
type Skimmer func(t *source.Table, summarize Func) Rest

// Rest selects the rows with ids from From on, and those in Also. The zero value selects all rows.
type Rest struct {
	From int64
	Also []int64
}
