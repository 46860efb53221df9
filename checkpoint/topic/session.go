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
	"github.com/outboxd/outboxd/internal/kafkaconn"
)

const (
	ackTimeout  = 5 * time.Second // for the replicas, told to the broker
	readTimeout = 8 * time.Second // for any answer: a frozen broker must not eat up all the time there is
)

// incarnation tells a topic from another one made later under the same name.
// Its zero value is no topic. Brokers before Kafka 2.8 give no id.
type incarnation struct {
	exists bool
	id     sarama.Uuid
}

// session is a connection to the leader of the topic's partition. Whoever sees
// an error closes it and opens another one.
type session struct {
	cfg  Config
	conf *sarama.Config
	cut  func() // ends its connections and lets no new one be made; from any goroutine

	seed       *sarama.Broker // some broker, as long as there is no leader
	leader     *sarama.Broker // nil: the topic does not exist
	controller string         // its address
	epoch      int32          // of the leader
	topic      incarnation
	blind      bool // we may not see the topic's settings
}

func newSession(cfg Config) *session {
	life, cut := context.WithCancel(context.Background())
	conf := cfg.cluster().Base(life)
	conf.Net.ReadTimeout = readTimeout
	return &session{cfg: cfg, conf: conf, cut: cut}
}

// open connects, as far as it did not before. The topic may turn out not to
// exist; then it is looked for again next time.
func (t *session) open() error {
	if t.leader != nil {
		return nil
	}
	if t.seed != nil {
		return t.look()
	}
	if err := t.cfg.cluster().Validate(); err != nil {
		return err
	}
	conn := t.cfg.cluster()
	conn.Brokers = slices.Clone(conn.Brokers)
	// One that takes connections and says nothing must not come first every time.
	rand.Shuffle(len(conn.Brokers), func(i, j int) {
		conn.Brokers[i], conn.Brokers[j] = conn.Brokers[j], conn.Brokers[i]
	})
	var err error
	if t.seed, err = conn.Reach(t.conf); err != nil {
		return err
	}
	return t.look()
}

func (t *session) close() {
	t.cut()
	for _, b := range []*sarama.Broker{t.seed, t.leader} {
		if b != nil {
			_ = b.Close()
		}
	}
}

func (t *session) dial(address string) (*sarama.Broker, error) {
	conn := t.cfg.cluster()
	conn.Brokers = []string{address}
	return conn.Reach(t.conf)
}

var errNoLeader = errors.New("its partition has no leader")

// look asks the seed for the topic, and when there is one connects to its
// leader and judges it.
func (t *session) look() error {
	metadata, err := t.metadata()
	if err != nil {
		return err
	}
	addresses := map[int32]string{}
	for _, b := range metadata.Brokers {
		addresses[b.ID()] = b.Addr()
	}
	t.controller = addresses[metadata.ControllerID]
	found := metadata.Topics[0]
	switch {
	case errors.Is(found.Err, sarama.ErrUnknownTopicOrPartition):
		return nil
	case errors.Is(found.Err, sarama.ErrLeaderNotAvailable):
		return errNoLeader
	case found.Err != sarama.ErrNoError:
		return fmt.Errorf("look it up: %w", found.Err)
	case len(found.Partitions) != 1:
		return t.unfit(fmt.Sprintf("it has %d partitions", len(found.Partitions)),
			checkName+" The checkpoint topic must be created with --partitions 1. If partitions were added to it, keep it: "+
				"read the position from the last record with key "+key(t.cfg.Name, place)+", name a new topic, and pass the position to `outboxd checkpoint set --to`.")
	}
	partition := found.Partitions[0]
	address, ok := addresses[partition.Leader]
	if !ok || partition.Err != sarama.ErrNoError {
		return errNoLeader
	}
	if t.leader, err = t.dial(address); err != nil {
		return err
	}
	_ = t.seed.Close() // it has served
	t.seed = nil
	t.epoch, t.topic = partition.LeaderEpoch, incarnation{true, found.Uuid}
	return t.judge()
}

func (t *session) metadata() (*sarama.MetadataResponse, error) {
	answer, err := t.seed.GetMetadata(sarama.NewMetadataRequest(t.conf.Version, []string{t.cfg.Topic}))
	if err != nil {
		return nil, fmt.Errorf("ask for metadata: %w", err)
	}
	if len(answer.Topics) != 1 {
		return nil, fmt.Errorf("ask for metadata: %w", sarama.ErrIncompleteResponse)
	}
	return answer, nil
}

// refused makes what only the operator can mend a *fault.Error.
func (t *session) refused(err error) error {
	switch {
	case errors.Is(err, sarama.ErrTopicAuthorizationFailed), errors.Is(err, sarama.ErrClusterAuthorizationFailed):
		return fault.Config(fault.CodeGrantMissing,
			t.cfg.Rights(), err, "checkpoint topic %q: a right is missing", t.cfg.Topic)
	case errors.Is(err, sarama.ErrInvalidTopic):
		return fault.Config(fault.CodeConfig, "Use 1 to 249 of a-z A-Z 0-9 . _ - in a topic name.", err,
			"%s=kafka:%.300s: it can't be the name of a topic", variable, t.cfg.Topic)
	case errors.Is(err, sarama.ErrInvalidReplicationFactor):
		return t.rejected(err, "Set OUTBOXD_KAFKA_TOPIC_REPLICATION to at most the number of brokers, or start the missing brokers.")
	case kafkaconn.SettingsRejected(err):
		return t.rejected(err, "Set OUTBOXD_KAFKA_TOPIC_REPLICATION to a value that the brokers allow, or have an administrator allow this topic: "+
			t.cfg.cluster().CreateCommand(t.cfg.spec().Minimal()))
	case errors.Is(err, sarama.ErrMessageSizeTooLarge):
		return t.rejected(err, "Raise the topic's size limit: "+t.cfg.alterCommand("max.message.bytes"))
	case errors.Is(err, sarama.ErrInvalidTimestamp):
		return t.rejected(err, "Correct this host's clock, or use the broker's: "+t.cfg.alterCommand("message.timestamp.type"))
	}
	return err
}

func (t *session) rejected(err error, fix string) error {
	return fault.Config(fault.CodeServerSetting, fix, err, "checkpoint topic %q", t.cfg.Topic)
}
