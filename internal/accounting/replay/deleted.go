package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
)

var errOlderRow = errors.New("a row is older than the period")

// beginningOfPeriod is how soon after --since a selected row makes a search for an older one needless. A table in which
// that search is costly has a row for every minute.
const beginningOfPeriod = time.Minute

// findDeleted returns Report.Deleted. The purge note is needed too, because purging keeps some old rows.
func (p *plan) findDeleted(ctx context.Context) (string, error) {
	if len(p.IDs) > 0 { // an id without a row is reported as such
		return "", nil
	}
	if !p.Since.IsZero() && !p.reachesBack {
		err := p.list(ctx, database.Listing{Until: p.Since}, func(*database.Listed, *sortkey.Keys) error { return errOlderRow })
		if err == nil {
			return "the period begins before the oldest row, and events whose rows were deleted cannot be replayed", nil
		}
		if !errors.Is(err, errOlderRow) && fault.As(err) == nil { // a fault means that the rows' times are unknown
			return "", err
		}
	}
	note := p.Purged(ctx)
	if until := cmp.Or(note.Cutoff, note.At); !until.IsZero() && !p.Since.After(until) {
		return fmt.Sprintf("outboxd has purged rows that were created up to %s, and their events cannot be replayed", until.UTC().Format(time.RFC3339)), nil
	}
	return "", nil
}
