package topic

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/retry"
)

// producer is an idempotent producer that keeps saves in order when requests fail. A batch without a response may be in
// the log or may still arrive, because a broker processes buffered requests even after the connection has closed. The
// history
//
//	save A -> no response;  save B -> durable;  A arrives
//
// would leave A as the newest checkpoint. The broker accepts each sequence number once, so the producer uses up the
// sequence numbers of a batch in doubt before it sends the next. A producer outlives its connections.
type producer struct {
	writer   // the producer ID and epoch, if hasID is set
	hasID    bool
	sequence int32  // of the next batch
	inDoubt  int    // number of records in the batch at sequence, if its outcome is unknown
	tenure   tenure // the lease and topic for which the earlier producers have been fenced
	claimed  bool   // its claim is in the log
	fenced   bool   // another instance has taken over since the last load
}

// send appends the records atomically, after everything sent before, and returns the offset of the first. After an
// error they may or may not be in the log. kind is the kind of record that the producer's claim names, such as
// kindCheckpoint.
func (p *producer) send(ctx context.Context, lease checkpoint.Lease, ses *session, kind string, records ...*sarama.Record) (offset int64, err error) {
	if err := p.prepare(ctx, lease, ses, kind); err != nil {
		return 0, err
	}
	return p.produce(ses, records)
}

// sendLast is send for the last batch of a producer ID, which also deletes its claim.
func (p *producer) sendLast(ctx context.Context, lease checkpoint.Lease, ses *session, kind string, records ...*sarama.Record) error {
	if err := p.prepare(ctx, lease, ses, kind); err != nil {
		return err
	}
	if !p.claimed {
		_, err := p.produce(ses, records)
		return err
	}
	records = append(records, tombstone(claimKey(ses.cfg.Name, kind, p.id)))
	if _, err := p.produce(ses, records); err != nil {
		return err
	}
	*p = producer{} // the next send gets a new ID
	return nil
}

// prepare makes the producer ready for its next batch. It checks the lease, which may be nil, only after the claim is
// written: if the lease is still valid then, its next holder is certain to find the claim.
func (p *producer) prepare(ctx context.Context, lease checkpoint.Lease, ses *session, kind string) error {
	if !p.hasID {
		if err := p.init(ctx, ses); err != nil {
			return err
		}
	}
	if err := p.resolveInDoubt(ses); err != nil {
		return err
	}
	if lease != nil && !p.claimed {
		if _, err := p.produce(ses, []*sarama.Record{claimRecord(ses.cfg.Name, kind, p.id)}); err != nil {
			return err
		}
		p.claimed = true
	}
	return checkpoint.CheckLease(lease)
}

// resolveInDoubt ensures that a batch in doubt is either already in the log or never will be. It sends a filler batch
// with the same length and sequence number, and the broker drops the second to arrive as a duplicate. The original is
// not resent, because another instance may have saved since.
func (p *producer) resolveInDoubt(ses *session) error {
	if p.inDoubt == 0 {
		return nil
	}
	records := make([]*sarama.Record, p.inDoubt)
	for i := range records {
		records[i] = tombstone(key(ses.cfg.Name, kindFiller))
	}
	if _, err := p.produce(ses, records); err != nil {
		return fmt.Errorf("resolve an earlier save: %w", err)
	}
	return nil
}

// init requests a new producer ID.
func (p *producer) init(ctx context.Context, ses *session) error {
	// Only a broker that is still fetching IDs from its controller is worth waiting for.
	policy := retry.Policy{Temporary: retry.Is(sarama.ErrOffsetsLoadInProgress), Delay: pollInterval}
	response, err := retry.Do(ctx, policy, func() (*sarama.InitProducerIDResponse, error) {
		request := &sarama.InitProducerIDRequest{Version: 4, ProducerID: -1, ProducerEpoch: -1} // -1: none yet
		response, err := ses.leader.InitProducerID(request)
		if err == nil && !errors.Is(response.Err, sarama.ErrNoError) {
			err = response.Err
		}
		return response, err
	})
	if err != nil {
		return fmt.Errorf("request a producer ID: %w", err)
	}
	*p = producer{writer: writer{response.ProducerID, response.ProducerEpoch}, hasID: true, tenure: p.tenure}
	return nil
}

// produce sends one batch with the current sequence number. The batch is in doubt until the broker has accepted it.
func (p *producer) produce(ses *session, records []*sarama.Record) (offset int64, err error) {
	request := &sarama.ProduceRequest{
		Version:      8,
		RequiredAcks: sarama.WaitForAll,
		Timeout:      int32(ackTimeout / time.Millisecond),
	}
	request.AddBatch(ses.cfg.Topic, 0, p.batch(records))
	p.inDoubt = len(records)
	response, err := ses.leader.Produce(request)
	if err != nil {
		return 0, fmt.Errorf("produce: %w", err)
	}
	block := response.GetBlock(ses.cfg.Topic, 0)
	if block == nil {
		return 0, fmt.Errorf("produce: %w", sarama.ErrIncompleteResponse)
	}
	switch {
	case block.Err == sarama.ErrNoError, block.Err == sarama.ErrDuplicateSequenceNumber:
		p.sequence = int32((int64(p.sequence) + int64(len(records))) & math.MaxInt32) // wraps around to 0
		p.inDoubt = 0
		return block.Offset, nil
	case isFenced(block.Err) && p.claimed:
		*p = producer{fenced: true}
		return 0, errFenced
	case isSuperseded(block.Err):
		*p = producer{} // the broker has lost this producer's state; the next send gets a new ID
	}
	return 0, fmt.Errorf("produce: %w", withDetail(block))
}

func (p *producer) batch(records []*sarama.Record) *sarama.RecordBatch {
	for i, r := range records {
		r.OffsetDelta = int64(i)
	}
	now := time.Now()
	b := &sarama.RecordBatch{
		Version:         2,
		FirstTimestamp:  now,
		MaxTimestamp:    now,
		ProducerID:      p.id,
		ProducerEpoch:   p.epoch,
		FirstSequence:   p.sequence,
		Records:         records,
		LastOffsetDelta: int32(len(records) - 1),
	}
	const maxUncompressed = 100 // a larger batch lists many parked aggregates, and those records compress well
	if len(records) > maxUncompressed {
		b.Codec = sarama.CompressionGZIP
		b.CompressionLevel = sarama.CompressionLevelDefault
	}
	return b
}

func withDetail(block *sarama.ProduceResponseBlock) error {
	if block.ErrorMessage == nil || *block.ErrorMessage == "" {
		return block.Err
	}
	return fmt.Errorf("%w: %s", block.Err, *block.ErrorMessage)
}
