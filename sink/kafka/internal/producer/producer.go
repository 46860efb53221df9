// Package producer is an idempotent Kafka producer that uses sarama's client for metadata. sarama's AsyncProducer is
// not used, because it lets later batches of a partition overtake a failed one, and fails the batches of other
// partitions with it.
//
//	Publish -> partition queue -> sender (one per broker) -> Produce request
//	                                   response -> acknowledge -> done callback
//	partitions without a leader -> leader finder (one goroutine)
//	partitions with old records -> retention reader (one goroutine)
//	messages for missing topics -> topic poller (one goroutine, on demand)
//
// A partition has at most one batch in flight. That batch is resent with the same records and sequence number until its
// outcome is known, so nothing can overtake it and the broker can drop duplicates. One mutex guards all state; encoding
// and I/O happen outside it. See docs/development/adr/0005-own-produce-path.md.
//
// To follow a message, read [Producer.Publish], then the methods of sender from collect to receive, and then
// Producer.handleResponse.
//
// # Terms
//
//   - A [Request] is one call of Publish, whose messages may end up in several batches. It is not a Produce request.
//   - A rejected message normally stops the producer, so that no later one overtakes it. An isolated Request is the
//     exception. It has a single message, and its caller is prepared for a rejection.
//   - A batch is in doubt if an earlier attempt may have appended it to the log, as when the response was lost.
//     Resending it unchanged is safe as long as the broker remembers the producer's ID and sequence numbers.
//   - A message is pinned if its caller has chosen the partition.
//   - A default timestamp is one that outboxd chose, normally the commit time, and not the value of a column.
//   - To linger is to delay a Produce request, so that more records can join it.
package producer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/blocker"
	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
)

// ErrClosed is the error for operations that Close or an earlier failure interrupted.
var ErrClosed = errors.New("sink is closed")

// Config configures a Producer. All callbacks are required.
type Config struct {
	Codec           sarama.CompressionCodec
	Partitioner     partitioner.Partitioner
	Linger          time.Duration
	BatchBytes      int
	MaxMessageBytes int
	// MaxRequestBytes limits a Produce request with several batches, before compression. 0: defaultRequestBytes.
	MaxRequestBytes int
	RejectAfter     time.Duration // how long to retry a record after an error that an operator might fix
	MetadataRefresh time.Duration // how often the client refreshes its metadata
	TransactionalID string        // empty: not transactional

	// These turn the cause of a failure into the error that the caller sees.
	DescribeRejection func(cause error, m *sink.Message) error // for an error that concerns one message
	DescribeFatal     func(cause error) error                  // for an error for which IsFatal is true

	// These count retries and possible duplicates, for the metrics.
	Retried            func(reason string)
	PossibleDuplicates func(events int)
}

// Producer publishes messages in order within each partition. ResolveTopics, WaitForRoom, AdoptNewPartitions, Publish
// and Flush belong to the publishing goroutine; in transactions the last three are called under the transaction
// manager's lock instead.
type Producer struct {
	cfg        Config
	log        *zap.Logger
	client     sarama.Client
	topics     *topics.Cache
	disconnect func() // closes all connections

	runCtx    context.Context //nolint:containedctx // ends, with the cause, when the producer stops
	stop      context.CancelCauseFunc
	stopped   <-chan struct{} // runCtx.Done()
	workers   sync.WaitGroup  // senders, leader finder, retention reader and topic poller
	callbacks sync.WaitGroup  // done callbacks that are due or running

	leaderNeeded     signal
	retentionNeeded  signal
	requestEnded     signal // inFlight or unwritten decreased
	partitionDrained signal // a partition became empty
	roomFreed        signal // bufferedBytes decreased, or a broker became usable

	nextPartitionCheck time.Time // see AdoptNewPartitions

	// Each slot holds a reason why events are waiting, if there is one.
	leaderlessReason blocker.Slot // a partition has no leader
	stalledReason    blocker.Slot // describes stalledPartition

	mu     sync.Mutex
	closed bool
	guard  func() bool // reports whether a request may be sent; see SetGuard
	id     ID          // the producer ID and epoch for new partitions
	ends   sink.Ends   // may be nil

	// Where records wait.
	partitions    partitionTable
	missingTopics map[string][]record   // records whose topic does not exist or is hidden, in order
	polling       bool                  // the topic poller is running
	openRequests  map[*Request]struct{} // not done yet
	bufferedBytes int                   // in partition queues and batches, by record.size
	queuedBytes   int                   // the part of it in queues
	copying       bool                  // the last result of DecideCopying

	// The brokers.
	senders          map[*sarama.Broker]*sender
	brokerBackoff    map[int32]*backoff // by ID, for brokers whose connection failed
	clusterBackoff   backoff            // while no broker responds
	inFlight         int                // Produce requests without a response
	unwritten        int                // those of them that are not written yet
	throttling       throttling
	stalledPartition *partition // its leader responds but accepts nothing

	// What the caller is doing, which decides how long requests linger.
	lastPublish    time.Time
	reader         readerProgress
	urgent         bool // it only waits for acknowledgements; see SetUrgent
	announcesWaits bool // it calls ExpectWait before it waits; see AnnounceWaits
	callerWaiting  bool // ExpectWait was called after the last Publish
}

// New returns a producer without connections. Call Start, then InitID or SetID, before publishing.
func New(cfg Config, log *zap.Logger) *Producer {
	runCtx, stop := context.WithCancelCause(context.Background())
	return &Producer{
		cfg:              cfg,
		log:              log,
		runCtx:           runCtx,
		stop:             stop,
		stopped:          runCtx.Done(),
		leaderNeeded:     newSignal(),
		retentionNeeded:  newSignal(),
		requestEnded:     newSignal(),
		partitionDrained: newSignal(),
		roomFreed:        newSignal(),
		guard:            func() bool { return true },
		partitions:       partitionTable{byKey: cfg.Partitioner, byTopic: map[string][]*partition{}},
		missingTopics:    map[string][]record{},
		senders:          map[*sarama.Broker]*sender{},
		brokerBackoff:    map[int32]*backoff{},
		openRequests:     map[*Request]struct{}{},
	}
}

// Start takes ownership of the client. Its connections must send nothing once Stopped is closed or while MaySend is
// false, and disconnect must close them.
func (p *Producer) Start(client sarama.Client, cache *topics.Cache, disconnect func()) {
	p.client = client
	p.topics = cache
	p.disconnect = disconnect
	kafkaconn.UseForMetadata(client)
	p.workers.Go(p.runLeaderFinder)
	p.workers.Go(p.runRetentionReader)
}

// SetGuard sets the function that is checked before each request. See sink.Sink.
func (p *Producer) SetGuard(maySend func() bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.guard = maySend
	p.wakeSenders()
}

// SetEnds makes the producer tell ends about the batches that it cuts from now on.
func (p *Producer) SetEnds(ends sink.Ends) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ends = ends
}

// End returns the end of a partition, or 0 if that is unknown.
func (p *Producer) End(topic string, partition int32) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ends == nil {
		return 0
	}
	return p.ends.End(topic, partition)
}

// MaySend returns the guard's result.
func (p *Producer) MaySend() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.guard()
}

// ID is a producer ID and epoch. With a sequence number it identifies a batch to the broker.
type ID struct {
	ID    int64
	Epoch int16
}

// InitID obtains the ID of a producer that is not transactional.
func (p *Producer) InitID() error {
	id, err := p.requestID()
	if err != nil {
		return err
	}
	p.SetID(id)
	return nil
}

// SetID sets the producer ID of all partitions and restarts their sequences. Nothing may be in flight.
func (p *Producer) SetID(id ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.id = id
	for part := range p.partitions.all() {
		part.id = id
		part.sequence = 0
	}
}

// idTimeout is how long a broker that has just started may take to fetch IDs from its controller.
const idTimeout = 5 * time.Second

// requestID requests a new producer ID. sarama does not check the response's error code, and without a valid ID the
// brokers would not detect duplicates.
func (p *Producer) requestID() (ID, error) {
	deadline := time.Now().Add(idTimeout)
	for {
		response, err := p.client.InitProducerID()
		if err == nil && response.Err != sarama.ErrNoError {
			err = response.Err
		}
		switch {
		case err == nil:
			return ID{ID: response.ProducerID, Epoch: response.ProducerEpoch}, nil
		case IsFatal(err):
			return ID{}, p.cfg.DescribeFatal(err)
		case !errors.Is(err, sarama.ErrOffsetsLoadInProgress) || time.Now().After(deadline):
			return ID{}, fmt.Errorf("request a producer ID: %w", err)
		}
		if err := retry.Sleep(p.runCtx, minRetryDelay); err != nil {
			return ID{}, ErrClosed
		}
	}
}

// Stop ends all sending. Only the first cause is kept. Responses to requests in flight are still processed until Close.
func (p *Producer) Stop(cause error) { p.stop(cause) }

// Stopped returns a channel that is closed when the producer stops.
func (p *Producer) Stopped() <-chan struct{} { return p.stopped }

// Err returns why the producer stopped, or nil.
func (p *Producer) Err() error { return context.Cause(p.runCtx) }

// WhileRunning returns a context that also ends when the producer stops.
func (p *Producer) WhileRunning(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	detach := context.AfterFunc(p.runCtx, cancel)
	return ctx, func() {
		detach()
		cancel()
	}
}

// writeGrace is far longer than it takes to write a request to an open connection.
const writeGrace = 200 * time.Millisecond

// Close stops the producer and waits, until ctx ends, for the responses to requests in flight.
// It then closes the connections and fails the remaining requests.
func (p *Producer) Close(ctx context.Context) error {
	p.stop(ErrClosed)
	p.mu.Lock()
	alreadyClosed := p.closed
	p.closed = true
	p.mu.Unlock()
	if alreadyClosed {
		return nil
	}

	err := p.awaitResponses(ctx)
	p.disconnect()
	p.awaitWorkers()
	p.failOpenRequests()
	p.callbacks.Wait()
	return err
}

// awaitWorkers waits briefly for the goroutines to exit and the client to close. The connections must be closed.
func (p *Producer) awaitWorkers() {
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		p.workers.Wait()
		_ = p.client.Close() // may wait for brokers that are down
	}()
	select {
	case <-exited:
	case <-time.After(5 * writeGrace): // a goroutine is blocked in sarama, but can no longer send
	}
}

// failOpenRequests cancels the retries, and completes every open request with the reason why the producer stopped.
func (p *Producer) failOpenRequests() {
	p.mu.Lock()
	var remaining []func(error)
	for r := range p.openRequests {
		remaining = append(remaining, p.takeCallback(r))
	}
	for part := range p.partitions.all() {
		if part.retryTimer != nil {
			part.retryTimer.Stop()
		}
	}
	p.mu.Unlock()
	for _, done := range remaining {
		p.runCallback(done, p.Err())
	}
}

// awaitResponses waits for the response to every request that was written to a connection.
//
// p.inFlight also counts the unwritten requests, which wait for a connection or for reauthentication. After Stop they
// will never be written. So once only those remain, awaitResponses waits just writeGrace, in case one of them is being
// written at that moment.
func (p *Producer) awaitResponses(ctx context.Context) error {
	var graceOver <-chan time.Time
	for {
		p.mu.Lock()
		inFlight := p.inFlight
		unwritten := p.unwritten
		p.mu.Unlock()
		switch {
		case inFlight == 0:
			return nil
		case inFlight > unwritten: // a written request awaits its response
			graceOver = nil
		case graceOver == nil: // only unwritten requests remain
			graceOver = time.After(writeGrace)
		}
		select {
		case <-p.requestEnded:
		case <-graceOver:
			return nil
		case <-ctx.Done():
			return fmt.Errorf("close kafka sink: %w", ctx.Err())
		}
	}
}

// signal wakes one waiting goroutine. It has capacity 1, so a notification is never lost.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Delays between attempts to send a batch or to find a leader. The longest adds to every outage.
const (
	minRetryDelay = 50 * time.Millisecond
	maxRetryDelay = time.Second
)

// backoff counts consecutive failures and holds the time of the next attempt. The zero value has none.
type backoff struct {
	attempts int
	until    time.Time
	delays   retry.Backoff
}

// extend records a failure and returns the delay before the next attempt.
func (b *backoff) extend() time.Duration {
	if b.attempts == 0 {
		b.delays = retry.NewBackoff(minRetryDelay, maxRetryDelay)
	}
	delay := b.delays.Next()
	b.attempts++
	b.until = time.Now().Add(delay)
	return delay
}
