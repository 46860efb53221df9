package producer

import (
	"errors"
	"time"

	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
)

// batch is a partition's unacknowledged record batch. Every attempt sends the same records and sequence number, so the
// broker can recognize a batch that it already has.
//
// It is guarded by Producer.mu, except that its sender uses the first two groups of fields without the lock.
type batch struct {
	// While the batch is in flight, its sender reads these without the lock.
	partition       *partition
	records         []record
	bytes           int // upper bound on the records' uncompressed size
	created         time.Time
	id              ID // the producer ID and epoch
	sequence        int32
	oldestTimestamp int64         // lower bound on the records' timestamps, in milliseconds
	rule            timestampRule // says which timestamps the last attempt replaced

	// While the batch is in flight, only its sender uses these, and without the lock.
	result     error // of the last attempt
	baseOffset int64

	chunks             *chunk // memory that only this batch's copied records use; recycled with the batch
	endBefore          int64  // see sink.Acknowledgement
	awaitsSender       bool   // waiting for its sender, as opposed to in flight or backing off
	inFlight           bool
	inDoubt            bool // an earlier attempt may have been appended to the log
	duplicatesReported bool // reportPossibleDuplicates has been called
	retries            backoff
	lastErr            error
	rejectedSince      time.Time // start of the current run of rejections
}

// cutBatch moves as many queued records as fit into the partition's next batch. p.mu is held.
func (p *Producer) cutBatch(part *partition, now time.Time) *batch {
	limit := p.cfg.MaxMessageBytes - topics.BatchOverhead
	if part.batchLimit > 0 { // the broker has rejected a batch as too large
		limit = min(limit, part.batchLimit)
	}
	n := len(part.queue)
	bytes := part.queueBytes
	if bytes > limit {
		n, bytes = fittingPrefix(part.queue, limit)
	}

	part.batch = part.newBatch(part.queue[:n:n], bytes, part.queueOldest, now)
	if p.ends != nil {
		part.batch.endBefore = p.ends.End(part.topic, part.index)
	}
	part.queue = part.queue[n:]
	part.queueBytes -= bytes
	p.queuedBytes -= bytes

	// Only a batch that takes the whole queue may recycle the chunks. Otherwise they also hold records that are still
	// queued, so they are left to the garbage collector.
	if len(part.queue) == 0 {
		part.queue = nil
		part.queueHint = n + n/4 // the capacity of the next queue
		part.batch.chunks = part.chunks
	}
	part.chunks = nil
	return part.batch
}

// fittingPrefix returns how many of the first records fit in limit bytes, and their size.
// The first record is always included, even if it is larger.
func fittingPrefix(records []record, limit int) (n, bytes int) {
	for ; n < len(records); n++ {
		size := records[n].size()
		if n > 0 && bytes+size > limit {
			break
		}
		bytes += size
	}
	return n, bytes
}

// newestTimestamp returns the latest timestamp that the last attempt sent.
func (b *batch) newestTimestamp() time.Time {
	var newest int64
	for i := range b.records {
		newest = max(newest, b.rule.apply(&b.records[i], b.created))
	}
	return time.UnixMilli(newest)
}

// producerStateLifetime is how long a broker can be relied on to remember a producer: half the default
// producer.id.expiration.ms. Brokers count from the newest timestamp in the producer's last batch, which is a commit
// time and can be far in the past.
const producerStateLifetime = 12 * time.Hour

// resendMayDuplicate reports whether the broker may fail to recognize a resend of b, whose Produce request has failed
// with err. The failure may mean that the broker has restarted, and then it may have forgotten an old producer.
func (b *batch) resendMayDuplicate(err error, now time.Time) bool {
	isOld := now.Sub(b.newestTimestamp()) > producerStateLifetime || now.Sub(b.created) > producerStateLifetime
	// errMuted rules out a restart: the producer itself closed a throttled connection, just after a response.
	return isOld && !errors.Is(err, errMuted)
}

// setOffsets sets Message.Behind, the offset after each message, from the batch's base offset. Touching every message
// is measurably slow, so it does so only for pinned messages.
func (b *batch) setOffsets(base int64) {
	first := b.records[0].message // nil if the producer has copied the message, which it never does to a pinned one
	if base < 0 || first == nil || !first.Pinned {
		return
	}
	for i := range b.records {
		if m := b.records[i].message; m != nil {
			m.Behind = base + int64(i) + 1
		}
	}
}
