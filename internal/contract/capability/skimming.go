package capability

import (
	"context"

	"github.com/outboxd/outboxd/internal/contract/summary"
	"github.com/outboxd/outboxd/source"
)

// ListSkimming is source.Lister.List, but omits the rows that skim has dealt with. skim is not called for a table unless
// all its rows are to be listed in the order of its integer ids. It may be nil.
type ListSkimming func(ctx context.Context, what source.Listing, skim summary.Skimmer, take func([]source.Listed) error) error

// ListFirst lists at most limit rows of all tables together, whose id and creation time columns are named as by
// source.Listing.Columns. It is cheap whatever the tables' size, because it neither sorts nor ranks the rows.
type ListFirst func(
	ctx context.Context,
	columns func(*source.Table) (id, created string, err error),
	limit int,
	take func([]source.Listed) error,
) error
