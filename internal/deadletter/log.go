package deadletter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	// endCacheTTL is how long End reuses its result. That spares a request per entry when many are created together.
	endCacheTTL = time.Second
	// An open transaction hides every record after its first one. Read polls until it has ended.
	stableTimeout      = 30 * time.Second
	stablePollInterval = 20 * time.Millisecond
)

var errNoTopic = errors.New("does not exist")

// Cluster is the part of kafkaconn.Cluster that a Log uses.
type Cluster interface {
	Extents(ctx context.Context, topics []string, since time.Time) (extents []kafkaconn.Extent, missing []string, err error)
	ReadRetained(
		ctx context.Context,
		extents []kafkaconn.Extent,
		visit func(*kafkaconn.Record) error,
		expired func(kafkaconn.Extent),
	) error
}

// Config configures a Log.
type Config struct {
	Conn     Cluster
	Topic    string
	Name     string // of the connector
	MaxBytes int    // limit on the key, value and headers of one record
	// TimestampColumn means that events take their timestamp from a column, unless it is NULL.
	TimestampColumn bool
	// Limit returns the topic's own record size limit, or 0 if it is unknown. It may be nil.
	Limit func(ctx context.Context) int
	// Validate returns an error if the topic would lose parked events. It is called before
	// each event is parked, until it succeeds. It may be nil.
	Validate func(ctx context.Context) error
}

// Log is a connector's view of the dead-letter topic.
type Log struct {
	cfg Config

	// Used only by the publishing goroutine.
	validated      bool  // Config.Validate has succeeded
	maxRecordBytes int   // 0 until first needed
	end            int64 // cached result of End
	endQueriedAt   time.Time
}

var _ parking.Log = (*Log)(nil)

// New returns a Log. It does not connect.
func New(cfg Config) *Log { return &Log{cfg: cfg} }

// Wrap implements parking.Log. It encodes a letter as one or more records.
func (l *Log) Wrap(ctx context.Context, letter *parking.Letter) ([]sink.Message, error) {
	if !l.validated && l.cfg.Validate != nil {
		if err := l.cfg.Validate(ctx); err != nil {
			return nil, err
		}
		l.validated = true
	}
	return encode(letter, l.cfg.Topic, l.cfg.Name, l.recordLimit(ctx))
}

// recordLimit queries the topic's limit once, so a change to it takes effect at the next start.
func (l *Log) recordLimit(ctx context.Context) int {
	if l.maxRecordBytes != 0 {
		return l.maxRecordBytes
	}
	l.maxRecordBytes = l.cfg.MaxBytes
	if l.cfg.Limit != nil {
		if topicLimit := l.cfg.Limit(ctx); topicLimit > 0 {
			l.maxRecordBytes = min(l.maxRecordBytes, topicLimit)
		}
	}
	return l.maxRecordBytes
}

// End implements parking.Log. It returns the topic's end offset as observed at some time after since.
func (l *Log) End(ctx context.Context, since time.Time) (int64, error) {
	if time.Since(l.endQueriedAt) < endCacheTTL && l.endQueriedAt.After(since) {
		return l.end, nil
	}
	now := time.Now()
	extent, err := l.extent(ctx)
	if err != nil {
		return 0, err
	}
	l.end = extent.End
	l.endQueriedAt = now
	return l.end, nil
}

// Read implements parking.Log.
func (l *Log) Read(ctx context.Context, entries []checkpoint.Parked, limit int, visit func([]parking.Letter) error) error {
	ranges, from, upTo := rangesOf(entries)
	extent, err := l.waitStable(ctx, upTo)
	if err != nil {
		return err
	}
	d := decoder{connector: l.cfg.Name, entries: ranges}
	for i := range entries {
		if err := validateEnd(l.cfg.Topic, extent.End, &entries[i]); err != nil {
			d.fail(entries[i].ID, err)
		}
	}

	var visitErr error
	deliver := func() error {
		letters := d.take()
		for i := range letters {
			if letter := &letters[i]; l.hasDefaultTimestamp(letter) {
				letter.Message.DefaultTimestamp = true
			}
		}
		if len(letters) > 0 {
			visitErr = visit(letters)
		}
		return visitErr
	}
	if err := deliver(); err != nil || len(d.entries) == 0 {
		return err
	}
	// Letters that expire meanwhile are an error, because a release must not pass over any.
	err = l.cfg.Conn.ReadRetained(ctx, []kafkaconn.Extent{extent.From(from)}, func(r *kafkaconn.Record) error {
		d.add(r)
		if len(d.letters) < limit && d.size < maxReadBytes {
			return nil
		}
		return deliver()
	}, nil)
	if err != nil {
		return cmp.Or(visitErr, err)
	}
	return deliver()
}

// letterRange has the offsets between which an entry's letters are. last is exclusive.
type letterRange struct{ next, last int64 }

func (r letterRange) contains(offset int64) bool { return r.next <= offset && offset < r.last }

// rangesOf returns the range of each entry by its ID, and the offsets that cover them all.
func rangesOf(entries []checkpoint.Parked) (ranges map[string]letterRange, from, upTo int64) {
	ranges = make(map[string]letterRange, len(entries))
	from = math.MaxInt64
	for i := range entries {
		e := &entries[i]
		last := cmp.Or(e.Last, math.MaxInt64) // 0 means unknown
		ranges[e.ID] = letterRange{e.Next, last}
		from = min(from, e.Next)
		upTo = max(upTo, last)
	}
	return ranges, from, upTo
}

// hasDefaultTimestamp reports whether the timestamp of a letter's message is the default one, the commit time, and not
// the value of a column. The letter does not record which it is, so this compares the two times.
func (l *Log) hasDefaultTimestamp(letter *parking.Letter) bool {
	if letter.Message == nil || !letter.Message.Timestamp.Equal(letter.CommitAt) {
		return false
	}
	// A column can equal the commit time too, if both are whole seconds. Such a timestamp is taken to be the column's.
	mayBeFromColumn := l.cfg.TimestampColumn && letter.CommitAt.Nanosecond() == 0
	return !mayBeFromColumn
}

// waitStable waits until the records now in the topic are readable, up to offset upTo if that is not 0, and returns
// their extent. The wait is needed because a commit returns before the brokers have written its markers, and because
// other connectors may share the topic. extent.Stable is the offset of the first record that an open transaction hides,
// or the end if there is none.
func (l *Log) waitStable(ctx context.Context, upTo int64) (kafkaconn.Extent, error) {
	extent, err := l.extent(ctx)
	if err != nil {
		return extent, err
	}
	if upTo > 0 {
		extent.End = min(extent.End, upTo)
		extent.Stable = min(extent.Stable, upTo)
	}

	start := time.Now()
	for extent.Stable < extent.End {
		if time.Since(start) > stableTimeout {
			return extent, fmt.Errorf("dead-letter topic %q: a transaction has been open at offset %d for %s and hides later records; try again when it has ended", l.cfg.Topic, extent.Stable, stableTimeout)
		}
		if err := retry.Sleep(ctx, stablePollInterval); err != nil {
			return extent, context.Cause(ctx)
		}
		latest, err := l.extent(ctx)
		if err != nil {
			return extent, err
		}
		extent.Stable = min(latest.Stable, extent.End) // records written since the start of the wait do not matter
	}
	return extent, nil
}

// extent returns the offsets of the topic's first partition, which has all letters.
func (l *Log) extent(ctx context.Context) (kafkaconn.Extent, error) {
	extents, _, err := l.cfg.Conn.Extents(ctx, []string{l.cfg.Topic}, time.Time{})
	switch {
	case err != nil:
		return kafkaconn.Extent{}, fmt.Errorf("dead-letter topic %q: %w", l.cfg.Topic, err)
	case len(extents) == 0:
		return kafkaconn.Extent{}, fmt.Errorf("dead-letter topic %q %w: check OUTBOXD_DEAD_LETTER_TOPIC; if it is right, run outboxd setup", l.cfg.Topic, errNoTopic)
	}
	return extents[0], nil
}

// ValidateEntries returns a *fault.Error if the topic is too short to be the one in which the entries were parked.
func ValidateEntries(ctx context.Context, conn kafkaconn.Cluster, topic string, entries []checkpoint.Parked) error {
	extents, _, err := conn.Extents(ctx, []string{topic}, time.Time{})
	if err != nil {
		return fmt.Errorf("dead-letter topic %q: %w", topic, err)
	}
	var end int64
	if len(extents) > 0 {
		end = extents[0].End
	}
	for i := range entries {
		if err := validateEnd(topic, end, &entries[i]); err != nil {
			return err
		}
	}
	return nil
}

// validateEnd returns a fault if the entry's letters were written beyond end, the topic's end offset.
func validateEnd(topic string, end int64, entry *checkpoint.Parked) error {
	if entry.Last <= end {
		return nil
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil, fmt.Sprintf("dead-letter topic %q does not hold the parked events", topic),
		fault.Detail("It ends at offset %d, and they were written up to offset %d.", end, entry.Last),
		fault.Do("Check OUTBOXD_DEAD_LETTER_TOPIC and OUTBOXD_KAFKA_BROKERS: if either changed, the events are still in the original topic; restore the setting and restart."),
		fault.Do("Only if that topic was deleted, drop the entries that `outboxd parked list` shows."))
}
