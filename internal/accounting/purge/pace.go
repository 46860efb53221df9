package purge

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
)

// A statement that takes a core for tens of milliseconds delays the application's commits and the stream's events. So a
// Worker's statements are small, and a pause follows each.
const (
	statementPause = 20 * time.Millisecond
	pacedPage      = 1000
)

// readPaced reads a window of about limit rows, or what it can in windowTime. cost is the time without the pauses.
//
// A sweep passes over young rows, but not over all of them: after an empty page, for which the source has examined many
// times pacedPage rows, it stops at the next one. Any old row beyond is left to a later sweep.
func readPaced(ctx context.Context, t *table, q database.CandidateQuery, limit int) (window database.CandidatePage, cost time.Duration, _ error) {
	began := time.Now()
	var paused time.Duration
	var earlierRows int
	q.Limit = pacedPage
	window, err := t.readWindow(ctx, &q, func(rows int) bool {
		q.StopAtYoung = q.StopAtYoung || rows == earlierRows
		earlierRows = rows
		if rows >= limit || time.Since(began)-paused >= windowTime {
			return false
		}
		pausedAt := time.Now()
		_ = retry.Sleep(ctx, statementPause) // the next page reports a cancellation
		paused += time.Since(pausedAt)
		return true
	})
	return window, time.Since(began) - paused, err
}
