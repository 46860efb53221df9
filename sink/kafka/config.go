package kafka

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
	"github.com/outboxd/outboxd/sink/kafka/internal/txn"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
)

// Config configures the sink. Only Brokers is required.
type Config struct {
	// Brokers are the bootstrap brokers, as host:port.
	Brokers []string
	// Security configures TLS, SASL and the client id. The default is neither TLS nor SASL.
	Security kafkaconn.Security
	// Compression is none, gzip, snappy, lz4 or zstd. The default is lz4.
	Compression string
	// Partitioner assigns keys to partitions as another client does: murmur2 (Java), crc32 (librdkafka) or fnv1a
	// (sarama). The default is murmur2.
	Partitioner string
	// Linger is how long a record may wait for others to share its request.
	// With 0, batches form only while a request is in flight.
	Linger time.Duration
	// BatchBytes ends the linger once that many bytes are waiting for a broker. The sink buffers twice as much, but
	// from 2 to 16 MiB. The default is 1 MiB.
	BatchBytes int
	// MaxMessageBytes limits the uncompressed key, value and headers of a message, and the size of a partition's batch.
	// The default is 1 MiB.
	MaxMessageBytes int
	// RejectAfter is how long an error that an operator could fix, such as a missing topic or ACL, is retried before
	// the event is rejected. Later events with the same topic and error are rejected at once, until that error has not
	// occurred for RejectAfter. The default is 1 minute.
	RejectAfter time.Duration
	// Refresh is the interval between periodic metadata refreshes. The default is 1 minute.
	Refresh time.Duration

	// TopicPrefix is the common prefix of the event topics, if any, for use in ACL commands.
	TopicPrefix string
	// CreateTopics makes the sink create missing topics instead of waiting for them.
	CreateTopics bool
	// TopicPartitions and TopicReplication apply to created topics. The defaults are the brokers'.
	TopicPartitions  int32
	TopicReplication int16
	// CheckpointTopic and DeadLetterTopic name the topics that are created with special settings.
	CheckpointTopic string
	DeadLetterTopic string

	// ParkRejected declares that the caller parks rejected events in DeadLetterTopic.
	ParkRejected bool
	// ParkMissingTopics applies to transactions, where a missing topic blocks all events. If DeadLetterTopic is usable,
	// the sink rejects that topic's events after 1.5 seconds, with Refusal.Early set, so that the caller can park them.
	// A dead-letter topic with warnings, such as a retention limit, counts as usable only with ParkRejected.
	ParkMissingTopics bool
	// CreateDeadLetterTopic allows creating DeadLetterTopic: in Open with ParkRejected, and otherwise when
	// ParkMissingTopics needs it.
	CreateDeadLetterTopic bool

	// TransactionalID, if set, makes the sink publish in transactions. See sink.Committer.
	TransactionalID string
	// TransactionTimeout is how long a transaction may stay open before the brokers abort it. The default is 15
	// seconds.
	TransactionTimeout time.Duration
	// Checkpoints reads CheckpointTopic. After a broker outage, the previous instance's last transaction may lack its
	// commit marker in some partitions. The checkpoint lists that transaction's partitions, so that Open can have the
	// markers written again. If Checkpoints is nil, Open may miss some.
	Checkpoints CheckpointReader
	// NoteLosses, if set, is called before Open has markers written to partitions whose leaders may have changed. A
	// marker can take the offset of a lost event, so whatever shows that loss must be durable when the call returns. It
	// returns ErrCheckpointOpen if a transaction hides the checkpoint, and is then called again once that has ended.
	NoteLosses func(ctx context.Context, partitions map[string][]int32) error

	// Limits holds what is known of the topics' size limits and recent rejections. Successive sinks of a connector
	// should share one; otherwise each is stopped by a rejection before it learns from it. The default is empty.
	Limits *topics.Limits
	// Retried, if set, is called for each batch that will be resent, with a short, stable reason.
	// It must not block.
	Retried func(reason string)
	// PossibleDuplicates, if set, is called with the number of events resent when the broker may be unable to
	// deduplicate them. It must not block.
	PossibleDuplicates func(events int)

	history *topics.History // set by Open
}

// CheckpointReader reads the checkpoint topic. The Store of package checkpoint/topic implements it.
type CheckpointReader = txn.CheckpointReader

// ErrCheckpointOpen is a result of Config.NoteLosses.
var ErrCheckpointOpen = txn.ErrCheckpointOpen

// NewLimits returns a value for Config.Limits that knows no limit yet.
func NewLimits() *topics.Limits { return topics.NewLimits() }

func (c Config) withDefaults() Config {
	c.Compression = cmp.Or(c.Compression, "lz4")
	c.Partitioner = cmp.Or(c.Partitioner, partitioner.Murmur2.String())
	c.BatchBytes = cmp.Or(c.BatchBytes, 1<<20)
	c.MaxMessageBytes = cmp.Or(c.MaxMessageBytes, 1<<20)
	c.RejectAfter = cmp.Or(c.RejectAfter, time.Minute)
	c.Refresh = cmp.Or(c.Refresh, time.Minute)
	c.TransactionTimeout = cmp.Or(c.TransactionTimeout, 15*time.Second)
	if c.Limits == nil {
		c.Limits = NewLimits()
	}
	if c.Retried == nil {
		c.Retried = func(string) {}
	}
	if c.PossibleDuplicates == nil {
		c.PossibleDuplicates = func(int) {}
	}
	return c.withProviderLimits()
}

// Cluster returns the brokers' addresses and security settings.
func (c Config) Cluster() kafkaconn.Cluster {
	return kafkaconn.Cluster{Brokers: c.Brokers, Security: c.Security}
}

// topicSpec returns how the topic is created.
func (c Config) topicSpec(topic string) (s kafkaconn.TopicSpec) {
	switch topic {
	case c.CheckpointTopic:
		s = kafkaconn.CheckpointTopic(topic, c.TopicReplication)
	case c.DeadLetterTopic:
		s = kafkaconn.DeadLetterTopic(topic, c.TopicReplication, c.MaxMessageBytes)
	default:
		s = kafkaconn.EventTopic(topic, c.TopicPartitions, c.TopicReplication, c.MaxMessageBytes)
	}
	return c.Cluster().Adapt(s)
}

// adminSarama returns sarama's configuration for one-off requests, which the caller retries.
func (c Config) adminSarama(ctx context.Context) *sarama.Config {
	conf := c.Cluster().SaramaConfig(ctx)
	conf.Metadata.Retry.Max = 0
	conf.Metadata.RefreshFrequency = 0
	return conf
}

// producerSarama validates c and returns sarama's configuration for the producer, which does its own retrying.
func (c Config) producerSarama(ctx context.Context) (*sarama.Config, sarama.CompressionCodec, error) {
	conf := c.adminSarama(ctx)
	conf.Metadata.RefreshFrequency = c.Refresh
	var codec sarama.CompressionCodec
	if err := codec.UnmarshalText([]byte(strings.ToLower(c.Compression))); err != nil {
		return nil, 0, fault.Config(fault.CodeConfig, "Use none, gzip, snappy, lz4 or zstd.",
			nil, "OUTBOXD_KAFKA_COMPRESSION: unknown codec %q", c.Compression)
	}
	if names := partitioner.Names(); !slices.Contains(names, c.Partitioner) {
		return nil, 0, fault.Config(fault.CodeConfig, "Use one of "+strings.Join(names, ", ")+".",
			nil, "OUTBOXD_KAFKA_PARTITIONER: unknown partitioner %q", c.Partitioner)
	}
	if err := conf.Validate(); err != nil {
		return nil, 0, fault.Config(fault.CodeConfig, "Correct the corresponding OUTBOXD_KAFKA_* variable.",
			err, "the Kafka settings are invalid")
	}
	return conf, codec, c.Cluster().Validate()
}

// retryLimit is RejectAfter, shortened so that retries within a transaction end before it times out.
func (c Config) retryLimit() time.Duration {
	if c.TransactionalID != "" {
		return min(c.RejectAfter, c.TransactionTimeout/2)
	}
	return c.RejectAfter
}

func (c Config) producerConfig(codec sarama.CompressionCodec) producer.Config {
	return producer.Config{
		Codec:              codec,
		Linger:             c.Linger,
		BatchBytes:         c.BatchBytes,
		MaxMessageBytes:    c.MaxMessageBytes,
		MaxRequestBytes:    c.maxRequestBytes(),
		RejectAfter:        c.retryLimit(),
		MetadataRefresh:    c.Refresh,
		TransactionalID:    c.TransactionalID,
		Partitioner:        partitioner.Named(c.Partitioner),
		DescribeRejection:  c.reject,
		DescribeFatal:      c.fatal,
		Retried:            c.Retried,
		PossibleDuplicates: c.PossibleDuplicates,
	}
}

func (c Config) topicsConfig(log *zap.Logger) topics.Config {
	var canPark func(context.Context) bool
	if c.ParkMissingTopics {
		canPark = (&deadLetterProbe{cfg: c, log: log}).usable
	}
	return topics.Config{
		Cluster:         c.Cluster(),
		Create:          c.CreateTopics,
		Spec:            c.topicSpec,
		RejectAfter:     c.RejectAfter,
		Reject:          c.reject,
		DeadLetterTopic: c.DeadLetterTopic,
		CanPark:         canPark,
		Limits:          c.Limits,
		History:         c.history,
		MaxMessageBytes: c.MaxMessageBytes,
	}
}

func (c Config) txnConfig(cache *topics.Cache) txn.Config {
	return txn.Config{
		Cluster:           c.Cluster(),
		ID:                c.TransactionalID,
		Timeout:           c.TransactionTimeout,
		RejectAfter:       c.retryLimit(),
		Topics:            cache,
		CheckpointTopic:   c.CheckpointTopic,
		Checkpoints:       c.Checkpoints,
		NoteLosses:        c.NoteLosses,
		DescribeRejection: c.reject,
		DescribeFatal:     c.fatal,
	}
}
