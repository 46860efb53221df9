// Package quota connects the engine to a sink that delays requests, for a quota or to spare its brokers.
//
// The Kafka sink is public API and this is not, so it embeds a [Holder] instead of exporting methods.
package quota

import "time"

// Throttle is a pause that a broker asked for.
type Throttle struct {
	Broker string // its address
	Pause  time.Duration
}

// Sink is the part of a sink that limits its rate of requests. Its methods may be called from any goroutine and do not block.
type Sink interface {
	// Throttle returns the pause that ends last, or nil if none has ended recently.
	Throttle() *Throttle
	// SetDraining tells the sink whether its caller has stopped reading, and has limited time to wait for what it has read.
	SetDraining(draining bool)
	// AnnounceWaits promises that the caller uses ExpectWait. Only then does the sink space out frequent requests, which
	// would slow down a caller that waits for each one.
	AnnounceWaits()
	// ExpectWait tells the sink that its caller publishes nothing more until it has the acknowledgements.
	ExpectWait()
	// SetCaughtUp tells the sink whether its caller has read to the end of the log. Timestamps alone cannot tell a
	// backlog, which is worth larger batches, from a database whose clock is wrong.
	SetCaughtUp(caughtUp bool)
}

// Holder makes a Sink available to Of. It has no exported field or method, so embedding it adds none.
type Holder struct{ sink Sink }

// Hold returns the Holder of s.
func Hold(s Sink) Holder { return Holder{s} }

func (h Holder) heldSink() Sink { return h.sink }

// Of returns the Sink that sink holds, or nil.
func Of(sink any) Sink {
	if holder, ok := sink.(interface{ heldSink() Sink }); ok {
		return holder.heldSink()
	}
	return nil
}
