package recovery

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/source"
)

// A scope is how much a comparison reads. A narrow one is used only if it leaves no doubt at all, so it never causes a
// refusal. A record that it overlooks can only cause a duplicate, of an event that was sent after the last save.
type scope int

const (
	gapScope   scope = iota // the rows that the tally does not account for, and the last records of each partition
	tableScope              // all rows, and the records since the oldest of them
	fullScope               // all rows and all records
)

// errNarrowScope means that the comparison must be repeated in a wider scope.
var errNarrowScope = errors.New("the checkpoint does not account for the earlier rows")

// narrowestScope returns the scope to try first. The command reads everything, because it also repairs earlier losses.
func (r *recoverer) narrowestScope() scope {
	c := r.stored.Checkpoint
	partlyDelivered := c.Done.Rows > 0 // the tally does not count these rows, and exactly-once delivery must not repeat them
	if !r.automatic || partlyDelivered || !r.state.CountsAllRows() || r.hasGaps() {
		return fullScope
	}
	if r.cfg.HasPatterns() { // a record may be that of another tenant's equal row, which must be compared too
		return tableScope
	}
	return gapScope
}

// planGap compares and reviews, in the narrowest scope that suffices. If the review fails, it returns the gap too.
// The caller closes its plan.
func (r *recoverer) planGap(ctx context.Context) (*gap, error) {
	for within := r.narrowestScope(); ; within++ {
		g, err := r.findGap(ctx, within)
		if err != nil && !errors.Is(err, errNarrowScope) {
			return nil, err
		}
		if err == nil {
			err = r.review(ctx, g)
			inDoubt := fault.ExitCode(err) == fault.ExitConfig || g.selector.Assumed > 0
			if !g.narrowed || !inDoubt {
				return g, err
			}
			g.plan.Close()
		}
		r.log.Info("comparing more rows and records", zap.Error(err))
	}
}

// soleNumberedTable returns the connector's only table if its ids are numbers, and otherwise nil.
func (r *recoverer) soleNumberedTable(g *gap) *source.Table {
	if len(r.cfg.Tables) != 1 || r.cfg.HasPatterns() {
		return nil
	}
	for _, t := range g.tables {
		if i := t.Column(components.CountedColumns(r.cfg)(t).ID); i >= 0 && t.Columns[i].Kind == source.Number {
			return t
		}
	}
	return nil
}

// recordsSince returns the time from which tableScope reads, or zero for all records. oldest is the earliest timestamp
// that a row's record can have.
func (r *recoverer) recordsSince(g *gap, oldest time.Time) time.Time {
	if since, matter := g.audit.OrphansMatterSince(r.application()); matter && since.Before(oldest) {
		oldest = since
	}
	const clockSkew = time.Minute
	if since := oldest.Add(-clockSkew); since.After(everyRow) {
		return since
	}
	return time.Time{}
}
