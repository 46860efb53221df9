package marking

import (
	"sync"
	"time"

	"go.uber.org/zap"
)

// A rival is reported after rivalSightings that are at least sightingGap apart, and forgotten rivalMemory after the
// last one. Fewer can be an operator's UPDATE, or a sweep that has overtaken the queue.
const (
	rivalSightings = 3
	sightingGap    = time.Minute
	rivalMemory    = 10 * time.Minute
)

// rival notices another program that marks new rows, which is most likely a poller that publishes them too. It is safe
// for concurrent use.
type rival struct {
	log *zap.Logger

	mu              sync.Mutex
	sightings       int
	counted, latest time.Time // the last sighting that was counted, and the last of all
}

// sighted notes that a fresh row of a table was found marked.
func (r *rival) sighted(table string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.latest) > rivalMemory {
		r.sightings = 0
	}
	r.latest = now
	if now.Sub(r.counted) < sightingGap {
		return
	}
	r.counted = now
	r.sightings++
	if r.sightings == rivalSightings {
		r.log.Warn("something else marks new rows as sent; no event is lost, but if it is a poller, events are published twice and out of order",
			zap.String("table", table), zap.String("fix", "Stop the poller, and keep deployments and schedulers from starting it again."))
	}
}

// lastSeen returns the time of the last sighting, or zero if there is no rival to report.
func (r *rival) lastSeen(now time.Time) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sightings < rivalSightings || now.Sub(r.latest) > rivalMemory {
		return time.Time{}
	}
	return r.latest
}
