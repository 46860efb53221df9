package kafka

import (
	"github.com/outboxd/outboxd/internal/cmdline"
	"github.com/outboxd/outboxd/sink"
)

// Oldest implements sink.OldestInFlightReporter: the first record of the batch that was first sent
// before all others. When none is on the wire, one of a partition without a leader.
func (s *Sink) Oldest() (sink.Unanswered, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var oldest *batch
	var leaderless *partition
	for _, partitions := range s.partitions {
		for _, p := range partitions {
			switch {
			case p.flight != nil && (oldest == nil || p.flight.first.Before(oldest.first)):
				oldest = p.flight
			case p.flight == nil && len(p.queue) > 0 && p.link == nil:
				leaderless = p
			}
		}
	}
	for topic, a := range s.absent { // those of others pass it, so it has been here longest
		if len(a.queue) > 0 {
			return unanswered(&partition{topic: topic, index: -1}, a.queue[0]), true
		}
	}
	switch {
	case oldest != nil:
		u := unanswered(oldest.partition, oldest.pending[0])
		u.Since, u.Tries = oldest.first, oldest.tries
		if oldest.why != nil {
			u.Err = oldest.why.Error()
		}
		return u, true
	case leaderless != nil:
		u := unanswered(leaderless, leaderless.queue[0])
		u.Tries = leaderless.pause.tries
		return u, true
	}
	return sink.Unanswered{}, false
}

func unanswered(p *partition, first pending) sink.Unanswered {
	return sink.Unanswered{Topic: p.topic, Partition: p.index, ID: cmdline.EventID(first.message.ID)}
}
