package producer

import (
	"time"

	"go.uber.org/zap"
)

// A topic can limit how far a timestamp may be from the broker's clock, with message.timestamp.before.max.ms and
// message.timestamp.after.max.ms, or message.timestamp.difference.max.ms before Kafka 3.6. A backlog or
// a wrong database clock must not stop the stream there, so the producer replaces default timestamps
// once a broker has rejected one. A default timestamp is one that outboxd chose, not the value of a column.
//
// The producer estimates the limits from the rejections, which needs no ACL and allows for the broker's clock. Each
// rejection lowers the estimate to half the rejected age. Say that the limit is one hour. A record of three hours ago
// is rejected, so timestamps older than 90 minutes are replaced from then on. One of 80 minutes ago is rejected next,
// and the estimate settles at 40 minutes.

const (
	// A timestamp within nearPresent of the present is as good as its replacement, which is the current time
	// rounded down to a second. Replacing it cannot help.
	nearPresent = 2 * time.Second
	// timestampLimitValidity is how long an estimate lasts. The topic's limit may have been raised since.
	timestampLimitValidity = 10 * time.Minute
)

// timestampLimits estimates how far from the present a topic accepts timestamps. It is guarded by Producer.mu.
type timestampLimits struct {
	past, future time.Duration // 0: no limit is known
	expires      time.Time
}

// expired reports whether the estimate is too old to use, or was never made.
func (l *timestampLimits) expired(now time.Time) bool { return !now.Before(l.expires) }

// applyTo makes rule, which selects the timestamps to replace, also select those beyond the limits. An expired estimate
// has no effect.
func (l *timestampLimits) applyTo(rule *timestampRule, now time.Time) {
	if l.expired(now) {
		return
	}
	if l.past > 0 {
		rule.oldest = max(rule.oldest, now.Add(-l.past).UnixMilli())
	}
	if l.future > 0 {
		rule.newest = now.Add(l.future).UnixMilli()
	}
}

// noteRejected lowers a limit to half the distance of a timestamp that was rejected.
func (l *timestampLimits) noteRejected(rejected, now time.Time) {
	limit := &l.past
	if rejected.After(now) {
		limit = &l.future
	}
	if half := now.Sub(rejected).Abs() / 2; *limit == 0 || half < *limit {
		*limit = half
	}
}

// replaceableTimestamp finds the timestamp that made a broker reject b's last attempt: the oldest if some are in the
// past, or the newest if some are in the future. It reports false if there are both or neither, or if a record has its
// timestamp from a column, which must not be replaced.
func (b *batch) replaceableTimestamp(now time.Time) (time.Time, bool) {
	oldest := now.UnixMilli()
	newest := oldest
	for i := range b.records {
		r := &b.records[i]
		if !r.hasDefaultTimestamp() {
			return time.Time{}, false
		}
		sent := b.rule.apply(r, b.created)
		oldest = min(oldest, sent)
		newest = max(newest, sent)
	}
	inPast := oldest < now.Add(-nearPresent).UnixMilli()
	inFuture := newest > now.Add(nearPresent).UnixMilli()
	switch {
	case inPast && inFuture: // either may be the cause
		return time.UnixMilli(oldest), false
	case inPast:
		return time.UnixMilli(oldest), true
	}
	return time.UnixMilli(newest), inFuture
}

// handleInvalidTimestamp resends a batch with other timestamps if that can help. The sequence numbers stay the same, so
// the broker still recognizes an earlier attempt that it appended. p.mu is held.
func (p *Producer) handleInvalidTimestamp(b *batch, err error, c *completions) {
	now := time.Now()
	rejected, ok := b.replaceableTimestamp(now)
	if !ok {
		p.reject(b, err, c) // splits a batch of several records, whose halves may have replaceable timestamps
		return
	}
	limits := &b.partition.retention.limits
	if limits.expired(now) { // begin a new estimate
		*limits = timestampLimits{expires: now.Add(timestampLimitValidity)}
		p.log.Warn("the topic rejects timestamps this far from the broker's clock; such records get the current time as timestamp",
			zap.String("topic", b.partition.topic), zap.Time("timestamp", rejected.UTC()))
	}
	limits.noteRejected(rejected, now)
	p.retry(b, err)
}
