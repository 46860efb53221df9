package topic

import (
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/checkpoint"
)

// writer is a producer whose writes may still arrive.
type writer struct {
	id    int64
	epoch int16
}

// tenure identifies one lease over one topic. Earlier writers are fenced once for each tenure.
type tenure struct {
	lease checkpoint.Lease
	topic topicID
}

// claimPrefix begins the keys of the claims for writing one kind of record, such as kindCheckpoint. name is the
// connector's. A claim's whole key is NAME/writer/KIND/PRODUCER_ID.
func claimPrefix(name, kind string) string { return key(name, kindWriter+"/"+kind+"/") }

func claimKey(name, kind string, producerID int64) string {
	return claimPrefix(name, kind) + strconv.FormatInt(producerID, 10)
}

// claimRecord returns a claim. Readers take the producer's ID and epoch from the batch that holds the record. The value
// is an empty checkpoint, only because compaction would remove a record without a value.
func claimRecord(name, kind string, producerID int64) *sarama.Record {
	claimKind := strings.TrimPrefix(claimKey(name, kind, producerID), key(name, ""))
	return record(claimKind, checkpoint.Checkpoint{Name: name, SavedAt: time.Now()})
}

// writers returns the producers that may still write records of a kind, by the keys of their claims.
//
// A scan reads the log backwards and stops at the newest record of that kind. Say that the log has, oldest first:
//
//	claim of 5, claim of 7, checkpoint by 7, claim of 9
//
// The scan finds the claim of 9 and stops at the checkpoint. 7 is added as that record's producer, unless its claim has
// been deleted since. 5 can be left out, because 7 fenced it before writing the checkpoint.
func (s *scan) writers(name, kind string) map[string]writer {
	all := s.claims(name)
	lastWriter, found := s.writtenBy[key(name, kind)]
	if !found {
		return all
	}
	claim := claimKey(name, kind, lastWriter.id)
	claimDeleted := s.newest[claim] != nil && !s.has(claim) // the scan found a tombstone
	if !claimDeleted {
		all[claim] = lastWriter
	}
	return all
}

// claims returns the producers of the claims that a scan has found, by key.
func (s *scan) claims(name string) map[string]writer {
	all := maps.Clone(s.writtenBy)
	maps.DeleteFunc(all, func(k string, _ writer) bool { return !strings.HasPrefix(k, key(name, kindWriter+"/")) })
	return all
}

// mustFence reports whether there is a lease under which the earlier writers have not been fenced yet.
func (p *producer) mustFence(lease checkpoint.Lease, ses *session) bool {
	if lease == nil || !ses.topic.exists {
		return false
	}
	return p.tenure != tenure{lease, ses.topic}
}

// takeOver fences the given writers, and resets p for a new tenure. It returns the result of fenceWriters. A
// writer's records may have arrived between the scan that found it and its fence.
func (p *producer) takeOver(lease checkpoint.Lease, ses *session, kind string, writers map[string]writer) (fences []int64, err error) {
	if p.inDoubt > 0 { // p never learned the outcome of its last batch, which may still arrive
		writers[claimKey(ses.cfg.Name, kind, p.id)] = p.writer
	}
	fences, err = fenceWriters(lease, ses, writers)
	if err != nil {
		return nil, err
	}
	*p = producer{tenure: tenure{lease, ses.topic}} // without an ID or a claim; its next write obtains both
	return fences, nil
}

// fenceWriters raises each writer's epoch with a batch that deletes its claim. It returns the offset of each batch, or
// -1 where none was needed.
func fenceWriters(lease checkpoint.Lease, ses *session, writers map[string]writer) (offsets []int64, _ error) {
	// If the lease has been lost, writers may include this instance's successor, which must not be fenced.
	if err := checkpoint.CheckLease(lease); err != nil {
		return nil, err
	}
	for claim, earlier := range writers {
		next := producer{writer: writer{id: earlier.id, epoch: earlier.epoch + 1}}
		offset, err := next.produce(ses, []*sarama.Record{tombstone(claim)})
		switch {
		case isSuperseded(err):
			offset = -1
		case err != nil:
			return nil, fmt.Errorf("fence an earlier instance's saves: %w", err)
		}
		offsets = append(offsets, offset)
	}
	return offsets, nil
}

// errFenced is the result of every save between a takeover by another instance and the next load.
var errFenced = fmt.Errorf("another instance has taken over: %w", checkpoint.ErrLeaseLost)

func isFenced(err error) bool {
	return errors.Is(err, sarama.ErrInvalidProducerEpoch) || errors.Is(err, sarama.ErrProducerFenced)
}

// isSuperseded reports whether the broker no longer accepts batches that continue a producer's epoch and sequence.
func isSuperseded(err error) bool {
	stateLost := errors.Is(err, sarama.ErrOutOfOrderSequenceNumber) || errors.Is(err, sarama.ErrUnknownProducerID)
	return stateLost || isFenced(err)
}
