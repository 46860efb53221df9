package database

import (
	"context"

	"github.com/outboxd/outboxd/source"
)

// ListSkimming is Lister.List, but lists only the rows of each table that skim selects. Unless skim is nil, what must
// not select rows itself, and only an ordered listing has ranks.
type ListSkimming func(ctx context.Context, what Listing, skim Skimmer, take func([]Listed) error) error

// A Skimmer selects the rows of a table to list. It may first read all of them through scan, which sees the same rows
// as the listing.
type Skimmer func(t *source.Table, scan Scan) (Selection, error)

// A Scan passes every row of a table to take, unsorted and without ranks or commit times. The rows have only the
// columns with the given indexes, and are valid until take returns.
type Scan func(columns []int, take func(*Listed) error) error

// ListFirst lists at most limit rows of all tables together, whose id and creation time columns are named as by
// Listing.Columns. It is cheap whatever the tables' size, because it neither sorts nor ranks the rows.
type ListFirst func(
	ctx context.Context,
	columns func(*source.Table) (id, created string, err error),
	limit int,
	take func([]Listed) error,
) error

// EstimateRows returns about how many rows each table has, by the server's statistics. It reads no row.
type EstimateRows func(ctx context.Context) (map[string]int64, error)
