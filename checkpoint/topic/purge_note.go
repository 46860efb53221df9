package topic

import (
	"context"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
)

// SavePurgeTime records when outboxd last deleted rows. It writes a record of its own, so it needs no lease.
// It never creates the topic.
func (s *Store) SavePurgeTime(ctx context.Context, at time.Time) error {
	return s.withSession(ctx, func(ses *session) error {
		if !ses.topic.exists {
			return fault.Config(fault.CodeConfig, "Check "+variable+" and OUTBOXD_KAFKA_BROKERS.", nil, "checkpoint topic %q does not exist", s.cfg.Topic)
		}
		_, err := s.noteProducer.send(ctx, ses, record(kindPurged, checkpoint.Checkpoint{Name: s.cfg.Name, SavedAt: at}))
		return err
	})
}

// PurgeTime returns the time last passed to SavePurgeTime, or zero if there is none. It may read the whole topic.
func (s *Store) PurgeTime(ctx context.Context) (at time.Time, err error) {
	err = s.withSession(ctx, func(ses *session) error {
		if !ses.topic.exists {
			return nil
		}
		end, err := ses.offset(sarama.OffsetNewest)
		if err != nil {
			return err
		}
		k := key(s.cfg.Name, kindPurged)
		found, err := findKey(ses, k, end)
		if err != nil {
			return err
		}
		if !found.has(k) {
			return confirmNotWithheld(ses, found)
		}
		note, _, err := s.decode(kindPurged, *found.newest[k])
		if err != nil {
			return fault.Config(fault.CodeConfig, "The checkpoint is not affected. The next purge that deletes rows replaces the record.", fault.As(err).Err,
				"cannot read the time of the last purge from record %q of topic %q", k, s.cfg.Topic)
		}
		at = note.SavedAt
		return nil
	})
	return at, err
}
