package sink

import "time"

// Pacer is an optional interface of a Sink that delays requests, for a quota or to spare its brokers. Its methods may be
// called from any goroutine and do not block.
type Pacer interface {
	// Throttle returns the pause that ends last among those that brokers have asked for. It returns nil if no pause is
	// in effect or has ended recently.
	Throttle() *Throttle
	// SetDraining tells the sink whether its caller has stopped reading, and has limited time to wait for what it has
	// read.
	SetDraining(draining bool)
	// AnnounceWaits promises that the caller calls ExpectWait before it waits for acknowledgements. Only then does the
	// sink delay frequent requests. Otherwise the delay could slow down a caller that waits for each request.
	AnnounceWaits()
	// ExpectWait tells the sink that its caller publishes nothing more until it has the acknowledgements.
	ExpectWait()
	// SetCaughtUp tells the sink whether its caller has read to the end of the log. A backlog is worth larger batches.
	// Old timestamps alone do not prove one, because the database's clock may be wrong.
	SetCaughtUp(caughtUp bool)
}

// Throttle is a pause that a broker asked for.
type Throttle struct {
	Broker string // its address
	Pause  time.Duration
}
