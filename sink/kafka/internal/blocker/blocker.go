// Package blocker holds the reason why a part of the Kafka sink is stalled, for the status report.
package blocker

import (
	"sync/atomic"
	"time"
)

// LongWait is how long a request may go unanswered before the wait is reported.
const LongWait = 5 * time.Second

// BrokersFix is the advice for brokers or partition leaders that cannot be reached.
const BrokersFix = "Check that the brokers are running and reachable from this host at their advertised addresses, and that every partition has a leader."

// Reason describes what events are waiting for and what an operator can do about it. Fix is whole sentences.
type Reason struct{ What, Fix string }

// Slot holds the current Reason, if any. It is safe for concurrent use.
type Slot struct{ current atomic.Pointer[Reason] }

// Set replaces the reason. It reports whether the slot was empty, so that callers log a stall once.
func (s *Slot) Set(what, fix string) (first bool) { return s.current.Swap(&Reason{what, fix}) == nil }

// Clear empties the slot and reports whether it held a reason.
func (s *Slot) Clear() bool { return s.current.Swap(nil) != nil }

// Get returns the reason, or nil.
func (s *Slot) Get() *Reason { return s.current.Load() }
