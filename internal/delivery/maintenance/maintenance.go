// Package maintenance has what purging and marking share: a database session that is opened on demand, a last
// comparison of delivered rows with Kafka ([Screen]), and a loop that retries after every failure, because a failing
// worker must not make the process stop publishing.
package maintenance

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source"
)

// Session holds a source.Maintenance while it is open. The zero value is closed. It belongs to one goroutine.
type Session struct {
	current  source.Maintenance
	openedAt time.Time
}

// Open calls open, unless the session is open already.
func (s *Session) Open(ctx context.Context, open func(context.Context) (source.Maintenance, error)) error {
	if s.IsOpen() {
		return nil
	}
	opened, err := open(ctx)
	if err != nil {
		return err
	}
	s.current = opened
	s.openedAt = time.Now()
	return nil
}

// IsOpen reports whether Open has succeeded since the last Close.
func (s *Session) IsOpen() bool { return s.current != nil }

// Age returns how long an open session has been open.
func (s *Session) Age() time.Duration { return time.Since(s.openedAt) }

// Tables returns the tables of an open session. They are valid until it is closed.
func (s *Session) Tables() []source.MaintainedTable { return s.current.Tables() }

// Close closes the session if it is open. It can be opened again.
func (s *Session) Close() {
	if s.IsOpen() {
		s.current.Close()
		s.current = nil
	}
}

// NewBackoff returns the delays between attempts that may each read a whole table or validate a position.
func NewBackoff() retry.Backoff { return retry.NewBackoff(time.Second, 30*time.Second) }

// Job is work that is repeated. All fields must be set.
type Job struct {
	// Pass does the work once. If it succeeds, it returns when the next pass is due.
	Pass func(ctx context.Context) (next time.Time, err error)
	// Succeeded or Failed follows each pass, unless the context has ended.
	Succeeded func()
	Failed    func(error)
}

// Repeat runs passes until ctx ends. The delay after a failed pass grows until one succeeds.
func Repeat(ctx context.Context, job Job) {
	backoff := NewBackoff()
	for {
		next, err := job.Pass(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			job.Failed(err)
			next = time.Now().Add(backoff.Next())
		default:
			job.Succeeded()
			backoff.Reset()
		}
		if retry.Sleep(ctx, time.Until(next)) != nil {
			return
		}
	}
}
