package capability

import (
	"context"

	"github.com/outboxd/outboxd/internal/contract/summary"
	"github.com/outboxd/outboxd/source"
)

// ListSkimming is source.Lister.List, but omits the rows that skim has dealt with. skim is not called for a table unless
// all its rows are to be listed in the order of its integer ids. It may be nil.
type ListSkimming func(ctx context.Context, what source.Listing, skim summary.Skimmer, take func([]source.Listed) error) error

// ListFirst is source.Lister.List for at most limit rows of all tables together. It is cheap whatever their size,
// because it neither sorts nor ranks the rows.
type ListFirst func(ctx context.Context, what source.Listing, limit int, take func([]source.Listed) error) error
