// Package txn runs a producer's Kafka transactions (KIP-98), for exactly-once delivery. Partitions are added to the
// open transaction before anything is sent to them, and Commit ends it.
//
// There is no abort. Any failure stops the producer, and the next Manager's TakeOver ends what was left open. The
// coordinator then raises the epoch, which fences anything the old producer still sends.
//
// The checkpoint records are written in the same transaction as the events, so that both are committed or neither.
//
// # Missing markers
//
// The coordinator is the broker that keeps the state of a transactional ID. A transaction ends in a partition when the
// coordinator writes a marker there, which says commit or abort. But it treats a partition without a leader as deleted,
// and skips it (KAFKA-20734). That happens when all brokers stop or start. For example:
//
//  1. Transaction 1 writes to partitions A and B, and commits while B has no leader. Only A gets the marker.
//  2. B's consumers stall before the committed records. If B is the checkpoint topic, no checkpoint can be read.
//  3. Transaction 2 writes to B and is aborted. Its marker also aborts the records of transaction 1.
//
// So no transaction begins until the last one's marker is in every partition.
//
// A partition's leader epoch grows with each change of leader. If it is the same before and after a transaction ends,
// the partition had a leader throughout, and has the marker. (The producer epoch is unrelated: raising it makes the
// brokers reject the producer's earlier requests.)
//
// If any leader epoch has changed, the Manager makes a repair: an empty transaction on the same partitions, which ends
// as the last one did, and so writes the marker again. Each checkpoint lists the partitions and their leader epochs in
// a header, so that the next instance can make the repair in [Manager.TakeOver].
//
// # Lost records
//
// A new leader may lack the partition's last records, and a marker takes an offset. If the event at offset 9 and its
// marker at 10 are lost, the repair's marker brings the partition back to its end of 10, and nothing shows the loss any
// more. So a takeover has the losses stored first; see Config.NoteLosses. A commit that finds one leaves its repair to
// the next takeover.
package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/blocker"
	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Config configures a Manager.
type Config struct {
	Cluster     kafkaconn.Cluster
	ID          string        // transactional ID
	Timeout     time.Duration // transaction timeout
	RejectAfter time.Duration // how long to wait for a missing ACL on a topic
	Topics      *topics.Cache // knows whether that wait has been made already

	CheckpointTopic string
	Checkpoints     CheckpointReader // may be nil
	// NoteLosses stores which of the partitions are below their ends, before a takeover has markers written to them. It
	// returns ErrCheckpointOpen if a transaction hides the ends. It may be nil.
	NoteLosses func(ctx context.Context, partitions map[string][]int32) error

	// These turn the cause of a failure into the error that the caller sees.
	DescribeRejection func(cause error, m *sink.Message) error // for an error that concerns one message
	DescribeFatal     func(cause error) error                  // for an error that stops the producer
}

// Manager owns the transactions of one producer.
type Manager struct {
	cfg         Config
	log         *zap.Logger
	client      sarama.Client
	producer    *producer.Producer
	coordinator coordinator

	// These hold what Blocker reports: a wait for the coordinator, and a wait for a partition's leader.
	coordinatorReason blocker.Slot
	leaderlessReason  blocker.Slot

	lock              chan struct{} // capacity 1; guards the fields below
	id                producer.ID
	transactionNumber int          // of the open transaction, from 1
	enlisted          []partition  // its partitions
	observedEpochs    leaderEpochs // the latest of each partition that has been in a transaction
	hasRepairTimeout  bool         // the current producer epoch was obtained for the repair of a commit

	// checkpointTargets are the partitions of the last commit's checkpoint records, as empty messages for enlist.
	// The next commit's records most likely go there too.
	checkpointTargets []sink.Message
}

// coordinator is a *kafkaconn.Coordinator, except in tests.
type coordinator interface {
	Broker() (*sarama.Broker, error)
	Forget()
}

// NewManager returns a manager for p. Call TakeOver before using it.
func NewManager(cfg Config, client sarama.Client, p *producer.Producer, log *zap.Logger) *Manager {
	return &Manager{
		cfg:               cfg,
		log:               log,
		client:            client,
		producer:          p,
		coordinator:       kafkaconn.NewCoordinator(client, cfg.ID),
		lock:              make(chan struct{}, 1),
		transactionNumber: 1,
		observedEpochs:    leaderEpochs{},
	}
}

// Lock excludes commits. It fails if ctx ends or the producer stops first.
func (m *Manager) Lock(ctx context.Context) error {
	select {
	case m.lock <- struct{}{}:
		return nil
	case <-m.producer.Stopped():
		return producer.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Unlock undoes Lock.
func (m *Manager) Unlock() { <-m.lock }

// Publish publishes messages in the open transaction. The caller must hold the lock.
func (m *Manager) Publish(ctx context.Context, msgs []sink.Message, r *producer.Request) {
	m.producer.Publish(ctx, msgs, r, m.enlist)
}

// enlist adds the partitions of msgs to the transaction, unless they are in it already.
func (m *Manager) enlist(ctx context.Context, msgs []sink.Message) error {
	partitions := m.producer.Enlist(msgs, m.transactionNumber)
	if partitions == nil {
		return nil
	}
	enlistedBefore := len(m.enlisted)
	for topic, indexes := range partitions {
		for _, index := range indexes {
			m.enlisted = append(m.enlisted, partition{topic: topic, index: index})
		}
	}

	deadline := time.Now().Add(m.cfg.RejectAfter)
	for {
		failedTopic, err := m.addPartitions(ctx, partitions)
		if !errors.Is(err, sarama.ErrTopicAuthorizationFailed) {
			return err
		}
		if time.Now().After(deadline) || m.cfg.Topics.HasWaited(failedTopic, err) {
			// The coordinator has added none of the partitions, and the transaction may go on without them.
			m.producer.Unenlist(partitions)
			m.enlisted = m.enlisted[:enlistedBefore]
			// Reject the first message for the denied topic, or the first of all if none has that topic.
			i := slices.IndexFunc(msgs, func(msg sink.Message) bool { return msg.Topic == failedTopic })
			rejected := &msgs[max(i, 0)]
			m.cfg.Topics.RecordRejected(rejected, err)
			return m.cfg.DescribeRejection(err, rejected)
		}
		if err := m.sleep(ctx, pollInterval); err != nil { // the ACL may still be propagating
			return err
		}
	}
}

// Commit implements sink.Committer. After an error the caller must stop the producer.
func (m *Manager) Commit(ctx context.Context, checkpoint func() []sink.Message) error {
	if err := m.Lock(ctx); err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	defer m.Unlock()

	if err := m.writeCheckpoint(ctx, checkpoint); err != nil {
		return err
	}
	if !m.producer.MaySend() { // the guard that the producer consults before sending applies to the commit too
		return fmt.Errorf("commit: %w", producer.ErrClosed)
	}
	partitions, err := m.observeOpenPartitions(ctx)
	if err != nil {
		return err
	}
	if err := m.endEverywhere(ctx, partitions, commit); err != nil {
		return err
	}
	m.transactionNumber++
	m.enlisted = m.enlisted[:0]
	return nil
}

// writeCheckpoint flushes the producer, then publishes the checkpoint records and waits for their acknowledgment, all
// within the transaction timeout.
func (m *Manager) writeCheckpoint(ctx context.Context, checkpoint func() []sink.Message) error {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Timeout)
	defer cancel()
	m.producer.SetUrgent(true)
	defer m.producer.SetUrgent(false)

	// Adding the checkpoint's partitions while the last events are in flight saves a round trip.
	if err := m.enlist(ctx, m.checkpointTargets); err != nil {
		return err
	}
	if err := m.producer.Flush(ctx); err != nil {
		return err
	}
	// The header below must list the leader epoch of every partition in the transaction.
	if _, err := m.observeOpenPartitions(ctx); err != nil {
		return err
	}

	records := checkpoint()
	m.rememberCheckpointTargets(records)
	last := &records[len(records)-1]
	last.Headers = append(last.Headers, m.observedEpochs.header())
	return m.publishCheckpoint(ctx, records)
}

// rememberCheckpointTargets sets m.checkpointTargets to the partitions that records name explicitly.
func (m *Manager) rememberCheckpointTargets(records []sink.Message) {
	m.checkpointTargets = m.checkpointTargets[:0]
	for i := range records {
		if r := &records[i]; r.Pinned {
			target := sink.Message{Topic: r.Topic, Pinned: true, Partition: r.Partition}
			m.checkpointTargets = append(m.checkpointTargets, target)
		}
	}
}

// publishCheckpoint publishes records in the open transaction, and waits for their acknowledgment.
func (m *Manager) publishCheckpoint(ctx context.Context, records []sink.Message) error {
	result := make(chan error, 1)
	m.Publish(ctx, records, &producer.Request{Done: func(err error) { result <- err }})
	var err error
	select {
	case err = <-result:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("publish the checkpoint: %w", err)
	}
	return nil
}

// Blocker describes why a transaction cannot proceed or end, or returns nil.
func (m *Manager) Blocker() *blocker.Reason {
	return cmp.Or(m.leaderlessReason.Get(), m.coordinatorReason.Get())
}
