// Package ends keeps the end of each partition of the event topics: the offset after the last event that Kafka has
// acknowledged there. Retention, compaction and new partitions never lower an offset, so a partition that is below its
// end has lost records.
//
// See docs/development/adr/0032-offsets.md.
package ends

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
)

// Topic has the ends of one topic.
type Topic struct {
	Name string
	// Series is a random number that names the topic's next loss, so that all who notice it give it the same name.
	Series uint32
	Ends   []int64 // by partition; 0 is unknown

	written int64 // higher for a topic that was written more recently
}

// End returns the end of a partition, or 0. t may be nil.
func (t *Topic) End(partition int32) int64 {
	if t == nil || int(partition) >= len(t.Ends) {
		return 0
	}
	return t.Ends[partition]
}

// Set has the ends of all topics. The zero value is empty.
type Set struct {
	topics map[string]*Topic
	writes int64
}

// Topic returns the ends of a topic, or nil. They must not be modified.
func (s *Set) Topic(name string) *Topic { return s.topics[name] }

// Names returns the topics that have ends, sorted.
func (s *Set) Names() []string { return slices.Sorted(maps.Keys(s.topics)) }

// Raise makes a partition's end at least end.
func (s *Set) Raise(topic string, partition int32, end int64) {
	t := s.topics[topic]
	if t == nil {
		t = &Topic{Name: topic}
		s.add(t)
		s.Renew(topic)
	}
	if missing := int(partition) + 1 - len(t.Ends); missing > 0 {
		t.Ends = append(t.Ends, make([]int64, missing)...)
	}
	s.writes++
	t.Ends[partition], t.written = max(t.Ends[partition], end), s.writes
}

// Lower makes a partition's end at most end.
func (s *Set) Lower(topic string, partition int32, end int64) {
	if t := s.topics[topic]; t.End(partition) > end {
		t.Ends[partition] = end
	}
}

// Renew gives a topic another Series.
func (s *Set) Renew(topic string) {
	if t := s.topics[topic]; t != nil {
		t.Series = rand.Uint32() //nolint:gosec // it only has to differ from the last one
	}
}

// Reset forgets the ends of a topic.
func (s *Set) Reset(topic string) { delete(s.topics, topic) }

func (s *Set) add(t *Topic) {
	if s.topics == nil {
		s.topics = map[string]*Topic{}
	}
	s.topics[t.Name] = t
}

// Append appends the stored form, and returns the result. It omits the topics that were written longest ago, if that
// would grow beyond limit bytes.
//
// The form is a list of topics, beginning with the one that was written last. Each has the length of its name, the name,
// the series, the number of partitions and their ends. The numbers are varints.
func (s *Set) Append(b []byte, limit int) []byte {
	lastWrittenFirst := func(a, b *Topic) int { return cmp.Compare(b.written, a.written) }
	for _, t := range slices.SortedFunc(maps.Values(s.topics), lastWrittenFirst) {
		before := len(b)
		b = append(binary.AppendUvarint(b, uint64(len(t.Name))), t.Name...)
		b = binary.AppendUvarint(b, uint64(t.Series))
		b = binary.AppendUvarint(b, uint64(len(t.Ends)))
		for _, end := range t.Ends {
			b = binary.AppendUvarint(b, uint64(end))
		}
		if len(b) > limit {
			b = b[:before]
		}
	}
	return b
}

// Parse decodes the result of Append.
func Parse(data []byte) (s Set, err error) {
	r := bytes.NewReader(data)
	number := func() uint64 {
		n, readErr := binary.ReadUvarint(r)
		err = cmp.Or(err, readErr)
		return n
	}
	length := func() int { return int(min(number(), uint64(r.Len())+1)) } // each element takes at least a byte
	for r.Len() > 0 && err == nil {
		name := make([]byte, length())
		_, readErr := io.ReadFull(r, name)
		err = cmp.Or(err, readErr)
		t := &Topic{Name: string(name), Series: uint32(number()), written: -int64(len(s.topics))}
		t.Ends = make([]int64, length())
		for i := range t.Ends {
			t.Ends[i] = int64(number())
		}
		s.add(t)
	}
	if err != nil {
		return Set{}, errors.New("the ends are cut short")
	}
	return s, nil
}
