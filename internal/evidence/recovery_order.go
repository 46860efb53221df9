package evidence

import "github.com/outboxd/outboxd/internal/evidence/internal/ledger"

// recoveryOrder is where recoveries depart from the order in which an engine publishes. The JSON form is stored.
type recoveryOrder struct {
	Ahead bool `json:"ahead,omitempty"` // see PublishingAhead
}

// encode returns the stored form, or "" if there is nothing to store.
func (o *recoveryOrder) encode() string {
	if !o.Ahead {
		return ""
	}
	return ledger.JSON(o)
}

// PublishingAhead says whether the engine that a recovery starts next gets only rows whose Fate is PublishedAhead.
type PublishingAhead bool

func (f PublishingAhead) applyTo(s *State) { s.offsets.order.Ahead = bool(f) }

// PublishesAhead reports whether the loaded checkpoint is PublishingAhead. The events that were parked by then must
// neither hold back the engine's rows nor be released.
func (r *Recorder) PublishesAhead() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.offsets.order.Ahead
}
