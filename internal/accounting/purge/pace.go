package purge

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
)

// A turnFunc runs a call on the session when its turn has come.
type turnFunc func(ctx context.Context, call func() error) error

// inTurns returns the turnFunc of a command, which compares some rows while it deletes others. Once an error has made
// the session unusable, every call returns that error.
func inTurns(session database.Maintenance) turnFunc {
	var mu sync.Mutex
	var fatal error
	return func(_ context.Context, call func() error) error {
		mu.Lock()
		defer mu.Unlock()
		if fatal != nil {
			return fatal
		}
		err := call()
		if err != nil && !errors.Is(err, database.ErrLockTimeout) && !session.Survives(err) {
			fatal = err
		}
		return err
	}
}

// A statement that takes a core for tens of milliseconds delays the application's commits and the stream's events. So a
// Worker's statements are small, and a rest as long as each follows it. A busy server thus gets longer rests.
const (
	pacedPage = 1000
	// pacedRead is the number of payloads in a statement. Both the server and this process work on them at once.
	pacedRead = 250
)

// pacer gives a Worker's calls their rests.
type pacer struct{ restsUntil time.Time }

// turn is a turnFunc.
func (p *pacer) turn(ctx context.Context, call func() error) error {
	if err := retry.Sleep(ctx, time.Until(p.restsUntil)); err != nil {
		return err
	}
	began := time.Now()
	if err := call(); err != nil {
		return err // a failed pass has its own delay
	}
	p.restsUntil = time.Now().Add(time.Since(began))
	return nil
}

// readPaced reads a window of about limit rows, or what it can in windowTime. cost is the time without the rests.
//
// A sweep passes over young rows, but not over all of them: after an empty page, for which the source has examined many
// times pacedPage rows, it stops at the next one. Any old row beyond is left to a later sweep.
func readPaced(ctx context.Context, t *table, q database.CandidateQuery, limit int) (window database.CandidatePage, cost time.Duration, _ error) {
	earlierTime, earlierRows := t.listingTime, 0
	q.Limit = pacedPage
	window, err := t.readWindow(ctx, &q, func(rows int) bool {
		q.StopAtYoung = q.StopAtYoung || rows == earlierRows
		earlierRows = rows
		return rows < limit && t.listingTime-earlierTime < windowTime
	})
	return window, t.listingTime - earlierTime, err
}
