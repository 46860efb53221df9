package topic

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/checkpoint"
)

// Delete removes this connector's checkpoint, even a damaged one, with its initialization marker, parked entries,
// ledger and notes. The topic and other connectors' records remain.
func (s *Store) Delete(ctx context.Context) error {
	return s.withSession(ctx, func(ses *session) error { return s.delete(ctx, ses) })
}

// delete writes a tombstone for each of the connector's records: the checkpoint and everything stored with it. The
// difficulty is that a delayed write could arrive after the tombstone, and bring the record back.
func (s *Store) delete(ctx context.Context, ses *session) error {
	// Loading fences the earlier lease holders, and fails on another connector's checkpoint.
	_, err := s.load(ses)
	if !ses.topic.exists { // nothing to delete; err is checkpoint.ErrNone
		return nil
	}
	noUsableCheckpoint := errors.Is(err, checkpoint.ErrNone) || isLostOrDamaged(err)
	if err != nil && !noUsableCheckpoint {
		return err
	}

	// Find the records of every kind, including damaged ones and those that an earlier deletion has left.
	found, err := s.scanAll(ses)
	if err != nil {
		return err
	}
	if len(found.values()) == 0 && s.producer.inDoubt == 0 { // a write that is in doubt may still arrive
		return nil
	}

	if err := s.fenceOtherWriters(ses, found); err != nil {
		return err
	}
	if err := s.producer.sendLast(ctx, s.lease, ses, kindCheckpoint, s.tombstones(found)...); err != nil {
		return err
	}

	// The store is now as after a Load that found nothing.
	s.loaded = true
	s.initialized = topicID{}
	s.parked = nil
	s.ledger = ledgerRecord{}
	return nil
}

// fenceOtherWriters keeps a note that another process is saving from arriving after the tombstones. The claims in found
// show whom to fence. Without a lease, nothing is fenced.
func (s *Store) fenceOtherWriters(ses *session, found *scan) error {
	if s.lease == nil {
		return nil
	}
	claims := found.claims(s.cfg.Name)
	ownClaim := claimKey(s.cfg.Name, kindCheckpoint, s.producer.id)
	delete(claims, ownClaim)
	_, err := fenceWriters(s.lease, ses, claims)
	return err
}

// tombstones returns the records that delete what a scan has found, and what may have been written since.
func (s *Store) tombstones(found *scan) []*sarama.Record {
	keys := slices.Collect(maps.Keys(found.values()))
	keys = append(keys, key(s.cfg.Name, kindMarker), key(s.cfg.Name, kindCheckpoint))
	if s.lease != nil { // a note may have arrived between the scan and the fence
		keys = append(keys, key(s.cfg.Name, kindPurged), key(s.cfg.Name, kindAttached), key(s.cfg.Name, kindLosses))
	}
	if s.ledger.inDoubt { // its record may still arrive
		keys = append(keys, key(s.cfg.Name, kindLedger))
	}
	slices.Sort(keys)

	var records []*sarama.Record
	for _, k := range slices.Compact(keys) {
		records = append(records, tombstone(k))
	}
	return records
}
