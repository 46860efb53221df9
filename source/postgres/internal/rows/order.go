package rows

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/internal/ordering"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/sortkey"
)

// chooseOrder sets l.order or, for a listing that needs no order, l.rankByTime. A command such as a recovery needs each
// aggregate's rows in the order of their commits. The first substitute that is available is used:
//
//  1. The operator's OUTBOXD_SNAPSHOT_ORDER_BY.
//  2. A counter column, which the database numbers from a sequence.
//  3. Any other order, such as by creation time. It is called weak, and is improved with the rows' headers.
//
// With track_commit_timestamp, the server knows when a row's xmin committed. That takes precedence over a weak order,
// and over a counter too, but that is left to correctCounter, just before the rows are read.
//
// It examines the rows in l.from and l.where, and adds a join to l.from if the order needs one.
func (l *tableList) chooseOrder(ctx context.Context, cfg pgsnapshot.Config) (err error) {
	l.info, err = cfg.TableInfo(ctx, l.db, l.name)
	if err != nil {
		return err
	}
	l.info.Skimmed = l.skimmed
	l.info.IDs, err = cfg.IDOrder(ctx, l.db, l.name, l.info, l.from, l.where)
	if err != nil {
		return l.explain(err)
	}
	if !l.listing.Ordered {
		l.rankByTime = l.outbox.HasCreated() && l.info.OrderedByTime(l.outbox.Created.Name)
		return nil
	}
	l.order, err = ordering.ForListing(l.info, cfg.OrderBy, pgsnapshot.SQLQuotes)
	if err != nil {
		return err
	}

	l.order.UseClock(l.outbox.Created.Name, l.clock)
	addCounter := fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s bigint GENERATED ALWAYS AS IDENTITY", l.name, ordering.AddedCounter)
	l.order.Key.Fix = l.info.OrderFix(l.order.Key, addCounter) // refineByHeaders may know a simpler one
	aggregate, known := l.info.Aggregate()
	rowsAreIndependent := known && len(aggregate) == 0 // each is its own aggregate, so any order will do
	switch {
	case l.order.Custom:
		err = l.treatBackfilledRowsAsTied(ctx)
	case !rowsAreIndependent && l.order.Key.Basis != sortkey.Counter:
		err = l.refineByHeaders(ctx)
	}
	l.byCounter = !rowsAreIndependent && l.order.Key.Basis == sortkey.Counter
	return l.explain(err)
}

// refineByHeaders improves a weak l.order with the rows' headers, if those can be trusted. The order (created_at, id)
// becomes at best (commit time, statement, created_at, order of insertion, id).
func (l *tableList) refineByHeaders(ctx context.Context) error {
	h, err := l.examineHeaders(ctx)
	if err != nil || !h.reliable {
		return err
	}
	key := &l.order.Key // tells the commands how far they can rely on the order
	// Advise commit times only if rows are not marked. Otherwise they would not help for long: once a marked row is
	// deleted, the statistics show more updates than there are marked rows, and the headers are no longer trusted.
	if !h.anyMarked && !l.tracksCommits {
		key.Fix = fault.Join(
			fault.Do("Have Postgres record commit times, which orders the rows that are written afterwards."),
			l.db.Provider().SetAndRestart("track_commit_timestamp", "on"))
	}
	key.HasTxIDs = true            // an unmarked row's xmin is the transaction that inserted it
	key.Unmarked = !h.anyMarked    // every row is unmarked
	key.ByCommit = l.tracksCommits // the order begins with the commit time
	if !l.tracksCommits {
		return l.breakTies(ctx, h, nil)
	}
	return l.orderByCommitTime(ctx, h)
}
