package deadletter

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	// finishedAge is how long a finished letter is left alone, for an operator who looks into an incident.
	finishedAge = 7 * 24 * time.Hour

	// Finished reads no more than this, however large the topic is.
	maxFinishedBytes = 256 << 20
	maxFinishedTime  = 5 * time.Second
)

var (
	errNeeded    = errors.New("a record must stay")
	errReadLimit = errors.New("enough of the dead-letter topic was read")
)

// Finished describes the records at the start of the topic that can be deleted.
type Finished struct {
	Letters int
	Before  int64 // the offset after them
	More    bool  // the search was cut short
}

// Finished returns the letters that are older than a week, up to the first record that is not known to be finished.
// load returns the saved checkpoint, and is called only if there are such old records.
//
// Kafka deletes only from the start of a partition. So a deletion note never goes before the letters that it gives up,
// and the letters of an aborted transaction, which nothing reads, go with the finished ones that follow them.
func (l *Log) Finished(ctx context.Context, load func() (checkpoint.Checkpoint, error)) (found Finished, _ error) {
	extent, err := l.extent(ctx)
	if errors.Is(err, errNoTopic) || (err == nil && extent.Records() == 0) {
		return found, nil
	}
	if err != nil {
		return found, err
	}

	reading, cancel := context.WithTimeout(ctx, maxFinishedTime)
	defer cancel()
	loadOnce := sync.OnceValues(func() (*settled, error) { return loadSettled(load) })
	recent, bytesRead := time.Now().Add(-finishedAge), 0
	err = l.cfg.Conn.ReadRetained(reading, []kafkaconn.Extent{extent}, func(r *kafkaconn.Record) error {
		isNote := string(metadataOf(r, headerDeleted)) == l.cfg.Name
		isLetter := string(metadataOf(r, headerConnector)) == l.cfg.Name
		if r.Timestamp.After(recent) || (!isNote && !isLetter) {
			return errNeeded
		}
		saved, err := loadOnce()
		if err != nil {
			return err
		}
		if r.Offset >= saved.before || (isLetter && !saved.covers(r)) {
			return errNeeded
		}
		if isLetter && endsLetter(r) {
			found.Letters++
		}
		found.Before = r.Offset + 1
		bytesRead += len(r.Key) + len(r.Value) + headersSize(r.Headers)
		if bytesRead >= maxFinishedBytes {
			return errReadLimit
		}
		return nil
	}, func(kafkaconn.Extent) {})
	switch {
	case err == nil, errors.Is(err, errNeeded):
	case errors.Is(err, errReadLimit), reading.Err() != nil && ctx.Err() == nil:
		found.More = true
	default:
		return Finished{}, err
	}
	return found, nil
}

// settled says which letters a saved checkpoint has done with.
type settled struct {
	before   int64 // the lowest offset that a parked entry needs
	savedAt  time.Time
	evidence *evidence.State
}

func loadSettled(load func() (checkpoint.Checkpoint, error)) (*settled, error) {
	saved, err := load()
	if err != nil || saved.Intent() || saved.Position.Unfinished() != nil {
		return &settled{}, err
	}
	s := &settled{before: math.MaxInt64, savedAt: saved.SavedAt}
	for i := range saved.Parked {
		// Next may precede the entry's first letter, but an entry that begins before the topic does counts as incomplete.
		s.before = min(s.before, saved.Parked[i].Next)
	}
	s.evidence, err = evidence.Load(saved)
	return s, err
}

// covers reports whether a letter that precedes every parked entry is finished.
//
// Such a letter may still be ahead of the checkpoint. Say that event 7 is parked, and outboxd crashes before it saves
// the entry. The next start reads 7 again, but if the log is gone by then, the letter may be its only copy.
//
// So may a letter of a checkpoint that was lost, because only that one knew whether it was released.
func (s *settled) covers(r *kafkaconn.Record) bool {
	if !r.Timestamp.After(s.evidence.ReplacedAt()) {
		return false
	}
	commitAt, err := time.Parse(time.RFC3339Nano, string(metadataOf(r, headerCommitTime)))
	if err != nil || r.Timestamp.After(s.savedAt) || commitAt.Truncate(time.Microsecond).After(s.evidence.LastCommit()) {
		return false
	}
	return !s.evidence.MayBeUnpublished(string(metadataOf(r, headerTable)), metadataOf(r, headerID), commitAt)
}
