package topic

import (
	"context"
	"fmt"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/internal/storeformat"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// saveNote writes a note. Under a lease it first fences the earlier writers of that kind of note, so that a
// predecessor's delayed write cannot replace this one.
func (s *Store) saveNote(ctx context.Context, kind string, note *sarama.Record) error {
	return s.withSession(ctx, func(ses *session) error {
		if !ses.topic.exists {
			return fault.Config(fault.CodeConfig, "Check "+variable+" and OUTBOXD_KAFKA_BROKERS.", nil,
				"checkpoint topic %q does not exist", s.cfg.Topic)
		}
		if s.lease != nil {
			if err := s.fenceNoteWriters(ses, kind); err != nil {
				return err
			}
		}
		return s.noteProducer.sendLast(ctx, s.lease, ses, kind, note) // also deletes this producer's claim
	})
}

// fenceNoteWriters fences the producers that have written a claim since the newest note of a kind.
func (s *Store) fenceNoteWriters(ses *session, kind string) error {
	found, err := s.findNote(ses, kind)
	if err != nil {
		return err
	}
	_, err = s.noteProducer.takeOver(s.lease, ses, kind, found.claims(s.cfg.Name))
	return err
}

// findNote finds the newest record of a kind and the claims after it.
func (s *Store) findNote(ses *session, kind string) (*scan, error) {
	end, err := ses.offset(sarama.OffsetNewest)
	if err != nil {
		return nil, err
	}
	k := key(s.cfg.Name, kind)
	found, err := findKey(ses, k, claimPrefix(s.cfg.Name, kind), end)
	if err != nil {
		return nil, err
	}
	if !found.has(k) { // either there is no such note, or the broker has answered a fetch without its records
		if err := confirmNotWithheld(ses, found); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// loadNote returns the value of the newest record of a kind, or nil if there is none.
func (s *Store) loadNote(ctx context.Context, kind string) (value []byte, err error) {
	err = s.withSession(ctx, func(ses *session) error {
		if !ses.topic.exists {
			return nil
		}
		found, err := s.findNote(ses, kind)
		if err != nil {
			return err
		}
		value = found.value(key(s.cfg.Name, kind))
		return nil
	})
	return value, err
}

// SavePurgeNote records when outboxd last deleted outbox rows, under the key NAME/purged in the checkpoint topic. The
// record has the form of a checkpoint: saved_at holds the time of the purge, and position holds the cutoff, which is
// the latest creation time of the deleted rows.
func (s *Store) SavePurgeNote(ctx context.Context, note checkpoint.PurgeNote) error {
	c := checkpoint.Checkpoint{Name: s.cfg.Name, SavedAt: note.At}
	if !note.Cutoff.IsZero() {
		c.Position = source.Position(storeformat.Time(note.Cutoff))
	}
	return s.saveNote(ctx, kindPurged, record(kindPurged, c))
}

// LoadPurgeNote returns the zero note if none was saved.
func (s *Store) LoadPurgeNote(ctx context.Context) (checkpoint.PurgeNote, error) {
	value, err := s.loadNote(ctx, kindPurged)
	if err != nil {
		return checkpoint.PurgeNote{}, err
	}
	if value == nil {
		return checkpoint.PurgeNote{}, nil
	}

	note, _, err := s.decode(kindPurged, value)
	if err != nil {
		// decode's fault is worded for a damaged checkpoint, so only its cause is kept.
		return checkpoint.PurgeNote{}, fault.New(fault.CodeConfig, fault.ExitConfig, fault.As(err).Err,
			fmt.Sprintf("cannot read the time of the last purge from record %q of topic %q", key(s.cfg.Name, kindPurged), s.cfg.Topic),
			fault.Risk("The checkpoint is not affected."),
			fault.Do("The next purge that deletes rows replaces the record."))
	}
	cutoff, _ := time.Parse(time.RFC3339Nano, string(note.Position)) // zero if there is none
	return checkpoint.PurgeNote{At: note.SavedAt, Cutoff: cutoff}, nil
}

// saveTextNote writes a note whose text is in the record's Ledger field, because that field has a checksum.
func (s *Store) saveTextNote(ctx context.Context, kind, text string) error {
	note := newRecordValue(kind, s.cfg.Name, time.Now())
	note.Ledger = text
	note.LedgerChecksum = checkpoint.LedgerChecksum(text)
	k, v := note.record()
	return s.saveNote(ctx, kind, &sarama.Record{Key: k, Value: v})
}

// SaveAttachNote records the partitions of Postgres outbox tables that were found to hold no rows from before their
// ATTACH PARTITION. Such rows would not be in the WAL, so purging needs to know. The note's key is NAME/attached.
func (s *Store) SaveAttachNote(ctx context.Context, text string) error {
	return s.saveTextNote(ctx, kindAttached, text)
}

// LoadAttachNote returns "" if the note is missing, damaged or another connector's.
func (s *Store) LoadAttachNote(ctx context.Context) (string, error) {
	value, err := s.loadNote(ctx, kindAttached)
	if err != nil {
		return "", err
	}
	if note, err := decode(kindAttached, value); err == nil && note.Name == s.cfg.Name {
		return note.Ledger, nil
	}
	return "", nil
}

// SaveLossNote implements checkpoint.Store. The note's key is NAME/losses.
func (s *Store) SaveLossNote(ctx context.Context, text string) error {
	return s.saveTextNote(ctx, kindLosses, text)
}

// searchedNote is the result of a search for a note.
type searchedNote struct {
	topic topicID
	epoch int32 // a new leader may truncate the log
	end   int64 // the offsets before it were searched
	value []byte
}

// LoadLossNote implements checkpoint.Store.
func (s *Store) LoadLossNote(ctx context.Context) (string, error) {
	if err := s.withSession(ctx, s.searchLossNote); err != nil || s.lossNote.value == nil {
		return "", err
	}
	note, err := decode(kindLosses, s.lossNote.value)
	if err != nil {
		return "", fault.New(fault.CodeConfig, fault.ExitConfig, err,
			fmt.Sprintf("cannot read the note of missing rows from record %q of topic %q", key(s.cfg.Name, kindLosses), s.cfg.Topic),
			fault.Risk("The checkpoint is not affected."),
			fault.Do("If a newer version of outboxd saved it, run that version. Otherwise write a tombstone with its key; purging then forgets which rows it has found missing."))
	}
	return note.Ledger, nil
}

// searchLossNote brings s.lossNote up to date. Most connectors have no such note, and only the whole log shows that. So
// a later search reads just the offsets that have been added.
func (s *Store) searchLossNote(ses *session) error {
	if !ses.topic.exists {
		s.lossNote = searchedNote{}
		return nil
	}
	end, err := ses.offset(sarama.OffsetNewest)
	if err != nil {
		return err
	}
	k, last := key(s.cfg.Name, kindLosses), s.lossNote
	var found *scan
	if last.topic == ses.topic && last.epoch == ses.epoch && last.end <= end {
		found = ses.newScan(end, k)
		found.end = end
		err = found.readWindow(last.end, end)
	} else {
		last.value = nil
		found, err = s.findNote(ses, kindLosses)
	}
	if err != nil {
		return err
	}
	if found.newest[k] != nil { // a note, or its tombstone
		last.value = found.value(k)
	}
	s.lossNote = searchedNote{topic: ses.topic, epoch: ses.epoch, end: end, value: last.value}
	return nil
}
