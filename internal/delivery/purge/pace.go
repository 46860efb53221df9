package purge

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source"
)

// A statement that takes a core for tens of milliseconds delays the application's commits and the stream's events. So a
// Worker's statements are small, and a pause follows each. They grow only as much as is needed to keep up with the
// inserts.
const (
	statementPause = 20 * time.Millisecond

	// A window of up to lightWindow rows is listed in pages of pacedPage rows, and its deletions are spread over
	// lightSpread. That also makes passes rare, which matters because each opens several connections to prove its rows
	// delivered.
	lightWindow = 10_000
	pacedPage   = 500
	lightSpread = 8 * time.Second
	// The deletions of a larger window take less time, so that the next one is not much larger still.
	heavySpread = 4 * time.Second
	// catchUpSpread applies while more rows are waiting than a window holds.
	catchUpSpread = 500 * time.Millisecond

	minWorkerBatch = 10
	maxWorkerBatch = 200
)

// readPaced reads a window of about limit rows, or what it can in windowTime. cost is the time without the pauses.
func readPaced(ctx context.Context, t *table, q source.CandidateQuery, limit int) (window source.CandidatePage, cost time.Duration, _ error) {
	began := time.Now()
	var paused time.Duration
	q.Limit = pacedPage
	window, err := t.readWindow(ctx, q, func(rows int) int {
		if rows >= limit || time.Since(began)-paused >= windowTime {
			return 0
		}
		if rows >= lightWindow { // a large window continues with full pages, and without pauses
			return pageSize
		}
		pausedAt := time.Now()
		_ = retry.Sleep(ctx, statementPause) // the next page reports a cancellation
		paused += time.Since(pausedAt)
		return pacedPage
	})
	return window, time.Since(began) - paused, err
}

type deletionPace struct {
	batchSize int
	pause     time.Duration // after each batch
}

// paceDeletions returns the pace for one pass over some tables. caughtUp means that no further rows are waiting.
//
// 10,000 rows are spread over 8 s, which has room for 400 pauses, so a batch has 26 rows. 16,000 rows get 5 s and
// batches of 65.
func paceDeletions(rows, tables int, caughtUp bool) deletionPace {
	spread := catchUpSpread
	if caughtUp {
		// Beyond lightWindow, the spread shrinks in proportion to the rows, until it reaches heavySpread.
		shrunk := lightSpread * lightWindow / time.Duration(max(rows, lightWindow))
		spread = max(heavySpread, shrunk)
	}

	pauses := int(spread / statementPause)
	size := min(max(rows/pauses+1, minWorkerBatch), maxWorkerBatch)
	batches := rows/size + max(tables, 1) // each table may end with an incomplete one
	return deletionPace{batchSize: size, pause: min(statementPause, spread/time.Duration(batches))}
}
