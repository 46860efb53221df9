// Package maintenance has what purging and marking share: one database [Session], a last
// comparison of delivered rows with Kafka ([CompareFunc]), and a loop that retries after every failure, because a
// failing worker must not make the process stop publishing.
package maintenance

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
)

// NewBackoff returns the delays between attempts that may each read a whole table or validate a position.
func NewBackoff() retry.Backoff { return retry.NewBackoff(time.Second, 30*time.Second) }

// Job is work that is repeated. All fields must be set.
type Job struct {
	Session *Session // on which Pass works
	// Pass does the work once. If it succeeds, it returns when the next pass is due.
	Pass func(ctx context.Context) (next time.Time, err error)
	// Succeeded or Failed follows each pass, unless the context has ended or the pass is repeated at once.
	Succeeded func()
	Failed    func(error)
}

// Repeat runs passes until ctx ends. The delay after a failed pass grows until one succeeds.
//
// The first failure is not reported, because the session may only be out of date: a proxy has closed it while it was
// idle, or a migration has changed a table. That pass is repeated at once.
func Repeat(ctx context.Context, job Job) {
	backoff := NewBackoff()
	failing := false
	for {
		next, err := job.Pass(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil && !failing:
			job.Session.Expire()
			next = time.Now()
		case err != nil:
			job.Session.Expire()
			job.Failed(err)
			next = time.Now().Add(backoff.Next())
		default:
			job.Succeeded()
			backoff.Reset()
		}
		failing = err != nil
		if retry.Sleep(ctx, time.Until(next)) != nil {
			return
		}
	}
}
