package topic

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
)

const (
	ackTimeout   = 5 * time.Second // how long the leader waits for its replicas
	readTimeout  = 8 * time.Second // short enough to leave time for a retry after a frozen broker
	pollInterval = 50 * time.Millisecond
)

// topicID distinguishes a topic from one recreated under the same name. The zero value
// means that the topic does not exist. Brokers before Kafka 2.8 report no topic ID.
type topicID struct {
	exists bool
	id     sarama.Uuid
}

// session is a connection to the leader of the topic's partition. After an error it must be
// closed and replaced.
type session struct {
	cfg   Config
	conf  *sarama.Config
	abort func() // closes the connections and prevents new ones; safe from any goroutine

	seed          *sarama.Broker     // any broker, until the leader is known
	leader        *kafkaconn.Fetcher // nil: the topic does not exist
	controller    string             // the address of the broker that creates topics
	epoch         int32              // leader epoch
	topic         topicID
	configsDenied bool  // the DescribeConfigs ACL is missing
	maxBatchBytes int64 // 0: unknown
}

func newSession(cfg Config) *session {
	ctx, cancel := context.WithCancel(context.Background())
	conf := cfg.cluster().SaramaConfig(ctx)
	conf.Net.ReadTimeout = readTimeout
	return &session{cfg: cfg, conf: conf, abort: cancel}
}

// open connects to the leader unless it is connected already. If the topic does not
// exist, it returns nil and the next call looks it up again.
func (ses *session) open() error {
	if ses.leader != nil {
		return nil
	}
	if ses.seed == nil {
		cluster := ses.cfg.cluster()
		if err := cluster.Validate(); err != nil {
			return err
		}
		// A broker that accepts connections but never responds must not be tried first every time.
		brokers := slices.Clone(cluster.Brokers)
		rand.Shuffle(len(brokers), func(i, j int) { brokers[i], brokers[j] = brokers[j], brokers[i] })
		cluster.Brokers = brokers
		var err error
		ses.seed, err = cluster.ConnectAny(ses.conf)
		if err != nil {
			return err
		}
	}
	return ses.lookUp()
}

func (ses *session) close() {
	ses.abort()
	if ses.seed != nil {
		_ = ses.seed.Close()
	}
	if ses.leader != nil {
		_ = ses.leader.Close()
	}
}

var errNoLeader = errors.New("its partition has no leader")

// lookUp requests the topic's metadata. If the topic exists, it connects to the leader and validates the topic.
func (ses *session) lookUp() error {
	metadata, err := ses.metadata()
	if err != nil {
		return err
	}
	addresses := map[int32]string{}
	for _, b := range metadata.Brokers {
		addresses[b.ID()] = b.Addr()
	}
	ses.controller = addresses[metadata.ControllerID]

	found := metadata.Topics[0]
	switch {
	case errors.Is(found.Err, sarama.ErrUnknownTopicOrPartition):
		return nil
	case errors.Is(found.Err, sarama.ErrLeaderNotAvailable):
		return errNoLeader
	case found.Err != sarama.ErrNoError:
		return fmt.Errorf("look up the topic: %w", found.Err)
	case len(found.Partitions) != 1:
		fix := checkNameFix + " The checkpoint topic must be created with --partitions 1. " +
			"If partitions were added to it, keep it: read the position from the last record with key " + key(ses.cfg.Name, kindCheckpoint) +
			", name a new topic, and pass the position to `outboxd checkpoint set --to`."
		return ses.unusableFault(fmt.Sprintf("it has %d partitions", len(found.Partitions)), fix)
	}

	partition := found.Partitions[0]
	address, ok := addresses[partition.Leader]
	if !ok || partition.Err != sarama.ErrNoError {
		return errNoLeader
	}
	ses.leader, err = kafkaconn.NewFetcher(ses.conf, address)
	if err != nil {
		return err
	}
	_ = ses.seed.Close()
	ses.seed = nil
	ses.epoch = partition.LeaderEpoch
	ses.topic = topicID{exists: true, id: found.Uuid}
	return ses.validate()
}

func (ses *session) metadata() (*sarama.MetadataResponse, error) {
	response, err := ses.seed.GetMetadata(sarama.NewMetadataRequest(ses.conf.Version, []string{ses.cfg.Topic}))
	if err != nil {
		return nil, fmt.Errorf("request metadata: %w", err)
	}
	if len(response.Topics) != 1 {
		return nil, fmt.Errorf("request metadata: %w", sarama.ErrIncompleteResponse)
	}
	return response, nil
}

// toFault converts errors that need an operator's action to a *fault.Error.
func (ses *session) toFault(err error) error {
	switch {
	case errors.Is(err, sarama.ErrClusterAuthorizationFailed) && ses.cfg.cluster().UsesIAM():
		return fault.Config(fault.CodeGrantMissing, kafkaconn.IAMClusterGrant, err,
			"checkpoint topic %q: the IAM policy does not allow idempotent writes", ses.cfg.Topic)
	case errors.Is(err, sarama.ErrTopicAuthorizationFailed), errors.Is(err, sarama.ErrClusterAuthorizationFailed):
		return fault.Config(fault.CodeGrantMissing,
			ses.cfg.cluster().GrantFix(ses.cfg.operations(), kafkaconn.Topic, ses.cfg.Topic), err,
			"checkpoint topic %q: an ACL is missing", ses.cfg.Topic)
	case errors.Is(err, sarama.ErrInvalidTopic):
		return fault.Config(fault.CodeConfig, "Use a topic name of 1 to 249 characters from a-z A-Z 0-9 . _ -", err,
			"%s=kafka:%.300s: invalid topic name", variable, ses.cfg.Topic)
	case errors.Is(err, sarama.ErrInvalidReplicationFactor):
		return ses.settingFault(err,
			"Set OUTBOXD_KAFKA_TOPIC_REPLICATION to at most the number of brokers, or start the missing brokers.")
	case kafkaconn.SettingsRejected(err):
		return ses.settingFault(err, "Set OUTBOXD_KAFKA_TOPIC_REPLICATION to a value that the brokers allow, or have an administrator allow this topic: `"+
			ses.cfg.cluster().CreateCommand(ses.cfg.spec().Minimal())+"`.")
	case errors.Is(err, sarama.ErrMessageSizeTooLarge):
		return ses.settingFault(err,
			"To raise the topic's size limit, run `"+ses.cfg.alterCommand("max.message.bytes")+"`.")
	case errors.Is(err, sarama.ErrInvalidTimestamp):
		return ses.settingFault(err,
			"Correct this host's clock, or use the broker's with `"+ses.cfg.alterCommand("message.timestamp.type")+"`.")
	}
	return err
}

func (ses *session) settingFault(err error, fix string) error {
	return fault.Config(fault.CodeServerSetting, fix, err, "checkpoint topic %q", ses.cfg.Topic)
}
