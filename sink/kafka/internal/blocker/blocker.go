// Package blocker holds the reason why a part of the Kafka sink is stalled, for the status report.
package blocker

import (
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
)

// LongWait is how long a request may go unanswered before the wait is reported.
const LongWait = 5 * time.Second

// BrokersFix is the advice for brokers or partition leaders that cannot be reached.
var BrokersFix = fault.Do("Check that the brokers are running and reachable from this host at their advertised addresses, and that every partition has a leader.")

// ConnectionFix returns the fix that err carries, or else fallback. A connection can fail because of outboxd's own
// settings, such as an outdated CA file, and then the brokers need no attention.
//
// The result then has that cause as its headline, with which the status and the log begin.
func ConnectionFix(err error, fallback fault.Advice) fault.Advice {
	if cause := display.Cause(err); len(cause.Fix) > 0 {
		return cause
	}
	return fallback
}

// Reason describes what events are waiting for and what an operator can do about it.
type Reason struct {
	What string
	Fix  fault.Advice
}

// Slot holds the current Reason, if any. It is safe for concurrent use.
type Slot struct{ current atomic.Pointer[Reason] }

// Set replaces the reason. It reports whether the slot was empty, so that callers log a stall once.
func (s *Slot) Set(what string, fix fault.Advice) (first bool) {
	return s.current.Swap(&Reason{what, fix}) == nil
}

// Clear empties the slot and reports whether it held a reason.
func (s *Slot) Clear() bool { return s.current.Swap(nil) != nil }

// Get returns the reason, or nil.
func (s *Slot) Get() *Reason { return s.current.Load() }
