package producer

import (
	"encoding/binary"
	"hash/crc32"
	"math/bits"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
)

// encoder writes Produce requests in versions 3 to 7, which have the same layout. It encodes directly from the
// messages, and allocates nothing once its buffers have grown.
type encoder struct {
	request []byte
	records []byte // of the current batch, waiting to be compressed
	compressor
}

// encoders is a pool so that an idle producer keeps no buffers.
var encoders = sync.Pool{New: func() any { return new(encoder) }}

const (
	produceTimeout    = 10 * time.Second
	transactionalFlag = 0x10 // in a batch's attributes
	batchFormat       = 2    // the "magic" byte of a batch
	batchPrefixBytes  = 12   // a batch's base offset and size, which that size does not count
)

// appendRequest appends the body of a request. The batches of a topic must be adjacent. The layout is:
//
//	transactional ID, acks, timeout, number of topics
//	for each topic:     name, number of partitions
//	for each partition: index, size of the batch, batch
func (e *encoder) appendRequest(dst []byte, cfg *Config, batches []*batch) []byte {
	if cfg.TransactionalID == "" {
		dst = appendInt16(dst, -1) // a null string
	} else {
		dst = appendString(dst, cfg.TransactionalID)
	}
	dst = appendInt16(dst, int16(sarama.WaitForAll))
	dst = appendInt32(dst, int32(produceTimeout.Milliseconds()))

	topicCountAt := len(dst)
	topicCount := 0
	dst = appendInt32(dst, 0) // filled in below
	for len(batches) > 0 {
		// The first n batches are those of one topic.
		topic := batches[0].partition.topic
		n := 1
		for n < len(batches) && batches[n].partition.topic == topic {
			n++
		}
		dst = appendString(dst, topic)
		dst = appendInt32(dst, int32(n))
		for _, b := range batches[:n] {
			dst = appendInt32(dst, b.partition.index)
			dst = appendInt32(dst, 0) // the size, filled in below
			start := len(dst)
			dst = e.appendBatch(dst, cfg, b)
			binary.BigEndian.PutUint32(dst[start-4:], uint32(len(dst)-start))
		}
		batches = batches[n:]
		topicCount++
	}
	binary.BigEndian.PutUint32(dst[topicCountAt:], uint32(topicCount))
	return dst
}

// appendBatch appends a record batch in format 2 (KIP-98). The header depends on the compressed records, so its
// space is reserved first and filled in last.
func (e *encoder) appendBatch(dst []byte, cfg *Config, b *batch) []byte {
	start := len(dst)
	dst = append(dst, make([]byte, topics.BatchOverhead)...)

	// b.rule gives each record's timestamp. It may replace one that is outside the topic's limits.
	first := b.rule.apply(&b.records[0], b.created)
	newest := first
	dst = beginCompressed(dst, cfg.Codec)
	e.records = e.records[:0]
	for i := range b.records {
		r := &b.records[i]
		at := b.rule.apply(r, b.created)
		newest = max(newest, at)
		e.records = appendRecord(e.records, r, at-first, int64(i))
		if len(e.records) >= blockBytes { // compress as the records come, so that e.records stays small
			dst, e.records = e.compressSome(dst, e.records, cfg.Codec)
		}
	}
	dst = e.compressRest(dst, e.records, cfg.Codec)

	attributes := int16(cfg.Codec)
	if cfg.TransactionalID != "" {
		attributes |= transactionalFlag
	}

	// Appending to header overwrites the reserved space in dst.
	header := dst[start:start]
	header = appendInt64(header, 0) // base offset, which the broker assigns
	header = appendInt32(header, int32(len(dst)-start-batchPrefixBytes))
	header = appendInt32(header, 0) // leader epoch
	header = append(header, batchFormat)
	header = appendInt32(header, 0) // checksum of all that follows, filled in below
	checkedFrom := start + len(header)
	header = appendInt16(header, attributes)
	header = appendInt32(header, int32(len(b.records)-1)) // last offset delta
	header = appendInt64(header, first)
	header = appendInt64(header, newest)
	header = appendInt64(header, b.id.ID)
	header = appendInt16(header, b.id.Epoch)
	header = appendInt32(header, b.sequence)
	appendInt32(header, int32(len(b.records))) // the last field, so the result is not needed

	checksum := crc32.Checksum(dst[checkedFrom:], crc32.MakeTable(crc32.Castagnoli))
	binary.BigEndian.PutUint32(dst[checkedFrom-4:], checksum)
	return dst
}

// appendRecord appends one record. The deltas are relative to the first record of the batch.
func appendRecord(dst []byte, r *record, timestampDelta, offsetDelta int64) []byte {
	if r.isCopy() { // its key, value and headers are already encoded
		fields := r.fields()
		return append(appendRecordHeader(dst, len(fields), timestampDelta, offsetDelta), fields...)
	}
	return appendFields(appendRecordHeader(dst, fieldsSize(r.message), timestampDelta, offsetDelta), r.message)
}

// appendRecordHeader appends what precedes a record's fields: its size, one byte of attributes, and the deltas.
func appendRecordHeader(dst []byte, fieldsSize int, timestampDelta, offsetDelta int64) []byte {
	dst = binary.AppendVarint(dst, int64(1+varintSize(timestampDelta)+varintSize(offsetDelta)+fieldsSize))
	dst = append(dst, 0) // no attributes
	return binary.AppendVarint(binary.AppendVarint(dst, timestampDelta), offsetDelta)
}

// fieldsSize returns how many bytes appendFields appends.
func fieldsSize(m *sink.Message) int {
	size := fieldSize(len(m.Key)) + fieldSize(len(m.Value)) + varintSize(int64(len(m.Headers)))
	for i := range m.Headers {
		size += fieldSize(len(m.Headers[i].Name)) + fieldSize(len(m.Headers[i].Value))
	}
	return size
}

// appendFields appends a record's key, value and headers.
func appendFields(dst []byte, m *sink.Message) []byte {
	dst = appendField(appendField(dst, m.Key), m.Value)
	dst = binary.AppendVarint(dst, int64(len(m.Headers)))
	for i := range m.Headers {
		h := &m.Headers[i]
		dst = append(binary.AppendVarint(dst, int64(len(h.Name))), h.Name...)
		dst = appendField(dst, h.Value)
	}
	return dst
}

// appendField appends a key or value. nil is written as null.
func appendField(dst, field []byte) []byte {
	if field == nil {
		return binary.AppendVarint(dst, -1)
	}
	return append(binary.AppendVarint(dst, int64(len(field))), field...)
}

// fieldSize returns the encoded size of a field of n bytes. Null is as long as empty.
func fieldSize(n int) int { return varintSize(int64(n)) + n }

// varintSize returns how many bytes binary.AppendVarint appends for v. That zigzag-encodes v (v<<1 ^ v>>63) and
// writes 7 bits per byte. The |1 gives zero one byte too.
func varintSize(v int64) int { return (bits.Len64(uint64(v<<1^v>>63)|1) + 6) / 7 }

func appendInt16(dst []byte, v int16) []byte { return binary.BigEndian.AppendUint16(dst, uint16(v)) }
func appendInt32(dst []byte, v int32) []byte { return binary.BigEndian.AppendUint32(dst, uint32(v)) }
func appendInt64(dst []byte, v int64) []byte { return binary.BigEndian.AppendUint64(dst, uint64(v)) }

func appendString(dst []byte, s string) []byte { return append(appendInt16(dst, int16(len(s))), s...) }
