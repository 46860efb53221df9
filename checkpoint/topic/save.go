package topic

import (
	"context"
	"errors"
	"slices"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/internal/storeformat"
)

// Save writes the checkpoint to all in-sync replicas. After an error, whether it was written is unknown until the next
// Save.
func (s *Store) Save(ctx context.Context, c checkpoint.Checkpoint) error {
	if c.Name != s.cfg.Name {
		return s.foreignFault(c.Name)
	}
	if !storeformat.IsValidUTF8(c) {
		return errors.New("save checkpoint: name, position and ledger must be valid UTF-8")
	}
	return s.withSession(ctx, func(ses *session) error {
		if err := s.prepare(ctx, ses); err != nil {
			return err
		}
		return s.write(ctx, ses, c)
	})
}

// prepare ensures that the topic exists and that a save will not overwrite a checkpoint that was never loaded.
func (s *Store) prepare(ctx context.Context, ses *session) error {
	if s.producer.fenced && s.lease != nil { // another instance has taken over since the last load
		return errFenced
	}
	if !s.loaded {
		if _, err := s.load(ses); err != nil && !errors.Is(err, checkpoint.ErrNone) {
			return err
		}
	}
	if !ses.topic.exists {
		if err := s.createForSave(ctx, ses); err != nil {
			return err
		}
	}

	if s.loadedFrom != ses.topic {
		return s.requireNoCheckpoint(ses)
	}
	if s.producer.mustFence(s.lease, ses) {
		return s.reload(ses) // the first load under a new lease fences out the saves of its earlier holders
	}
	return nil
}

// createForSave creates the missing topic, if the configuration allows that.
func (s *Store) createForSave(ctx context.Context, ses *session) error {
	if !s.cfg.CreateTopic {
		return ses.setupNeededFault()
	}
	created, err := ses.create(ctx)
	if err != nil {
		return err
	}
	if created {
		s.log.Info("checkpoint topic created", zap.String("topic", s.cfg.Topic))
		s.loadedFrom = ses.topic // it is empty, so there is nothing to load
		s.initialized = topicID{}
		s.producer = producer{}
	}
	return nil
}

// requireNoCheckpoint handles a topic that someone else created or recreated after the last load. A save may go ahead
// only if that topic has no checkpoint of this connector, because the caller has not seen it.
func (s *Store) requireNoCheckpoint(ses *session) error {
	s.producer = producer{}
	_, err := s.load(ses)
	if errors.Is(err, checkpoint.ErrNone) {
		return nil
	}
	if err != nil {
		return err
	}
	s.loaded = false // the load above does not count, because the caller has not seen its result
	return errChanged
}

var errChanged = errors.New("it holds a checkpoint that appeared after the last load and must be loaded first")

// reload reads the topic again before a save. A missing or damaged checkpoint is no error, because the save replaces
// it.
func (s *Store) reload(ses *session) error {
	if _, err := s.salvage(ses); err != nil && !errors.Is(err, checkpoint.ErrNone) {
		return err
	}
	return nil
}

// write saves c. That takes one batch, unless thousands of parked entries are new or have grown.
//
// Most of those are then written ahead, in preliminary batches. Say that 5,000 entries are new. The first batch has
// 2,000 of them, and repeats the stored checkpoint with its count of entries raised by 2,000. The second does the same
// for the next 2,000. The last has the remaining 1,000 and c. A crash in between thus leaves the old position with a
// correct count. Without that count the next load would overlook the new entries, and a later one might find them long
// after their events were published.
func (s *Store) write(ctx context.Context, ses *session, c checkpoint.Checkpoint) error {
	for {
		if !s.topicHasMarker(ses) { // then it cannot be assumed to have any other record of this connector
			s.forgetStored()
		}

		changes := s.parkedChanges(c.Parked)
		if ahead := s.preliminaryChanges(c, changes); ahead != nil {
			if err := s.writePreliminary(ctx, ses, c, ahead); err != nil {
				return err
			}
			continue
		}

		if err := s.writeBatch(ctx, ses, c, &c, changes); err != nil {
			return err
		}
		if s.topicHasMarker(ses) {
			return nil
		}
		// writeBatch found that the topic has lost records, so everything is written again.
	}
}

// topicHasMarker reports whether the topic, as it exists now, is known to have the initialization marker.
func (s *Store) topicHasMarker(ses *session) bool { return s.initialized == ses.topic }

// writePreliminary writes a preliminary batch of the save of c.
//
// If an earlier save is in doubt, it may have changed the stored checkpoint and entries. writePreliminary then only
// resolves the doubt and reloads, and the caller chooses the entries again.
func (s *Store) writePreliminary(ctx context.Context, ses *session, c checkpoint.Checkpoint, changes []parkedChange) error {
	if s.producer.inDoubt == 0 {
		return s.writeBatch(ctx, ses, c, s.stored, changes)
	}
	if err := s.producer.resolveInDoubt(ses); err != nil {
		return err
	}
	if err := s.reload(ses); err != nil {
		return err
	}
	clear(s.parkedInDoubt)
	return nil
}

// writeBatch writes one batch of the save of c. Afterwards the topic holds the checkpoint next, the parked entries
// with the given changes, and the initialization marker.
//
// next is c in the last batch, and the stored checkpoint in a preliminary one. It is nil if no usable checkpoint is
// stored. A crash then leaves a marker without a checkpoint, which the next load reports as a lost position.
func (s *Store) writeBatch(
	ctx context.Context,
	ses *session,
	c checkpoint.Checkpoint,
	next *checkpoint.Checkpoint,
	changes []parkedChange,
) error {
	var records []*sarama.Record
	if !s.topicHasMarker(ses) {
		records = append(records, record(kindMarker, checkpoint.Checkpoint{Name: c.Name, SavedAt: c.SavedAt}))
	}
	ledger := s.ledgerChange(next)
	if len(ledger) > 0 {
		s.ledger.inDoubt = true // until the batch is acknowledged
	}
	for _, r := range slices.Concat(parkedRecords(c, changes), ledger) {
		records = append(records, &sarama.Record{Key: r.Key, Value: r.Value})
	}
	if next != nil {
		k, v := encodeWithCount(kindCheckpoint, *next, s.parkedCountAfter(changes))
		records = append(records, &sarama.Record{Key: k, Value: v})
	}

	offset, err := s.producer.send(ctx, s.lease, ses, kindCheckpoint, records...)
	if err != nil {
		for i := range changes { // the batch may have reached the topic despite the error
			s.parkedInDoubt[changes[i].id] = true
		}
		return err
	}

	logShrank := offset < s.end // the batch was appended before the end that the log had reached earlier
	s.end = offset + int64(len(records))
	s.recordSaved(next, changes)
	if logShrank && s.topicHasMarker(ses) {
		// The topic was recreated or truncated during this connection, and the initialization marker may be gone.
		s.initialized = topicID{}
		return nil
	}
	s.initialized = ses.topic
	return nil
}

// recordSaved notes that the topic now holds c, which may be nil, and these changes to the parked entries.
func (s *Store) recordSaved(c *checkpoint.Checkpoint, changes []parkedChange) {
	s.stored = c
	s.recordParked(changes)
	s.ledger.recordSaved(c)
}

// preliminaryBytes is the size of a preliminary batch: half of the default message limit, and of a segment.
const preliminaryBytes = 512 << 10

// preliminaryChanges returns the changes of a preliminary batch, or nil if all changes of c fit in one batch.
//
// Only new and grown entries are written ahead. That is safe, because after a crash their events are read from the old
// position and parked again. If events were released from an entry, it must change in the same batch as the position.
func (s *Store) preliminaryChanges(c checkpoint.Checkpoint, changes []parkedChange) []parkedChange {
	var newOrGrown []parkedChange
	size := 0
	for i := range changes {
		change := &changes[i]
		if old, exists := s.parked[change.id]; change.entry == nil || (exists && !hasGrown(old, *change.entry)) {
			continue
		}
		r := change.record(c)
		newOrGrown = append(newOrGrown, *change)
		size += len(r.Key) + len(r.Value)
		if size >= preliminaryBytes {
			return s.undoInDoubt(newOrGrown)
		}
	}
	return nil
}

// hasGrown reports whether events were added to an entry, and none were released from it.
func hasGrown(old, current checkpoint.Parked) bool {
	// Next is the dead-letter offset from which the entry's events are read, and Since is when the entry was opened.
	sameStart := old.Next == current.Next && old.Since.Equal(current.Since)
	return sameStart && old.Events != current.Events
}
