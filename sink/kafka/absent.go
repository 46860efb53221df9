package kafka

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/sink"
)

// absent is a topic that does not exist, or that we may not see. Its messages wait
// here, in order, and those of other topics pass them. It is under Sink.mu.
type absent struct {
	queue []pending
}

// Pauses between looks for topics that are absent.
const (
	minSeek = 100 * time.Millisecond
	maxSeek = 5 * time.Second
)

// seek looks once for the topics of msgs that were not seen yet. One that is absent
// is looked for from then on by a goroutine of its own, until none is. It is called by
// the goroutine that publishes; the error is a refusal.
func (s *Sink) seek(msgs []sink.Message) error {
	for _, m := range s.topics.missing(msgs) {
		if s.waitsFor(m.Topic) {
			continue
		}
		there, err := s.topics.look(m)
		if err != nil {
			return err
		}
		if there {
			s.topics.known[m.Topic] = true
		} else {
			s.await(m.Topic)
		}
	}
	return nil
}

// waitsFor reports whether a topic is looked for already.
func (s *Sink) waitsFor(topic string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.partitions[topic] != nil { // it was found meanwhile
		s.topics.known[topic] = true
		return true
	}
	return s.absent[topic] != nil
}

// await has a topic looked for.
func (s *Sink) await(topic string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.absent[topic] = &absent{}
	if !s.seeking {
		s.seeking = true
		s.work.Go(s.seeker)
	}
}

// seeker is the goroutine that looks for topics.
func (s *Sink) seeker() {
	defer s.topics.missed.clear()
	pause, before := minSeek, 0
	for {
		if before == 0 { // what is asked of a topic for the first time is told at once
			s.tell()
		}
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
		case <-s.stop:
			timer.Stop()
			return
		}
		first := s.firstAbsent()
		if first == nil {
			return
		}
		for topic, of := range first {
			if !s.born(topic, of) {
				return
			}
		}
		s.tell()
		pause = min(2*pause, maxSeek)
		if len(first) != before {
			pause, before = minSeek, len(first)
		}
	}
}

// firstAbsent gives the first message of each topic that is absent; nil, and the
// seeker's end, when there is none.
func (s *Sink) firstAbsent() map[string]pending {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.absent) == 0 {
		s.seeking = false
		return nil
	}
	first := map[string]pending{}
	for topic, a := range s.absent {
		if len(a.queue) > 0 {
			first[topic] = a.queue[0]
		}
	}
	return first
}

// Found implements sink.TopicChecker. It makes the topic where that is allowed.
func (s *Sink) Found(_ context.Context, topic string) (bool, error) {
	return s.topics.look(&sink.Message{Topic: topic})
}

// born looks for a topic again, and lets its messages go when it is there. It reports
// false when that finished the sink.
func (s *Sink) born(topic string, first pending) bool {
	there, err := s.topics.look(first.message)
	if err == nil && there {
		err = s.adopt(topic)
	}
	if err != nil {
		s.fail(first.of, err)
		return false
	}
	return true
}

// adopt takes up a topic that is there, with what waited for it.
func (s *Sink) adopt(topic string) error {
	all, err := s.partitionsOf(topic)
	if err != nil {
		return nil // it is looked for again: it was there a moment ago
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.absent[topic]
	delete(s.absent, topic)
	s.partitions[topic] = all
	for i := range a.queue {
		m := a.queue[i].message
		if r := misplaced(m, len(all)); r != nil {
			r.Message = m
			return refused(m, r)
		}
	}
	for i := range a.queue {
		s.queue(s.route(a.queue[i].message), a.queue[i])
	}
	wake(s.room)
	return nil
}

// tell names what is waited for, for the status.
func (s *Sink) tell() {
	var topics []string
	s.mu.Lock()
	for topic := range s.absent {
		topics = append(topics, topic)
	}
	s.mu.Unlock()
	s.topics.tell(topics)
}

// partitionsOf makes a topic's partitions, with the count that it has now.
func (s *Sink) partitionsOf(topic string) ([]*partition, error) {
	ids, err := s.client.Partitions(topic)
	if err != nil {
		return nil, fmt.Errorf("look up topic %q: %w", topic, err)
	}
	all := make([]*partition, len(ids))
	for i := range all {
		all[i] = &partition{topic: topic, index: int32(i), id: s.id}
	}
	go s.learn(topic) // a request of its own; nothing waits for it, and the client's end ends it
	return all, nil
}

// attend sees to the topics of msgs before they are published. In a transaction
// nothing may pass an event that waits, for the commit takes the place along: there it
// waits itself, outside of the gate, so that a topic that is missing holds up no commit.
func (s *Sink) attend(ctx context.Context, msgs []sink.Message) error {
	if s.tx != nil {
		return s.topics.wait(ctx, s.stop, msgs)
	}
	return s.seek(msgs)
}
