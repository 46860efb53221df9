package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink/kafka/internal/blocker"
	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	pollInterval       = 50 * time.Millisecond
	maxRetryDelay      = 500 * time.Millisecond
	markerPollInterval = 5 * time.Millisecond // while the coordinator writes the last transaction's markers
	// reportAfter is how long a wait lasts before it is reported. Shorter ones are normal while the coordinator writes
	// markers or moves.
	reportAfter = 2 * time.Second
)

var coordinatorFix = fault.Do("Check that the brokers are running and that topic __transaction_state has enough in-sync replicas. Publishing resumes automatically.")

// errTransactionalIDNotFound is TRANSACTIONAL_ID_NOT_FOUND, which sarama does not define.
const errTransactionalIDNotFound sarama.KError = 105

// anyProducer, as the previous ID in InitProducerId, takes over from whichever producer came last.
var anyProducer = producer.ID{ID: -1, Epoch: -1}

// initProducer obtains a new epoch, after the coordinator has ended any open transaction. It fails if the transactional
// ID's last producer was not previous (KIP-360).
//
// repairsCommit means that the epoch is for the repair of a committed transaction. The next instance recognizes such
// an epoch by its transaction timeout, which is an odd number of milliseconds, so all other epochs get an even number.
func (m *Manager) initProducer(ctx context.Context, previous producer.ID, repairsCommit bool) error {
	even := m.cfg.Timeout.Truncate(2 * time.Millisecond)
	timeout := even
	if repairsCommit {
		timeout = repairTimeout
	}
	id, err := m.requestProducerEpoch(ctx, previous, timeout)
	if repairsCommit && errors.Is(err, sarama.ErrInvalidTransactionTimeout) {
		// repairTimeout exceeds the brokers' maximum. Use the configured timeout instead, made odd.
		id, err = m.requestProducerEpoch(ctx, previous, even-time.Millisecond)
	}

	m.hasRepairTimeout = repairsCommit && err == nil
	switch {
	case errors.Is(err, sarama.ErrInvalidTransactionTimeout):
		return fault.Config(fault.CodeConfig, "Lower it, or raise the brokers' transaction.max.timeout.ms.",
			err, "OUTBOXD_TRANSACTION_TIMEOUT=%s is more than the brokers allow", m.cfg.Timeout)
	case err != nil:
		return err
	}
	m.id = id
	m.producer.SetID(id)
	return nil
}

// requestProducerEpoch sends InitProducerId, with the timeout for the new epoch's transactions.
func (m *Manager) requestProducerEpoch(ctx context.Context, previous producer.ID, timeout time.Duration) (producer.ID, error) {
	var id producer.ID
	err := m.request(ctx, "begin transactions", func(b *sarama.Broker) error {
		r, err := b.InitProducerID(&sarama.InitProducerIDRequest{
			Version:            4,
			TransactionalID:    &m.cfg.ID,
			TransactionTimeout: timeout,
			ProducerID:         previous.ID,
			ProducerEpoch:      previous.Epoch,
		})
		if err != nil {
			return err
		}
		id = producer.ID{ID: r.ProducerID, Epoch: r.ProducerEpoch}
		return kafkaconn.CodeError(r.Err)
	})
	return id, err
}

// addPartitions adds partitions to the transaction. On an error for one topic, it also returns that topic.
func (m *Manager) addPartitions(ctx context.Context, partitions map[string][]int32) (failedTopic string, err error) {
	err = m.request(ctx, "add partitions to the transaction", func(b *sarama.Broker) error {
		r, err := b.AddPartitionsToTxn(&sarama.AddPartitionsToTxnRequest{
			Version:         3,
			TransactionalID: m.cfg.ID,
			ProducerID:      m.id.ID,
			ProducerEpoch:   m.id.Epoch,
			TopicPartitions: partitions,
		})
		if err != nil {
			return err
		}
		for topic, results := range r.Errors {
			for _, p := range results {
				// ErrOperationNotAttempted only means that another partition failed.
				if p.Err != sarama.ErrNoError && p.Err != sarama.ErrOperationNotAttempted {
					failedTopic = topic
					return partitionError{partition{topic, p.Partition}, p.Err}
				}
			}
		}
		return nil
	})
	return failedTopic, err
}

// partitionError is the coordinator's answer about one partition.
type partitionError struct {
	partition
	code sarama.KError
}

func (e partitionError) Error() string {
	return fmt.Sprintf("partition %d of topic %q: %v", e.index, e.topic, e.code)
}

func (e partitionError) Unwrap() error { return e.code }

// endTransaction commits or aborts. Repeating it for a completed transaction succeeds.
func (m *Manager) endTransaction(ctx context.Context, end outcome) error {
	return m.request(ctx, "end the transaction", func(b *sarama.Broker) error {
		r, err := b.EndTxn(&sarama.EndTxnRequest{
			Version:           3,
			TransactionalID:   m.cfg.ID,
			ProducerID:        m.id.ID,
			ProducerEpoch:     m.id.Epoch,
			TransactionResult: end == commit,
		})
		if err != nil {
			return err
		}
		return kafkaconn.CodeError(r.Err)
	})
}

// describeTransaction returns the coordinator's state for the transactional ID. The state is zero if the ID is unknown
// or the broker is older than Kafka 3.0.
func (m *Manager) describeTransaction(ctx context.Context) (state sarama.TransactionState, err error) {
	err = m.request(ctx, "describe the last transaction", func(b *sarama.Broker) error {
		r, err := b.DescribeTransactions(&sarama.DescribeTransactionsRequest{TransactionalIDs: []string{m.cfg.ID}})
		if errors.Is(err, sarama.ErrUnsupportedVersion) {
			return nil
		}
		if err != nil {
			return err
		}
		if len(r.TransactionStates) != 1 {
			return nil
		}
		state = r.TransactionStates[0]
		if state.ErrorCode == errTransactionalIDNotFound {
			return nil
		}
		return kafkaconn.CodeError(state.ErrorCode)
	})
	return state, err
}

// request calls send with the transaction coordinator. It retries for up to the transaction timeout while the
// coordinator is busy or moving, so send must be idempotent.
func (m *Manager) request(ctx context.Context, operation string, send func(*sarama.Broker) error) error {
	defer m.coordinatorReason.Clear()
	start := time.Now()
	backoff := retry.NewBackoff(pollInterval, maxRetryDelay)
	for {
		address, err := m.attempt(operation, send)
		switch {
		case err == nil:
			return nil
		case producer.IsFatal(err):
			return m.cfg.DescribeFatal(fmt.Errorf("%s: %w", operation, err))
		}
		retriable := m.prepareRetry(err)
		if !retriable || time.Since(start) > m.cfg.Timeout {
			return fmt.Errorf("%s: %w", operation, err)
		}

		m.log.Debug("retrying a request to the transaction coordinator", zap.String("to", operation), zap.Error(err))
		delay := backoff.Next()
		fix := blocker.ConnectionFix(err, coordinatorFix)
		if errors.Is(err, sarama.ErrConcurrentTransactions) { // the last transaction's markers are being written
			delay = pollDelay(markerPollInterval, start)
			describe := m.cfg.Cluster.Command("kafka-transactions.sh", "describe", "--transactional-id", m.cfg.ID)
			fix = fault.Join(
				fault.Run("Check that the partitions of the last transaction have enough in-sync replicas. To list them, run:", describe),
				fault.Do("Publishing resumes automatically."))
		}
		if errors.Is(err, sarama.ErrUnknownTopicOrPartition) { // of a topic that the transaction is to write
			fix = cmdline.DeletedTopicFix
		}
		failed, _ := errors.AsType[partitionError](err)
		if failed.code == sarama.ErrUnknownTopicOrPartition && m.cfg.Topics.WasDeleted(failed.topic) {
			m.cfg.Topics.ReportDeleted(&m.coordinatorReason, failed.topic)
		} else if time.Since(start) >= reportAfter {
			m.reportCoordinator(address, operation, err, fix)
		}
		if sleepErr := m.sleep(ctx, delay); sleepErr != nil {
			return fmt.Errorf("%s: %w (last response: %w)", operation, sleepErr, err)
		}
	}
}

// pollDelay returns the delay between the polls of a wait that began at start. It grows with the wait, so that a short
// one ends promptly and a long one does not flood the coordinator.
func pollDelay(shortest time.Duration, start time.Time) time.Duration {
	return min(max(shortest, time.Since(start)/8), maxRetryDelay/2)
}

var errNoResponse = errors.New("no response yet")

// attempt calls send once, and reports the wait if it is long. It returns the coordinator's address, if that is known.
func (m *Manager) attempt(operation string, send func(*sarama.Broker) error) (address string, err error) {
	var b *sarama.Broker
	m.reportIfSlow("", operation, func() { b, err = m.coordinator.Broker() })
	if err != nil {
		return "", err
	}
	m.reportIfSlow(b.Addr(), operation, func() { err = send(b) })
	return b.Addr(), err
}

// reportIfSlow calls do, and makes Blocker report it if it takes longer than blocker.LongWait.
func (m *Manager) reportIfSlow(address, operation string, do func()) {
	reported := make(chan struct{})
	timer := time.AfterFunc(blocker.LongWait, func() {
		defer close(reported)
		m.reportCoordinator(address, operation, errNoResponse, coordinatorFix)
	})
	do()
	if !timer.Stop() {
		<-reported // or it could outlast the request
	}
}

// reportCoordinator makes Blocker report a request that does not succeed, and logs that once. address may be empty.
func (m *Manager) reportCoordinator(address, operation string, err error, fix fault.Advice) {
	name := "the transaction coordinator"
	if address != "" {
		name += " (broker " + address + ")"
	}
	what := fmt.Sprintf("%s cannot %s: %v", name, operation, err)
	first := m.coordinatorReason.Set(what, fix)
	if first {
		m.log.Warn("the transaction coordinator is unavailable; events are waiting",
			zap.String("address", address), zap.String("to", operation), zap.Error(err), zap.Stringer("fix", fix))
	}
}

// prepareRetry reports whether err is retriable, and has the coordinator looked up again if it may have moved.
func (m *Manager) prepareRetry(err error) bool {
	switch {
	case coordinatorBusy(err), errors.Is(err, sarama.ErrUnknownTopicOrPartition),
		errors.Is(err, sarama.ErrRequestTimedOut):
		return true
	case coordinatorMoved(err), errors.Is(err, sarama.ErrNotEnoughReplicas),
		errors.Is(err, sarama.ErrBrokerNotAvailable), kafkaconn.Unreachable(err):
		m.coordinator.Forget()
		return true
	}
	return false
}

// coordinatorBusy reports whether the coordinator is still ending the last transaction, or loading its state.
func coordinatorBusy(err error) bool {
	return errors.Is(err, sarama.ErrConcurrentTransactions) || errors.Is(err, sarama.ErrOffsetsLoadInProgress)
}

// coordinatorMoved reports whether another broker, or none, is the coordinator now. sarama names these errors after
// consumer groups, but they apply to transactions too.
func coordinatorMoved(err error) bool {
	return errors.Is(err, sarama.ErrNotCoordinatorForConsumer) ||
		errors.Is(err, sarama.ErrConsumerCoordinatorNotAvailable)
}

// retryDuringOutage repeats an operation, without a time limit, while the brokers are unreachable or the
// coordinator is unavailable. The operation itself must pause between attempts.
func (m *Manager) retryDuringOutage(ctx context.Context, operation func() error) error {
	for {
		err := operation()
		if !isOutage(err) {
			return err
		}
		if ctx.Err() != nil || !m.producer.MaySend() {
			return err
		}
	}
}

// isOutage reports whether err means that the brokers or the coordinator are unavailable for now. It is false for nil.
func isOutage(err error) bool {
	if fault.As(err) != nil || errors.Is(err, producer.ErrClosed) {
		return false
	}
	return coordinatorBusy(err) || coordinatorMoved(err) || kafkaconn.Unreachable(err)
}

// sleep waits for d. It fails if ctx ends or the producer stops first.
func (m *Manager) sleep(ctx context.Context, d time.Duration) error {
	running, cancel := m.producer.WhileRunning(ctx)
	defer cancel()
	if err := retry.Sleep(running, d); err != nil {
		return cmp.Or(ctx.Err(), producer.ErrClosed)
	}
	return nil
}
