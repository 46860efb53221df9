package topic

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
)

// This file reads a connector's checkpoint from the topic. The checkpoint is stored as several records: the main one,
// one for each parked entry (events that wait in the dead-letter topic), and the ledger (the list of unpublished rows).
// A further record, the initialization marker, shows that a checkpoint was once saved, so that a lost checkpoint is not
// mistaken for a first start.

// Load is Store.Load under the lease, the database lock that makes an instance the active one.
func (s leasedStore) Load(ctx context.Context) (c checkpoint.Checkpoint, err error) {
	err = s.withSession(ctx, func(ses *session) error {
		c, err = s.load(ses)
		return err
	})
	return c, err
}

// load reads this connector's checkpoint, and replaces all that the store remembers about the topic. It sets s.loaded,
// which allows saves, only if it finds either a valid checkpoint or that none was ever saved.
func (s leasedStore) load(ses *session) (checkpoint.Checkpoint, error) {
	s.loaded = false
	s.loadedFrom = ses.topic
	s.initialized = topicID{}
	s.end = 0
	s.forgetStored()
	if !ses.topic.exists {
		s.loaded = true
		return checkpoint.Checkpoint{}, checkpoint.ErrNone
	}

	found, err := s.fenceAndFind(ses)
	if err != nil {
		return checkpoint.Checkpoint{}, err
	}
	checkpointValue := found.value(key(s.cfg.Name, kindCheckpoint))
	markerValue := found.value(key(s.cfg.Name, kindMarker))
	c, mainRecord, err := s.interpret(checkpointValue, markerValue)
	if errors.Is(err, checkpoint.ErrNone) {
		s.loaded = true
	}
	if err != nil {
		return checkpoint.Checkpoint{}, err
	}
	if err := s.loadParked(ses, &c, mainRecord.Entries); err != nil {
		return c, err
	}
	if err := s.loadLedger(ses, &c, mainRecord.LedgerChecksum); err != nil {
		return c, err
	}

	s.loaded = true
	s.initialized = ses.topic // a checkpoint is never saved without the initialization marker
	s.stored = &c
	return c, nil
}

// forgetStored notes that the topic is not known to hold a checkpoint, parked entries or a ledger of this connector.
func (s *Store) forgetStored() {
	s.stored = nil
	s.parked = nil
	s.ledger.current = false
}

// fenceAndFind returns the connector's newest records. Under a new lease it also fences the producers of the lease's
// earlier holders, so that none of their writes can change the result afterwards.
func (s leasedStore) fenceAndFind(ses *session) (*scan, error) {
	found, err := s.findNewest(ses)
	if err != nil {
		return nil, err
	}
	if !s.producer.mustFence(s.lease, ses) {
		return found, nil
	}

	fencedAny, err := s.producer.takeOver(s.lease, ses, kindCheckpoint, found.writers(s.cfg.Name, kindCheckpoint))
	if err != nil {
		return nil, err
	}
	if !fencedAny {
		return found, nil
	}
	return s.findNewest(ses) // a save may have arrived between the first scan and the fence
}

// Salvage is Store.Salvage under the lease. It returns the parked entries even if the checkpoint is lost or damaged,
// and allows the next Save to replace that checkpoint.
func (s leasedStore) Salvage(ctx context.Context) (entries []checkpoint.Parked, err error) {
	err = s.withSession(ctx, func(ses *session) error {
		entries, err = s.salvage(ses)
		return err
	})
	return entries, err
}

func (s leasedStore) salvage(ses *session) ([]checkpoint.Parked, error) {
	c, err := s.load(ses)
	if !isLostOrDamaged(err) { // the load succeeded, or failed for another reason
		return c.Parked, err
	}

	entries, damaged, err := s.readParked(ses, unknownCount)
	if err != nil {
		return nil, err
	}
	if damaged != nil {
		s.log.Warn("omitting an unreadable parked entry; its events remain in the dead-letter topic",
			zap.Error(damaged))
	}
	s.loaded = true
	s.initialized = ses.topic // a checkpoint was saved, so the initialization marker was too
	return entries, nil
}

// isLostOrDamaged reports whether err means that a saved checkpoint cannot be loaded.
func isLostOrDamaged(err error) bool {
	return fault.Is(err, fault.CodeCheckpointUnreadable) || fault.Is(err, fault.CodePositionLost)
}

// interpret returns the checkpoint and its record, given the values of the newest checkpoint record and initialization
// marker. Each is nil if the topic has none. A marker without a checkpoint means that the checkpoint was lost.
func (s *Store) interpret(checkpointValue, markerValue []byte) (c checkpoint.Checkpoint, _ *recordValue, err error) {
	if checkpointValue != nil {
		return s.decode(kindCheckpoint, checkpointValue)
	}
	if markerValue == nil {
		return c, nil, checkpoint.ErrNone
	}
	marker, _, err := s.decode(kindMarker, markerValue)
	if err != nil {
		return c, nil, err
	}
	return c, nil, fault.Position(fault.CodePositionLost,
		"Find out what deleted the record. "+recoverCheckpoint,
		nil, "the checkpoint of connector %q is gone from topic %q, although the connector was initialized at %s",
		s.cfg.Name, s.cfg.Topic, marker.SavedAt.Format(time.RFC3339))
}

// decode parses and verifies a record, which must be this connector's. Its errors are faults.
func (s *Store) decode(kind string, value []byte) (checkpoint.Checkpoint, *recordValue, error) {
	v, err := decode(kind, value)
	if err != nil {
		return checkpoint.Checkpoint{}, nil, s.unreadableFault(kind, err)
	}
	c, err := v.checkpoint()
	if err != nil {
		return checkpoint.Checkpoint{}, nil, s.unreadableFault(kind, err)
	}
	if c.Name != s.cfg.Name {
		return checkpoint.Checkpoint{}, nil, s.foreignFault(c.Name)
	}
	return c, v, nil
}

const recoverCheckpoint = "To publish the rows that Kafka lacks and continue, run `outboxd recover`. " +
	"`outboxd checkpoint set --to slot` (Postgres) or `outboxd checkpoint set --to oldest` (MySQL, MariaDB) resumes without comparing, and may publish duplicates. " +
	"As a last resort, `outboxd checkpoint delete` starts over as OUTBOXD_START says, which can skip events."

func (s *Store) unreadableFault(kind string, cause error) error {
	return fault.Position(fault.CodeCheckpointUnreadable,
		"If a newer version of outboxd saved it, run that version: nothing is lost. "+
			"Otherwise the record is damaged. "+recoverCheckpoint,
		cause, "cannot read record %q of topic %q", key(s.cfg.Name, kind), s.cfg.Topic)
}

func (s *Store) foreignFault(name string) error {
	return fault.Position(fault.CodeForeign,
		"Set "+variable+" to another topic, or set OUTBOXD_NAME to the name the checkpoint was saved under.",
		nil, "checkpoint topic %q: the checkpoint is for connector %q, not %q", s.cfg.Topic, name, s.cfg.Name)
}
