package pipeline

import (
	"time"

	"github.com/outboxd/outboxd/internal/deadletter/parking"
)

// suspicionTime limits a suspicion where round trips are slow, or the topic has few events.
const suspicionTime = time.Minute

// suspectTopics has the topics whose events the broker rejects for a reason that the sink cannot foresee.
//
// Such a rejection ends the session, and the events in flight are sent twice. If a topic causes that a second time, its
// events are sent alone, which is slow, but lets the session survive further rejections. The topic returns to batches
// after parking.LongAloneRun events, or suspicionTime, without one. The first rejection is forgotten in the same way.
//
// Like the rejectionHistory it outlives sessions, and needs no lock.
type suspectTopics map[string]*suspicion

type suspicion struct {
	isolated bool      // otherwise the topic is only watched for a second rejection
	events   int       // since the last rejection
	since    time.Time // of the first of those, so that the time of a hold or a restart does not count
}

// endedSession records that a rejection in topic has ended a session.
func (s suspectTopics) endedSession(topic string) { s[topic] = &suspicion{isolated: s[topic] != nil} }

// renew restarts the count when the next session has reached that rejection, which can be many events later.
func (s suspectTopics) renew(topic string) {
	s[topic] = &suspicion{isolated: s[topic] != nil && s[topic].isolated}
}

// isolate starts or prolongs the time in which the events of topic are sent alone.
func (s suspectTopics) isolate(topic string) { s[topic] = &suspicion{isolated: true} }

// acquit ends any suspicion of topic.
func (s suspectTopics) acquit(topic string) { delete(s, topic) }

// nextIsAlone counts an event of topic, and reports whether it must be sent alone.
func (s suspectTopics) nextIsAlone(topic string) bool {
	suspect := s[topic]
	if suspect == nil {
		return false
	}
	if suspect.events == 0 {
		suspect.since = time.Now()
	}
	suspect.events++
	if suspect.events > parking.LongAloneRun || time.Since(suspect.since) > suspicionTime {
		s.acquit(topic)
		return false
	}
	return suspect.isolated
}
