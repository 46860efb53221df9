// Package kafka is the sink that publishes to Kafka, at least once or in transactions. It also has the checks and topic
// administration for outboxd's check, setup and preview commands.
//
// [Sink] coordinates three internal packages. Its Publish resolves the topics of a batch (package topics), waits for
// room in the buffer, and queues the messages in an idempotent producer (package producer), which calls done when the
// brokers have acknowledged them all. With exactly-once delivery, package txn first adds their partitions to the open
// transaction. The connection settings are in package kafkaconn.
//
// A message that Kafka will never accept becomes a [sink.Refusal], with a reason and a fix. The validator finds most
// such messages before they are sent, and Config.reject translates the errors that occur afterward.
package kafka

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
	"github.com/outboxd/outboxd/sink/kafka/internal/txn"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

var (
	_ sink.Sink                   = (*Sink)(nil)
	_ sink.Validator              = (*Sink)(nil)
	_ sink.Isolator               = (*Sink)(nil)
	_ sink.RetentionChecker       = (*Sink)(nil)
	_ sink.Copier                 = (*Sink)(nil)
	_ sink.Committer              = (*Sink)(nil)
	_ sink.BlockerReporter        = (*Sink)(nil)
	_ sink.OldestInFlightReporter = (*Sink)(nil)
	_ sink.OffsetReporter         = (*Sink)(nil)
	_ sink.TopicChecker           = (*Sink)(nil)
)

// Sink publishes to Kafka. One goroutine calls Publish, Try, Judge, Isolate, CheckRetention, Copies and PublishCopy; the
// other methods may run concurrently with it. A done callback runs in a goroutine of the sink or within Publish.
type Sink struct {
	sink.Pacer // the producer

	cluster   kafkaconn.Cluster
	validator validator
	topics    *topics.Cache
	history   *topics.History
	producer  *producer.Producer
	txn       *txn.Manager // nil without Config.TransactionalID

	stateTopics []string // the checkpoint topic and the dead-letter topic
}

// ReportOffsets implements sink.OffsetReporter.
func (s *Sink) ReportOffsets(ends sink.Ends) {
	s.history.Follow(ends)
	s.producer.SetEnds(eventEnds{ends, s.stateTopics})
}

// eventEnds passes on the acknowledgements of the event topics. The other two have their own ways to notice a loss.
type eventEnds struct {
	sink.Ends
	stateTopics []string
}

func (e eventEnds) Acknowledged(batch sink.Acknowledgement) {
	if !slices.Contains(e.stateTopics, batch.Topic) {
		e.Ends.Acknowledged(batch)
	}
}

// Open connects to the brokers. If none responds it returns the error of each, and the caller may retry.
func Open(ctx context.Context, cfg Config, log *zap.Logger) (*Sink, error) {
	cfg = cfg.withDefaults()
	if err := CheckFeatures(cfg); err != nil {
		return nil, err
	}
	if cfg.ParkRejected {
		if err := cfg.ensureDeadLetterTopic(ctx, log); err != nil {
			return nil, err
		}
	}

	connected, disconnect := context.WithCancel(context.Background())
	detach := context.AfterFunc(ctx, disconnect) // ctx bounds the connections only until Open returns
	s, err := open(connected, disconnect, cfg, log)
	detached := detach()
	if !detached && err == nil { // ctx ended just as open succeeded, and has closed the connections
		_ = s.Close(ctx)
		err = ctx.Err()
	}
	if err != nil {
		disconnect()
		return nil, fmt.Errorf("open kafka sink: %w", err)
	}
	return s, nil
}

// open builds a sink whose connections last until disconnect ends ctx.
func open(ctx context.Context, disconnect func(), cfg Config, log *zap.Logger) (*Sink, error) {
	conf, codec, err := cfg.producerSarama(ctx)
	if err != nil {
		return nil, err
	}
	cfg.history = new(topics.History)
	p := producer.New(cfg.producerConfig(codec), log)
	// Dialing or reauthentication can delay a request, so the connections check again that it may still be sent.
	kafkaconn.GateWrites(conf, p.Stopped(), p.MaySend)

	versions, err := kafkaconn.AskAny(conf, apiVersions) // unlike NewClient, it reports each broker's error
	if err != nil {
		return nil, err
	}
	if err := validateBroker(versions, codec, log); err != nil {
		return nil, err
	}

	client, err := cfg.Cluster().NewClient(conf)
	if err != nil {
		return nil, err
	}
	s := &Sink{Pacer: p, validator: cfg.validator(), topics: topics.NewCache(cfg.topicsConfig(log), client, log), producer: p}
	s.cluster, s.history = cfg.Cluster(), cfg.history
	s.stateTopics = []string{cfg.CheckpointTopic, cfg.DeadLetterTopic}
	p.Start(client, s.topics, disconnect)
	if cfg.TransactionalID == "" {
		err = p.InitID()
	} else {
		s.txn = txn.NewManager(cfg.txnConfig(s.topics), client, p, log)
		err = s.txn.TakeOver(ctx)
	}
	if err != nil {
		_ = p.Close(ctx)
		return nil, err
	}
	return s, nil
}

// Guard implements sink.Sink. The sink sends nothing unless may reports true.
func (s *Sink) Guard(may func() bool) { s.producer.SetGuard(may) }

// Publish implements sink.Sink. It blocks while the producer's buffer is full. Messages for a topic that does not exist
// yet are held, and those for other topics overtake them. In a transaction Publish waits for the topic instead, and
// stops the sink if ctx ends first.
func (s *Sink) Publish(ctx context.Context, msgs []sink.Message, done func(error)) {
	s.publish(ctx, msgs, &producer.Request{Done: done})
}

// Try implements sink.Isolator. It publishes one message, whose rejection need not stop the sink: a rejected message
// uses no sequence number and leaves nothing in a transaction.
func (s *Sink) Try(ctx context.Context, one []sink.Message, done func(error)) {
	s.publish(ctx, one, &producer.Request{Done: done, Isolated: true})
}

// Copies implements sink.Copier. It reports whether msgs should go to PublishCopy, which is so for small messages while
// many partitions are under load.
func (s *Sink) Copies(msgs []sink.Message) bool { return s.producer.DecideCopying(msgs) }

// PublishCopy implements sink.Copier. It is like Publish, but queues copies of the messages. released reports that the
// sink no longer uses msgs.
func (s *Sink) PublishCopy(ctx context.Context, msgs []sink.Message, done func([]sink.Message, error)) (released bool) {
	r := &producer.Request{Copy: true, Batch: msgs}
	r.Done = func(err error) { done(r.Batch, err) }
	s.publish(ctx, msgs, r)
	return r.Copied
}

// publish queues msgs as the request r. If a preparatory step fails, so does r.
func (s *Sink) publish(ctx context.Context, msgs []sink.Message, r *producer.Request) {
	// Both waits happen before the transaction lock is taken, so that they do not block a commit.
	err := s.producer.ResolveTopics(ctx, msgs)
	s.producer.WaitForRoom(ctx)
	if err == nil && s.txn != nil {
		err = s.txn.Lock(ctx)
		if err == nil {
			defer s.txn.Unlock()
		}
	}
	if err == nil {
		err = s.producer.AdoptNewPartitions(ctx)
	}

	switch {
	case err != nil:
		s.producer.FailUnsent(r, err)
	case s.txn != nil:
		s.txn.Publish(ctx, msgs, r)
	default:
		s.producer.Publish(ctx, msgs, r, nil) // only a transaction needs the beforeQueue callback
	}
}

// Commit implements sink.Committer. It requires Config.TransactionalID.
func (s *Sink) Commit(ctx context.Context, records func() []sink.Message) error {
	err := s.txn.Commit(ctx, records)
	if err != nil {
		s.producer.Stop(err)
	}
	return err
}

// Judge implements sink.Validator. It rejects an oversized message, an invalid topic name, a timestamp out of range,
// and a partition that the topic is known not to have.
func (s *Sink) Judge(m *sink.Message) *sink.Refusal {
	if r := s.validator.validate(m); r != nil {
		return r
	}
	return partitionRefusal(s.producer.CheckPartition(m))
}

// Isolate implements sink.Isolator. It reports whether m, uncompressed, exceeds its topic's size limit, or whether that
// topic has recently rejected all messages, or one that lacked a key as m does. It warns once per table about messages
// near the limit.
func (s *Sink) Isolate(m *sink.Message) bool { return s.topics.IsDoubtful(m) }

// CheckRetention implements sink.RetentionChecker. It passes m if its topic's settings may not be read.
func (s *Sink) CheckRetention(ctx context.Context, m *sink.Message) error {
	if !hasColumnTimestamp(m) {
		return nil
	}
	retention, err := s.topics.ExceededRetention(ctx, m)
	if err != nil || retention == topics.Forever {
		return err
	}
	return expiryRefusal(s.cluster, m, retention)
}

// Found implements sink.TopicChecker. It creates the topic if Config.CreateTopics is set.
func (s *Sink) Found(ctx context.Context, topic string) (bool, error) {
	partitions, err := s.topics.Lookup(ctx, &sink.Message{Topic: topic})
	return partitions > 0, err
}

// Waiting implements sink.BlockerReporter. It reports a missing topic, a partition that has no leader or accepts
// nothing, a transaction that cannot end, or an unavailable coordinator.
func (s *Sink) Waiting() (what string, fix fault.Advice) {
	reason := cmp.Or(s.topics.Blocker(), s.producer.Blocker())
	if reason == nil && s.txn != nil {
		reason = s.txn.Blocker()
	}
	if reason == nil {
		return "", fault.Advice{}
	}
	return reason.What, reason.Fix
}

// Oldest implements sink.OldestInFlightReporter.
func (s *Sink) Oldest() (sink.Unanswered, bool) { return s.producer.Oldest() }

// Close stops sending and waits, until ctx ends, for the responses to requests in flight.
// It then closes the connections and fails the remaining batches.
func (s *Sink) Close(ctx context.Context) error { return s.producer.Close(ctx) }
