package recovery

import (
	"cmp"
	"context"
	"errors"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
)

// rowsPerUnprovenPair is how many delivered rows must test the sort key for each pair of missing events that it orders.
// An application that commits against its key often enough to affect the gap then almost certainly shows it among them.
const rowsPerUnprovenPair = 20

var errOrderTestTooShort = errors.New("the order of a long gap must be tested on more delivered events")

const comparingMore = "comparing more rows and records"

// decide takes the second and third steps: it finds the gap in the narrowest scope that suffices, and reviews it. If the
// review fails, it returns the review together with the error. The caller closes the gap's plan.
func decide(ctx context.Context, p *planner) (*review, error) {
	p.consultLosses(ctx)
	within := p.narrowestScope()
	widen := func(reason error) {
		p.log.Info(comparingMore, zap.Error(reason))
		within++
	}
	// The scope is tried again once for each reason. It ends with fullScope at the latest, which is never too narrow.
	var triedFromOldRow, triedLongerTest bool
	for {
		g, err := p.findGap(ctx, within)
		if !triedFromOldRow && errors.Is(err, evidence.ErrSkimmedTooFar) {
			p.log.Info(comparingMore, zap.Error(err))
			triedFromOldRow = true
			continue
		}
		if errors.Is(err, evidence.ErrCannotSkim) || errors.Is(err, evidence.ErrSkimmedTooFar) {
			widen(err)
			continue
		}
		if err != nil {
			return nil, err
		}
		if rows := rowsPerUnprovenPair * g.Unproven; !triedLongerTest && g.selector.SkimmedRows() > 0 && rows > cmp.Or(p.recentRows, evidence.RecentRows) {
			p.log.Info(comparingMore, zap.Error(errOrderTestTooShort))
			p.recentRows, triedLongerTest = rows, true
			g.plan.Close()
			continue
		}

		reviewed := newReview(p.job, g)
		err = reviewed.run(ctx)
		if !g.canWiden || !leavesDoubt(g, err) {
			return reviewed, err
		}
		g.plan.Close()
		widen(err)
	}
}

// leavesDoubt reports whether a comparison is inconclusive. reviewErr is the result of its review.
func leavesDoubt(g *gap, reviewErr error) bool {
	refused := fault.ExitCode(reviewErr) == fault.ExitConfig // as when the review asks for an operator's decision
	// Such rows count as delivered without proof, on assumptions such as that no transaction stayed open for an hour.
	assumesDelivery := g.selector.Assumed > 0
	return refused || assumesDelivery
}
