package evidence

import "slices"

// HasDelivered reports whether a topic is known to have acknowledged events. After its deletion, that holds until a
// recovery or an operator has dealt with the loss.
func (r *Recorder) HasDelivered(topic string) bool { return AnyEnd(r.EndsOf(topic)) }

// AnyEnd reports whether the end of one of a topic's partitions is known.
func AnyEnd(ends []int64) bool {
	return slices.ContainsFunc(ends, func(end int64) bool { return end > 0 })
}

// EndsOf returns the end of each partition of a topic, or nil if none is known.
func (r *Recorder) EndsOf(topic string) []int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if t := r.state.offsets.ends.Topic(topic); t != nil {
		return slices.Clone(t.Ends)
	}
	return nil
}
