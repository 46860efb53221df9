package topic

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
)

// Load reads the checkpoint. It returns checkpoint.ErrNone if the topic does not exist or has no record of this
// connector. It returns a *fault.Error if the checkpoint is damaged, or is missing although the initialization marker
// exists (CodePositionLost). It never creates the topic.
func (s *Store) Load(ctx context.Context) (c checkpoint.Checkpoint, err error) {
	err = s.withSession(ctx, func(ses *session) error {
		c, err = s.load(ses)
		return err
	})
	return c, err
}

// load reads this connector's checkpoint, and replaces all that the store remembers about the topic. It sets s.loaded,
// which allows saves, only if it finds either a valid checkpoint or that none was ever saved.
func (s *Store) load(ses *session) (checkpoint.Checkpoint, error) {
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
func (s *Store) fenceAndFind(ses *session) (*scan, error) {
	found, err := s.findNewest(ses)
	if err != nil {
		return nil, err
	}
	if !s.producer.mustFence(s.lease, ses) {
		return found, nil
	}

	fences, err := s.producer.takeOver(s.lease, ses, kindCheckpoint, found.writers(s.cfg.Name, kindCheckpoint))
	if err != nil {
		return nil, err
	}
	// If the fences directly follow the scanned part of the log, nothing has been written since the scan.
	for _, offset := range fences {
		if offset != s.end {
			return s.findNewest(ses) // a save may have arrived between the first scan and the fence
		}
		s.end++
	}
	return found, nil
}

// Salvage returns the parked entries, even if the checkpoint is lost or damaged, and allows the next Save to replace
// that checkpoint.
func (s *Store) Salvage(ctx context.Context) (entries []checkpoint.Parked, err error) {
	err = s.withSession(ctx, func(ses *session) error {
		entries, err = s.salvage(ses)
		return err
	})
	return entries, err
}

func (s *Store) salvage(ses *session) ([]checkpoint.Parked, error) {
	c, err := s.load(ses)
	if !isLostOrDamaged(err) { // the load succeeded, or failed for another reason
		return c.Parked, err
	}

	entries, damaged, err := s.readParked(ses, unknownCount)
	if err != nil {
		return nil, err
	}
	if damaged != nil {
		s.log.Warn("omitting an unreadable parked entry; its events remain in the dead-letter topic", zap.Error(damaged))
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
	gone := fmt.Sprintf("the checkpoint of connector %q is gone from topic %q, although the connector was initialized at %s",
		s.cfg.Name, s.cfg.Topic, marker.SavedAt.Format(time.RFC3339))
	return c, nil, fault.New(fault.CodePositionLost, fault.ExitPosition, nil, gone, fault.Do("Find out what deleted the record."), recoverCheckpoint)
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

// findNewest finds this connector's newest checkpoint record. On the way it collects the initialization marker and the
// claims.
func (s *Store) findNewest(ses *session) (*scan, error) {
	all, end, err := s.scanLog(ses, claimPrefix(s.cfg.Name, kindCheckpoint), key(s.cfg.Name, kindMarker))
	if err != nil {
		return nil, err
	}
	s.end = end
	if !all.has(key(s.cfg.Name, kindCheckpoint)) {
		if err := s.confirmAbsent(ses, all, end); err != nil {
			return nil, err
		}
	}
	s.log.Debug("checkpoint topic read", zap.String("topic", s.cfg.Topic),
		zap.Int("fetches", all.cost.fetches), zap.Int("records", all.cost.records))
	return all, nil
}

// scanLog reads backwards to this connector's newest checkpoint record, collecting otherKeys and the keys with prefix,
// if that is not empty. The end offset is listed once, so that concurrent saves do not prolong the scan. If the error
// is checkpoint.ErrOpen, because a Kafka transaction is still open, the scan is returned too.
func (s *Store) scanLog(ses *session, prefix string, otherKeys ...string) (all *scan, end int64, err error) {
	end, err = ses.offset(sarama.OffsetNewest)
	if err != nil {
		return nil, 0, err
	}
	checkpointKey := key(s.cfg.Name, kindCheckpoint)
	all = ses.newScan(end, append(otherKeys, checkpointKey)...)
	all.prefix = prefix
	return all, end, all.backwards(end, checkpointKey)
}

// confirmAbsent rules out the two ways in which a scan up to end can miss a checkpoint that exists: the broker withheld
// the record, or another instance replaced it during the scan. In the second case it adds the new records to found.
func (s *Store) confirmAbsent(ses *session, found *scan, end int64) error {
	if err := confirmNotWithheld(ses, found); err != nil {
		return err
	}

	// If another instance saved during the scan, compaction may have removed the old record before the scan reached it.
	// The new one is after end.
	newEnd, err := ses.offset(sarama.OffsetNewest)
	if err != nil {
		return err
	}
	if newEnd == end {
		return nil
	}
	late := newScan(ses.fetcher(newEnd), key(s.cfg.Name, kindCheckpoint), key(s.cfg.Name, kindMarker))
	if err := late.readWindow(end, newEnd); err != nil {
		return err
	}
	for k, v := range late.newest {
		if v != nil {
			found.newest[k] = v
		}
	}
	return nil
}

// confirmNotWithheld fails if a scan of the whole log got an empty response where there are records. Such a response
// normally means that compaction has removed them, but the protocol also allows a broker to return nothing.
func confirmNotWithheld(ses *session, all *scan) error {
	if !all.sawEmpty {
		return nil
	}
	return confirmNoRecordBefore(ses, all.lowest)
}

// confirmNoRecordBefore fails if the broker knows of a record before offset.
func confirmNoRecordBefore(ses *session, offset int64) error {
	first, err := ses.offset(firstRecordTime)
	if err != nil {
		return err
	}
	if first >= 0 && first < offset {
		return fmt.Errorf("the broker has a record at offset %d but did not return it", first)
	}
	return nil
}

// findKey reads backwards from end to the newest record of k, collecting the keys with prefix, if that is not empty.
func findKey(ses *session, k, prefix string, end int64) (*scan, error) {
	found := ses.newScan(end, k)
	found.prefix = prefix
	return found, found.backwards(end, k)
}

// unknownCount makes readParked read the whole log.
const unknownCount = math.MaxInt

// scanAll reads the whole log for this connector's records of every kind.
func (s *Store) scanAll(ses *session) (*scan, error) {
	all := ses.newScan(s.end)
	all.prefix = key(s.cfg.Name, "")
	return all, all.backwardsUntil(s.end, 2*firstWindow, func() bool { return false })
}

var recoverCheckpoint = fault.Join(
	fault.Run("To publish the rows that Kafka lacks and continue, run:", "outboxd recover"),
	fault.Do("To resume without comparing, which may publish duplicates, use `outboxd checkpoint set --to slot` (Postgres) or `outboxd checkpoint set --to oldest` (MySQL, MariaDB)."),
	fault.Do("As a last resort, `outboxd checkpoint delete` starts over as OUTBOXD_START says, which can skip events."))

func (s *Store) unreadableFault(kind string, cause error) error {
	return fault.New(fault.CodeCheckpointUnreadable, fault.ExitPosition, cause,
		fmt.Sprintf("cannot read record %q of topic %q", key(s.cfg.Name, kind), s.cfg.Topic),
		fault.Do("If a newer version of outboxd saved it, run that version, which loses nothing. Otherwise the record is damaged."),
		recoverCheckpoint)
}

func (s *Store) foreignFault(name string) error {
	return fault.Position(fault.CodeForeign,
		"Set "+variable+" to another topic, or set OUTBOXD_NAME to the name the checkpoint was saved under.",
		nil, "checkpoint topic %q: the checkpoint is for connector %q, not %q", s.cfg.Topic, name, s.cfg.Name)
}
