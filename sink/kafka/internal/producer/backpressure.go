package producer

import (
	"context"
	"time"
)

// Bounds on bufferLimit.
const (
	minBufferBytes = 2 << 20
	maxBufferBytes = 16 << 20
)

// bufferLimit bounds the bytes that are queued or in flight for responsive brokers. It is twice BatchBytes, so that
// one request fills while another is in flight. More raises throughput only with many partitions or slow brokers, and
// costs memory. p.mu is held.
func (p *Producer) bufferLimit() int {
	if p.throttling.bufferShrunk { // after a long pause for a quota, sending less at once shortens the next
		return shrunkBufferBytes
	}
	limit := min(max(minBufferBytes, 2*p.cfg.BatchBytes), maxBufferBytes)
	if p.copying { // the buffer holds compact copies, which take half the memory of the caller's messages; see record
		limit *= 2
	}
	return limit
}

// WaitForRoom limits the memory of the records that Kafka has not acknowledged yet. It blocks while the buffer is full
// or a quota imposes a pause. It returns early if ctx ends or the producer stops. It also returns if the function given
// to SetGuard forbids sending: the buffer cannot drain then, and the caller must be able to leave Publish. The caller's
// messages are sent once sending is allowed again.
func (p *Producer) WaitForRoom(ctx context.Context) {
	for p.full() && p.MaySend() {
		timer := time.NewTimer(stuckAfter / 4) // poll, because nothing signals that a broker has become stuck
		select {
		case <-p.roomFreed:
		case <-timer.C:
		case <-p.stopped:
			return
		case <-ctx.Done():
			return
		}
		timer.Stop()
	}
}

// full reports whether Publish must wait, because the buffer is full or a quota imposes a pause.
//
// Suppose that broker 1 hangs, and its records fill the buffer. If they counted, nothing more would be published to
// broker 2. So the records of stuck partitions count only if every broker is stuck. They cannot pile up without end,
// because the pipeline has limits of its own.
func (p *Producer) full() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.paused(now) {
		return true
	}
	if p.bufferedBytes < p.bufferLimit() {
		return false
	}
	for _, s := range p.senders {
		if !s.stuck(now) {
			return p.movingBytes(now) >= p.bufferLimit()
		}
	}
	return true // every broker is stuck
}

// movingBytes returns the buffered bytes of the partitions that make progress: they have a leader that responds, and
// are not retrying a batch. p.mu is held.
func (p *Producer) movingBytes(now time.Time) int {
	total := 0
	for part := range p.partitions.all() {
		responsive := part.sender != nil && !part.sender.stuck(now)
		retrying := part.batch != nil && part.batch.retries.attempts > 0
		if responsive && !retrying {
			total += part.bufferedBytes()
		}
	}
	return total
}
