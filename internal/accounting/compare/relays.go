package compare

import "time"

// spanKey identifies a partition of one of the two relays.
type spanKey struct {
	side             int
	topic, partition int64
}

// The values of spanKey.side.
const (
	eventSide  = iota // the relay of AddRecordAsEvent
	recordSide        // the relay of AddRecord
)

// A span holds the offsets of a partition's first and last record that the other relay has too.
//
// A relay is a program that publishes an outbox, such as Debezium or outboxd. With Options.OtherRelay, a Comparison
// checks that two relays have published the same events: the records of one are added with AddRecordAsEvent, and those
// of the other with AddRecord. Either may have started later or be lagging, so a difference counts only within the
// range that both have.
//
// One relay has a b c d e, and the other has b d. The common range is b to d, so only c is missing. Event a is reported
// as expired, and e as pending.
type span struct{ first, last int64 }

// ExpireEvents is ExpireRecords for the relay of AddRecordAsEvent.
func (c *Comparison) ExpireEvents(topic string, partition int32, start int64) {
	c.starts[spanKey{eventSide, c.intern(topic), int64(partition)}] = start
}

// noteCommon extends the common range to an event that both relays have. It leaves out one that has expired since it
// was read, because the records after it may have expired before they were read.
func (c *Comparison) noteCommon(topic int64, event *expected, record *observed) {
	ofEvent, offset := offsetInRelay(event)
	ofRecord := spanKey{recordSide, topic, record.partition}
	if offset < c.starts[ofEvent] || record.offset < c.starts[ofRecord] {
		return
	}
	if event.at != 0 {
		c.extendTimeRange(time.UnixMicro(event.at))
	}
	c.extendSpan(ofEvent, offset)
	c.extendSpan(ofRecord, record.offset)
}

// offsetInRelay returns the partition and offset of a record that was added as an event. An event has no fields for
// them, so AddRecordAsEvent has stored the partition in partitionHash, and the offset in an imitated log position.
func offsetInRelay(event *expected) (_ spanKey, offset int64) {
	imitated, _ := parsePosition(event.position)
	return spanKey{eventSide, event.topicIndex, event.partitionHash}, int64(imitated.low)
}

// extendTimeRange makes c.oldest to c.newest, the times of the common events of all partitions, include at.
func (c *Comparison) extendTimeRange(at time.Time) {
	if at.After(c.newest) {
		c.newest = at
	}
	if c.oldest.IsZero() || at.Before(c.oldest) {
		c.oldest = at
	}
}

func (c *Comparison) extendSpan(partition spanKey, offset int64) {
	s, ok := c.spans[partition]
	if !ok {
		s = span{first: offset, last: offset}
	}
	c.spans[partition] = span{first: min(s.first, offset), last: max(s.last, offset)}
}

// classifyBySpan classifies a record that only one relay has. It returns Expired before the common range, Pending after
// it, and ifInside within it.
func (c *Comparison) classifyBySpan(ifInside Kind, partition spanKey, offset, atMicros int64) Kind {
	s, ok := c.spans[partition]
	switch {
	case !ok: // the relays have nothing in common in this partition
		return c.classifyByTime(ifInside, time.UnixMicro(atMicros))
	case offset < s.first:
		return Expired
	case offset > s.last:
		return Pending
	}
	return ifInside
}

// classifyByTime is like classifyBySpan, but the common range is c.oldest to c.newest. If no common event has a time,
// both are zero and the result is ifInside.
func (c *Comparison) classifyByTime(ifInside Kind, at time.Time) Kind {
	switch {
	case at.Before(c.oldest):
		return Expired
	case !c.newest.IsZero() && at.After(c.newest):
		return Pending
	}
	return ifInside
}
