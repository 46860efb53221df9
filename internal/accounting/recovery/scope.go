package recovery

import (
	"cmp"
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// A scope is how much a recovery compares. Comparing all rows with all records is slow, and nothing is published
// meanwhile.
//
// So an automatic recovery begins with a narrow scope, and otherwise relies on the tally. If that accounts for the rows
// 1 to 1000 and the table ends at 1010, only the last 10 are looked for, at the end of each partition. A doubt
// about one span of the tally widens only that span, and a missing row widens the comparison from that row on.
//
// If a narrow scope leaves any doubt, the comparison is repeated in a wider one, so a narrow scope never makes a
// recovery refuse. At worst it overlooks the record of an event that was sent after the last save, and that event is
// published twice.
type scope int

// The scopes, from the narrowest to the widest.
const (
	shortcutScope scope = iota // the rows that the tally does not account for, and each partition's last records
	tableScope                 // all rows, and the records since the oldest of them
	fullScope                  // all rows and all records
)

// errNarrowScope means that the comparison must be repeated in a wider scope.
var errNarrowScope = errors.New("the checkpoint does not account for the earlier rows")

// errOldRowMissing means that it must be repeated with the rows that follow a missing one.
var errOldRowMissing = errors.New("an earlier row may be missing")

// rowsPerUnprovenPair is how many delivered rows must test the sort key for each pair of missing events that it orders.
// An application that commits against its key often enough to affect the gap then almost certainly shows it among them.
const rowsPerUnprovenPair = 20

var errOrderTestTooShort = errors.New("the order of a long gap must be tested on more delivered events")

const comparingMore = "comparing more rows and records"

func (r *recoverer) requireNoOldRowMissing() error {
	if r.skimLimits.Lowered {
		return errOldRowMissing
	}
	return nil
}

// narrowestScope returns the scope to try first.
func (r *recoverer) narrowestScope() scope {
	if !r.automatic { // `outboxd recover` also repairs earlier losses
		return fullScope
	}
	if !r.tallyCoversEarlierRows() {
		return fullScope
	}
	// Two tenants can have equal rows, so a record may belong to either. Deciding that takes both rows, and
	// shortcutScope might compare only one of them.
	if r.cfg.HasPatterns() {
		return tableScope
	}
	return shortcutScope
}

// tallyCoversEarlierRows reports whether the tally can stand in for comparing the rows from before the log was lost.
func (r *recoverer) tallyCoversEarlierRows() bool {
	// The checkpoint may be inside a transaction. The tally does not count the delivered rows of that one, which
	// exactly-once delivery must not repeat.
	if r.stored.Checkpoint.Done.Rows > 0 {
		return false
	}
	// It also lacks rows if it began later than the connector, or if a part of the log was never read.
	return r.state.CountsAllRows() && !r.hasSkippedLog()
}

// planGap finds the gap in the narrowest scope that suffices, and reviews whether publishing it needs an operator's
// decision. If the review fails, it returns the gap together with the error. The caller closes the gap's plan.
func (r *recoverer) planGap(ctx context.Context) (*gapSearch, error) {
	r.consultLosses(ctx)
	within := r.narrowestScope()
	widen := func(reason error) {
		r.log.Info(comparingMore, zap.Error(reason))
		within++
	}
	// The scope is tried again once for each reason. It ends with fullScope at the latest, which is never too narrow.
	var triedFromOldRow, triedLongerTest bool
	for {
		r.skimLimits.Lowered = false
		g, err := r.findGap(ctx, within)
		if !triedFromOldRow && errors.Is(err, errOldRowMissing) {
			r.log.Info(comparingMore, zap.Error(err))
			triedFromOldRow = true
			continue
		}
		if errors.Is(err, errNarrowScope) || errors.Is(err, errOldRowMissing) {
			widen(err)
			continue
		}
		if err != nil {
			return nil, err
		}
		if rows := rowsPerUnprovenPair * g.Unproven; !triedLongerTest && g.selector.SkimmedRows() > 0 && rows > cmp.Or(r.recentRows, evidence.RecentRows) {
			r.log.Info(comparingMore, zap.Error(errOrderTestTooShort))
			r.recentRows, triedLongerTest = rows, true
			g.plan.Close()
			continue
		}

		err = r.review(ctx, g)
		if !g.canWiden || !leavesDoubt(g, err) {
			return g, err
		}
		g.plan.Close()
		widen(err)
	}
}

// leavesDoubt reports whether a comparison is inconclusive. reviewErr is the result of its review.
func leavesDoubt(g *gapSearch, reviewErr error) bool {
	refused := fault.ExitCode(reviewErr) == fault.ExitConfig // as when the review asks for an operator's decision
	// Such rows count as delivered without proof, on assumptions such as that no transaction stayed open for an hour.
	assumesDelivery := g.selector.Assumed > 0
	return refused || assumesDelivery
}

// soleTable returns the connector's only table, or nil if it has several.
func (r *recoverer) soleTable(g *gapSearch) *source.Table {
	if len(r.cfg.Tables) != 1 || r.cfg.HasPatterns() {
		return nil
	}
	for _, t := range g.tables { // a map, here with at most one entry
		return t
	}
	return nil
}

// recordsSince returns the time from which tableScope reads, or zero for all records. oldest is the earliest timestamp
// that a row's record can have.
func (r *recoverer) recordsSince(g *gapSearch, oldest time.Time) time.Time {
	// If the application deletes its rows, some of the gap may be gone from the table. An orphan is a sign of such
	// deletions. Orphans can be older than every row, so the search may begin earlier.
	if since, matter := g.audit.OrphansMatterSince(r.describeApplication()); matter && since.Before(oldest) {
		oldest = since
	}
	const clockSkew = time.Minute
	if since := oldest.Add(-clockSkew); since.After(unixEpoch) {
		return since
	}
	return time.Time{}
}
