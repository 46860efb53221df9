package evidence

import "slices"

// EndsOf returns the end of each partition of a topic, or nil if none is known.
func (r *Recorder) EndsOf(topic string) []int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if t := r.state.offsets.ends.Topic(topic); t != nil {
		return slices.Clone(t.Ends)
	}
	return nil
}
