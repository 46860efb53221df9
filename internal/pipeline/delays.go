package pipeline

import (
	"time"

	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// dueSoonError stops routing at a delayed row for which the stream waits. It is no rejection.
type dueSoonError struct{ due time.Time }

func (e dueSoonError) Error() string { return "the next event is due at " + e.due.Format(time.RFC3339) }

// routeOrDelay is Route, except that a row which is due within MaxDelay ends it with a dueSoonError.
//
// If the row can be parked instead, that time counts from its commit. Say that a thousand rows are committed together,
// and are due a second apart. Each is due soon when the stream reaches it, so all other events would wait for the last.
func (c *Config) routeOrDelay(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
	routed, err := c.Route(rows, dst)
	if err == nil || !parking.IsNotDue(err) {
		return routed, err
	}
	from, commit := time.Now(), rows[len(routed)-len(dst)].Tx.CommitAt
	if c.OnReject == parking.Park && !commit.IsZero() && commit.Before(from) {
		from = commit
	}
	if due := asRefusal(err).Due; due.Sub(from) <= c.MaxDelay {
		return routed, dueSoonError{due}
	}
	return routed, err
}
