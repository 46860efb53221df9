package rows

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/source/internal/ordering"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
)

// chooseOrder sets l.order or, for a listing that needs no order, l.rankByTime. A command such as a recovery needs each
// aggregate's rows in the order of their commits. The first substitute that is available is used:
//
//  1. The operator's OUTBOXD_SNAPSHOT_ORDER_BY.
//  2. A counter column, which the database numbers from a sequence.
//  3. A weaker order, such as by creation time, improved with the rows' headers.
//
// With track_commit_timestamp, the server knows when a row's xmin committed. That takes precedence over a weak order,
// and over a counter (see correctCounter).
//
// from is the table's FROM item, and where is the listing's WHERE clause. chooseOrder returns the FROM item for the
// listing, with a join if the order needs one.
func (l *tableList) chooseOrder(ctx context.Context, cfg pgsnapshot.Config, from, where string) (_ string, err error) {
	info, err := cfg.TableInfo(ctx, l.db, l.name)
	if err != nil {
		return "", err
	}
	info.Skimmed = l.skimmed
	info.IDs, err = cfg.IDOrder(ctx, l.db, l.name, info, from, where)
	if err != nil {
		return "", l.explain(err)
	}
	if !l.listing.Ordered {
		l.rankByTime = l.outbox.HasCreated() && info.OrderedByTime(l.outbox.Created.Name)
		return from, nil
	}
	l.order, err = ordering.ForListing(info, cfg.OrderBy, pgsnapshot.SQLQuotes)
	if err != nil {
		return "", err
	}

	l.order.UseClock(l.outbox.Created.Name, l.clock)
	l.order.Key.Fix = info.OrderFix(l.order.Key, l.addCounterSQL()) // refineByHeaders may know a simpler one
	aggregate, known := info.Aggregate()
	rowsAreIndependent := known && len(aggregate) == 0 // each is its own aggregate, so any order will do
	switch {
	case l.order.Custom:
		err = l.treatBackfilledRowsAsTied(ctx, info, from)
	case !rowsAreIndependent && l.order.Key.Basis != sortkey.Counter:
		from, err = l.refineByHeaders(ctx, info, from, where)
	}
	l.info = info
	l.byCounter = !rowsAreIndependent && l.order.Key.Basis == sortkey.Counter
	return from, l.explain(err)
}

// refineByHeaders improves a weak l.order with the rows' headers, if those can be trusted. The order (created_at, id)
// becomes at best (commit time, statement, created_at, order of insertion, id). It returns the FROM item, as
// chooseOrder does.
func (l *tableList) refineByHeaders(ctx context.Context, info ordering.TableInfo, from, where string) (string, error) {
	h, err := l.examineHeaders(ctx, info, from, where)
	if err != nil {
		return from, err
	}
	key := &l.order.Key // tells the commands how far they can rely on the order
	if !h.reliable {
		return from, nil
	}
	// Commit times would not help for long if rows are marked. Once a marked row is deleted, the statistics show more
	// updates than there are marked rows, and the headers are no longer trusted.
	if !h.anyMarked && !l.tracksCommits {
		key.Fix = advice.Join(
			advice.Do("Have Postgres record commit times, which orders the rows that are written afterwards."),
			l.db.Provider().SetAndRestart("track_commit_timestamp", "on"))
	}
	key.HasTxIDs = true            // an unmarked row's xmin is the transaction that inserted it
	key.Unmarked = !h.anyMarked    // every row is unmarked
	key.ByCommit = l.tracksCommits // the order begins with the commit time
	if !l.tracksCommits {
		return l.breakTies(ctx, info, h, nil, from, where)
	}
	return l.orderByCommitTime(ctx, info, h, from, where)
}

func (l *tableList) addCounterSQL() string {
	return fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s bigint GENERATED ALWAYS AS IDENTITY", l.name, ordering.AddedCounter)
}
