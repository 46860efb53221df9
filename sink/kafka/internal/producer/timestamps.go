package producer

import (
	"context"
	"os"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	recentRecord = time.Second // younger records are sent without regard to retention

	retentionValidity = 5 * time.Second // how long a result is used; it is read again after half of this
	assumedValidity   = time.Minute     // replaces retentionValidity if the ACL is missing: brokers log each denial
	retentionTimeout  = 5 * time.Second // how long records wait for the brokers' response

	retentionWarningInterval = 10 * time.Minute // for each topic and kind of warning
)

// retention is what the partitions of a topic know about its retention and the timestamps that it accepts. It is
// guarded by Producer.mu.
//
// The retention reader asks the brokers for it, but only while old records are being sent. Those records wait for the
// answer, unless there is a recent one.
type retention struct {
	topics.Retention // zero until it has been read
	expires          time.Time
	readRequested    bool // a sender has asked for it, and the retention reader has yet to answer

	// When the last warning about old records was logged.
	warnedReplaced time.Time
	warnedKept     time.Time

	limits timestampLimits
}

// timestampRule replaces default timestamps in one attempt to send a batch. The zero value replaces none. Times are in
// milliseconds.
//
// Kafka counts retention from a record's timestamp, not from its arrival, so it would delete an old backlog at its next
// check. Each attempt therefore replaces the default timestamps that are older than half the topic's retention. A
// timestamp from a column is never replaced. For example, a topic keeps records for 2 hours, and outboxd resumes after
// an outage of 3. The events of the last hour keep their commit time, and the older ones get the current time.
//
// Two attempts may send different timestamps, because a broker recognizes a resent batch by its sequence numbers.
type timestampRule struct {
	oldest      int64 // earlier timestamps are too old
	newest      int64 // later ones are too far ahead; 0: none is
	replacement int64
}

// apply returns the timestamp with which r is sent. created is that of its batch.
func (rule timestampRule) apply(r *record, created time.Time) int64 {
	at := r.timestamp(created)
	outside := at < rule.oldest || (rule.newest != 0 && at > rule.newest)
	if outside && r.hasDefaultTimestamp() {
		return rule.replacement
	}
	return at
}

// ensureRetention asks the retention reader for the topic's retention, if the partition has old records and a new value
// is due. maySend is true if the records are recent or the retention is known. Otherwise the reader schedules the
// partition again once it has an answer. p.mu is held.
func (p *Producer) ensureRetention(part *partition, now time.Time) (maySend bool) {
	oldest := part.queueOldest
	if part.batch != nil {
		oldest = part.batch.oldestTimestamp
	}
	if isRecentTimestamp(oldest, now) {
		return true
	}
	r := part.retention
	refreshDue := r.expires.Sub(now) < retentionValidity/2
	if refreshDue && !r.readRequested {
		r.readRequested = true
		p.retentionNeeded.notify()
	}
	return now.Before(r.expires)
}

// isRecentTimestamp reports whether a record with this timestamp is so young that its topic's retention is irrelevant.
func isRecentTimestamp(millis int64, now time.Time) bool {
	return now.UnixMilli()-millis < recentRecord.Milliseconds()
}

// setTimestampRule prepares an attempt to send b. p.mu is held.
func (p *Producer) setTimestampRule(b *batch, now time.Time) {
	// The replacement is a whole second. If several records shared a timestamp that has milliseconds, `outboxd verify`
	// would take them for the records of a snapshot, and expect them to be in a snapshot's order.
	b.rule = timestampRule{replacement: now.Unix() * 1000}
	p.applyRetention(b, now)
	b.partition.retention.limits.applyTo(&b.rule, now) // also replace the timestamps that the topic would reject
}

// applyRetention makes b's rule replace the timestamps that are too old for the topic's retention. p.mu is held.
func (p *Producer) applyRetention(b *batch, now time.Time) {
	if isRecentTimestamp(b.oldestTimestamp, now) {
		return
	}
	maxAge := max(b.partition.retention.Time/2, recentRecord)
	cutoff := now.Add(-maxAge).UnixMilli()
	if b.oldestTimestamp >= cutoff {
		return
	}
	b.rule.oldest = cutoff
	p.warnOfOldRecords(b, now)
}

// warnOfOldRecords logs what b's rule does to the records that are too old. p.mu is held.
func (p *Producer) warnOfOldRecords(b *batch, now time.Time) {
	r := b.partition.retention
	for i := range b.records {
		at := b.records[i].timestamp(b.created)
		if at >= b.rule.oldest {
			continue
		}
		replaced := b.records[i].hasDefaultTimestamp()
		warned := &r.warnedKept
		if replaced {
			warned = &r.warnedReplaced
		}
		if now.Sub(*warned) < retentionWarningInterval {
			continue
		}
		*warned = now
		p.logOldRecord(b.partition, time.UnixMilli(at), replaced)
	}
}

// logOldRecord warns that a record's timestamp is too old, and says whether it was replaced. p.mu is held.
func (p *Producer) logOldRecord(part *partition, timestamp time.Time, replaced bool) {
	r := part.retention
	fields := []zap.Field{
		zap.String("topic", part.topic),
		zap.Time("timestamp", timestamp.UTC()),
		zap.Duration("retention", r.Time),
	}
	if r.Err != nil {
		detail := "the retention is assumed, because the topic's settings cannot be read: " + r.Err.Error()
		fields = append(fields, zap.String("detail", detail))
	}
	switch {
	case kafkaconn.Denied(r.Err):
		fields = append(fields, zap.Stringer("fix", p.topics.DescribeFix(part.topic)))
	case !replaced:
		const fix = "Raise the topic's retention.ms, set its message.timestamp.type=LogAppendTime, or unset OUTBOXD_COLUMN_TIMESTAMP."
		fields = append(fields, zap.String("fix", fix))
	}

	if replaced {
		p.log.Warn("events are older than half the topic's retention; their records get the current time as timestamp, so that Kafka does not delete them early", fields...)
	} else {
		p.log.Warn("the timestamp column is older than half the topic's retention; its value is kept, so Kafka may delete these records before they are consumed", fields...)
	}
}

// runRetentionReader reads the retentions that senders have asked for.
func (p *Producer) runRetentionReader() {
	for {
		select {
		case <-p.retentionNeeded:
		case <-p.stopped:
			return
		}
		if wanted := p.topicsAwaitingRetention(); len(wanted) > 0 {
			read, err := p.readRetentions(wanted)
			p.setRetentions(wanted, read, err)
		}
	}
}

func (p *Producer) topicsAwaitingRetention() (wanted []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for topic, parts := range p.partitions.byTopic {
		if len(parts) > 0 && parts[0].retention.readRequested {
			wanted = append(wanted, topic)
		}
	}
	return wanted
}

// readRetentions repeats the request for up to retentionTimeout, and then abandons it. Closing the connections ends it.
// If it gave up at a lost connection, the records would be sent on the next one, with a retention that is only assumed.
func (p *Producer) readRetentions(wanted []string) (map[string]topics.Retention, error) {
	ctx, cancel := context.WithTimeout(p.runCtx, retentionTimeout)
	defer cancel()
	var read map[string]topics.Retention
	done := make(chan error, 1)
	go func() {
		var err error
		policy := retry.Policy{Delay: minRetryDelay, MaxDelay: maxRetryDelay}
		read, err = retry.Do(ctx, policy, func() (map[string]topics.Retention, error) { return p.topics.Retentions(ctx, wanted) })
		done <- err
	}()
	select {
	case err := <-done:
		return read, err
	case <-time.After(retentionTimeout):
		return nil, os.ErrDeadlineExceeded
	case <-p.stopped:
		return nil, ErrClosed
	}
}

// setRetentions records the result of readRetentions and lets the topics' partitions continue. A failure leaves a
// retention that was read earlier in force.
func (p *Producer) setRetentions(wanted []string, read map[string]topics.Retention, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for _, topic := range wanted {
		parts := p.partitions.byTopic[topic]
		r := parts[0].retention // the partitions of a topic share it
		next := read[topic]
		if err != nil {
			next = topics.Retention{Time: topics.AssumedRetention, Err: err}
		}
		readEarlier := r.Err == nil && !r.expires.IsZero()
		if next.Err == nil || !readEarlier {
			r.Retention = next
		}
		r.readRequested = false
		r.expires = now.Add(retentionValidity)
		if kafkaconn.Denied(next.Err) {
			r.expires = now.Add(assumedValidity)
		}
		for _, part := range parts {
			p.schedule(part)
		}
	}
}

const (
	// A timestamp within nearPresent of the present is as good as its replacement, which is the current time
	// rounded down to a second. Replacing it cannot help.
	nearPresent = 2 * time.Second
	// timestampLimitValidity is how long an estimate lasts. The topic's limit may have been raised since.
	timestampLimitValidity = 10 * time.Minute
)

// timestampLimits estimates how far from the present a topic accepts timestamps. It is guarded by Producer.mu.
//
// A topic sets those limits with message.timestamp.before.max.ms and message.timestamp.after.max.ms, or
// message.timestamp.difference.max.ms before Kafka 3.6. A backlog or a wrong database clock must not stop the stream
// there, so the producer replaces default timestamps once a broker has rejected one.
//
// The estimate comes from the rejections, which needs no ACL and allows for the broker's clock. Each rejection lowers
// it to half the rejected age. Say that the limit is one hour. A record of three hours ago is rejected, so timestamps
// older than 90 minutes are replaced from then on. One of 80 minutes ago is rejected next, and the estimate settles at
// 40 minutes.
type timestampLimits struct {
	past, future time.Duration // 0: no limit is known
	expires      time.Time
}

// expired reports whether the estimate is too old to use, or was never made.
func (l *timestampLimits) expired(now time.Time) bool { return !now.Before(l.expires) }

// applyTo makes rule also replace the timestamps beyond the limits. An expired estimate has no effect.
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
