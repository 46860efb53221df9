package producer

import (
	"encoding/binary"
	"sync"
	"time"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
)

// record is a queued message. It either points to the caller's message, or holds an encoded copy of it.
//
// Copies save memory when many partitions are in use. A sink.Message takes about twice the memory of its bytes, and
// the caller can free it only when its whole request is acknowledged. The buffer then has room for only a few records
// per partition, which makes batches small. A copy takes half as much, and is freed with its batch.
type record struct {
	message *sink.Message // nil for a copy
	request *Request
	copied  []byte // see the layout below
}

func (r *record) isCopy() bool { return r.message == nil }

// The offsets within a copy. A fixed header is followed by the fields (key, value and headers, encoded as in a batch),
// the event ID (encoded like a key), and the table's name, which takes the rest.
const (
	offsetTimestamp  = 0  // 8 bytes, in milliseconds
	offsetIndex      = 8  // 4 bytes: the index of the message in its request
	offsetFieldsSize = 12 // 4 bytes: the size of the fields
	offsetIsDefault  = 16 // 1 byte: 1 if outboxd chose the timestamp
	offsetFields     = 17
)

const (
	minCopyPartitions  = 200     // with fewer partitions in use, messages are not copied
	maxCopyAverageSize = 1 << 10 // nor are they if their average size in bytes is larger
)

// DecideCopying reports whether msgs should be published with Request.Copy. It also stores the answer in p.copying,
// which raises the buffer's limit while copies are in use.
func (p *Producer) DecideCopying(msgs []sink.Message) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.copying = p.shouldCopy(msgs)
	return p.copying
}

// shouldCopy reports whether copying msgs is both worthwhile and possible. p.mu is held.
func (p *Producer) shouldCopy(msgs []sink.Message) bool {
	underLoad := p.bufferedBytes >= minBufferBytes/4
	if p.partitions.count < minCopyPartitions || !underLoad {
		return false
	}

	bytes := 0
	for i := range msgs {
		m := &msgs[i]
		if m.Pinned {
			return false // its offset is written to the caller's message
		}
		if (i == 0 || m.Topic != msgs[i-1].Topic) && p.partitions.byTopic[m.Topic] == nil {
			return false // it may be held until its topic exists, and has no partition until then
		}
		bytes += m.Size()
	}
	return bytes <= len(msgs)*maxCopyAverageSize
}

// copyMessage returns a copy of m, the message at index in its request, in the partition's memory.
func (part *partition) copyMessage(m *sink.Message, index int) []byte {
	fields := fieldsSize(m)
	size := offsetFields + fields + fieldSize(len(m.ID)) + len(m.Table)
	at := m.Timestamp
	if at.IsZero() {
		at = time.Now()
	}

	copied := part.allocate(size)
	copied = appendInt64(copied, at.UnixMilli())
	copied = appendInt32(copied, int32(index))
	copied = appendInt32(copied, int32(fields))
	copied = append(copied, 0)
	if hasDefaultTimestamp(m) {
		copied[offsetIsDefault] = 1
	}
	copied = appendFields(copied, m)
	copied = appendField(copied, m.ID)
	return append(copied, m.Table...)
}

// chunkDataBytes makes a chunk take 2 KiB, with next, used and the allocator's header, which have 8 bytes each.
const chunkDataBytes = 2<<10 - 24

// chunk is reusable memory for the copies of one partition.
type chunk struct {
	next *chunk
	used int
	data [chunkDataBytes]byte
}

var chunks = sync.Pool{New: func() any { return new(chunk) }}

// allocate returns an empty slice with capacity n, for a record that is about to be queued.
func (part *partition) allocate(n int) []byte {
	if n > chunkDataBytes {
		return make([]byte, 0, n)
	}
	c := part.chunks
	if c == nil || c.used+n > chunkDataBytes {
		c = chunks.Get().(*chunk)
		c.next = part.chunks
		part.chunks = c
	}
	c.used += n
	return c.data[c.used-n : c.used-n : c.used]
}

// recycle frees c, which may be nil, and the chunks after it.
func (c *chunk) recycle() {
	for c != nil {
		next := c.next
		c.next = nil
		c.used = 0
		chunks.Put(c)
		c = next
	}
}

// fields returns the encoded key, value and headers of a copy.
func (r *record) fields() []byte {
	size := binary.BigEndian.Uint32(r.copied[offsetFieldsSize:])
	return r.copied[offsetFields:][:size]
}

// size returns an upper bound on the record's uncompressed size in a batch.
func (r *record) size() int {
	if !r.isCopy() {
		return topics.EncodedSize(r.message)
	}
	return topics.RecordOverhead + len(r.fields())
}

// timestamp returns the record's timestamp in milliseconds. It uses fallback for a message without one; a copy always
// has one.
func (r *record) timestamp(fallback time.Time) int64 {
	switch {
	case r.isCopy():
		return int64(binary.BigEndian.Uint64(r.copied[offsetTimestamp:]))
	case r.message.Timestamp.IsZero():
		return fallback.UnixMilli()
	}
	return r.message.Timestamp.UnixMilli()
}

// hasDefaultTimestamp reports whether outboxd chose the timestamp, and may therefore replace it.
func (r *record) hasDefaultTimestamp() bool {
	if r.isCopy() {
		return r.copied[offsetIsDefault] == 1
	}
	return hasDefaultTimestamp(r.message)
}

func hasDefaultTimestamp(m *sink.Message) bool { return m.Timestamp.IsZero() || m.DefaultTimestamp }

// asMessage returns the record's message. If the record is a copy, it decodes a new message from it.
func (r *record) asMessage(topic string) *sink.Message {
	if !r.isCopy() {
		return r.message
	}

	// Each call of varint or field consumes the start of rest.
	rest := r.copied[offsetFields:]
	varint := func() int {
		v, n := binary.Varint(rest)
		rest = rest[n:]
		return int(v)
	}
	field := func() (b []byte) {
		if n := varint(); n >= 0 {
			b = rest[:n:n]
			rest = rest[n:]
		}
		return b
	}

	m := &sink.Message{Topic: topic, Timestamp: time.UnixMilli(r.timestamp(time.Time{}))}
	m.Key = field()
	m.Value = field()
	headerCount := varint()
	for range headerCount {
		name := string(field())
		m.Headers = append(m.Headers, sink.Header{Name: name, Value: field()})
	}
	m.ID = field()
	m.Table = string(rest)
	if r.hasDefaultTimestamp() {
		m.DefaultTimestamp = true
	}
	return m
}

func (r *record) unanswered(topic string, partition int32) sink.Unanswered {
	return sink.Unanswered{Topic: topic, Partition: partition, ID: cmdline.EventID(r.asMessage(topic).ID)}
}

// rejectedMessage returns the message to which a rejection of r refers. p.mu is held.
//
// The caller of Publish tells which message was rejected from its place in the batch (see sink.Copier). The original of
// a copy is gone, so rejectedMessage recreates Request.Batch, and restores the message at its old index.
func (p *Producer) rejectedMessage(r *record, topic string) *sink.Message {
	m := r.asMessage(topic)
	if !r.isCopy() {
		return m
	}
	if _, open := p.openRequests[r.request]; !open {
		return m // the request is done, and its callback may be reading Batch
	}

	if r.request.Batch == nil {
		r.request.Batch = make([]sink.Message, r.request.messages)
	}
	index := binary.BigEndian.Uint32(r.copied[offsetIndex:])
	restored := &r.request.Batch[index]
	*restored = *m
	return restored
}
