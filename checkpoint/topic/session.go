package topic

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	ackTimeout   = 5 * time.Second // how long the leader waits for its replicas
	readTimeout  = 8 * time.Second // short enough to leave time for a retry after a frozen broker
	pollInterval = 50 * time.Millisecond
)

// topicID distinguishes a topic from one recreated under the same name. The zero value means that the topic does not
// exist. Brokers before Kafka 2.8 report no topic ID.
type topicID struct {
	exists bool
	id     sarama.Uuid
}

// session is a connection to the leader of the topic's partition. After an error it must be closed and replaced.
type session struct {
	cfg   Config
	conf  *sarama.Config
	abort func() // closes the connections and prevents new ones; safe from any goroutine

	leader        *kafkaconn.Fetcher // nil: the topic does not exist
	controller    string             // the address of the broker that creates topics
	epoch         int32              // leader epoch
	topic         topicID
	configsDenied bool  // the DescribeConfigs ACL is missing
	maxBatchBytes int64 // 0: unknown
}

func newSession(cfg Config) *session {
	ctx, cancel := context.WithCancel(context.Background())
	conf := cfg.Conn.SaramaConfig(ctx)
	conf.Net.ReadTimeout = readTimeout
	return &session{cfg: cfg, conf: conf, abort: cancel}
}

// open connects to the leader unless it is connected already. If the topic does not exist, it returns nil and the next
// call looks it up again.
func (ses *session) open() error {
	if ses.leader != nil {
		return nil
	}
	if err := ses.cfg.Conn.Validate(); err != nil {
		return err
	}
	return ses.lookUp()
}

func (ses *session) close() {
	ses.abort()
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
		return ses.unusableFault(fmt.Sprintf("it has %d partitions", len(found.Partitions)),
			fault.Do("The checkpoint topic must be created with --partitions 1."),
			fault.Do("If partitions were added to it, keep it: read the position from the last record with key %s, name a new topic, and pass the position to `outboxd checkpoint set --to`.",
				key(ses.cfg.Name, kindCheckpoint)))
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
	ses.epoch = partition.LeaderEpoch
	ses.topic = topicID{exists: true, id: found.Uuid}
	return ses.validate()
}

func (ses *session) metadata() (*sarama.MetadataResponse, error) {
	response, err := kafkaconn.Metadata(ses.conf, []string{ses.cfg.Topic})
	if err != nil {
		return nil, err
	}
	if len(response.Topics) != 1 {
		return nil, fmt.Errorf("request metadata: %w", sarama.ErrIncompleteResponse)
	}
	return response, nil
}

// firstRecordTime is a timestamp that no record precedes.
const firstRecordTime = 0

// offset returns the high watermark for sarama.OffsetNewest and the log start offset for sarama.OffsetOldest.
// For firstRecordTime it returns the offset of the first record, or -1 if there is none.
func (ses *session) offset(timestamp int64) (int64, error) {
	offset, err := kafkaconn.ListOffset(ses.leader.Broker, ses.cfg.Topic, 0, timestamp)
	if err != nil {
		return 0, fmt.Errorf("list offsets: %w", err)
	}
	return offset, nil
}

// eventHubsFetchWait gives Event Hubs time to read its storage. Apache Kafka returns the records that it has even
// to a fetch that does not wait, but the protocol does not require that, and an empty response is taken as final.
const eventHubsFetchWait = 3 * time.Second

// newScan returns a scan for keys in a log that is known to reach end. It shares a logIndex with earlier scans,
// which lets it skip the parts in which those saw no such records.
func (ses *session) newScan(end int64, keys ...string) *scan {
	s := newScan(ses.skippingDeleted(ses.fetcher(end)), keys...)
	// Without a topic ID and a leader epoch, the log could be recreated or truncated unnoticed.
	if ses.topic.id != (sarama.Uuid{}) && ses.epoch >= 0 {
		s.index = indexes.of(logIdentity{topic: ses.topic.id, leaderEpoch: ses.epoch, connector: ses.cfg.Name})
	}
	return s
}

// skippingDeleted returns a fetchFunc that finds no records before the start of the log, where fetch would fail. A scan
// therefore need not ask for the start, which is 0 unless someone has deleted records.
func (ses *session) skippingDeleted(fetch fetchFunc) fetchFunc {
	var start int64
	return func(from int64, maxBytes int32) (chunk, error) {
		if from < start {
			return chunk{next: start}, nil
		}
		fetched, err := fetch(from, maxBytes)
		if !errors.Is(err, sarama.ErrOffsetOutOfRange) {
			return fetched, err
		}
		oldest, listErr := ses.offset(sarama.OffsetOldest)
		if listErr != nil || oldest <= from {
			return chunk{}, errors.Join(err, listErr)
		}
		start = oldest
		return chunk{next: start}, nil
	}
}

// fetcher returns a fetchFunc for a log that is known to reach end.
func (ses *session) fetcher(end int64) fetchFunc {
	var wait time.Duration
	if ses.cfg.Conn.EventHubs() {
		wait = eventHubsFetchWait
	}
	return func(from int64, maxBytes int32) (chunk, error) {
		request := kafkaconn.FetchRequest{
			Topic:       ses.cfg.Topic,
			LeaderEpoch: ses.epoch,
			Offset:      from,
			MaxBytes:    maxBytes,
			MaxWait:     wait,
		}
		result, err := ses.leader.Fetch(request)
		for errors.Is(err, kafkaconn.ErrThrottled) { // sarama delays the next fetch as long as the broker has asked
			result, err = ses.leader.Fetch(request)
		}
		if err != nil {
			return chunk{}, fmt.Errorf("fetch at offset %d: %w", from, err)
		}
		if result.HighWatermark < end {
			return chunk{}, fmt.Errorf("fetch at offset %d: the log ends at offset %d, but previously ended at %d",
				from, result.HighWatermark, end)
		}

		// A response without even a part of a batch means that the rest of the log is empty.
		noWholeBatch := result.Next == from && len(result.Batches) == 0
		if noWholeBatch && !result.Truncated {
			return chunk{next: result.HighWatermark, emptyToEnd: true}, nil
		}
		return chunk{batches: result.Batches, next: result.Next}, nil
	}
}

// create creates the topic and waits until it has a leader. It reports false if the topic existed.
func (ses *session) create(ctx context.Context) (created bool, err error) {
	return retry.Do(ctx, retry.Policy{Temporary: retry.Is(errNoLeader), Delay: pollInterval}, func() (bool, error) {
		// The answer that the topic exists is not final. With ZooKeeper, it is also the answer for a topic that is
		// being deleted, which never gets a leader. So the request is repeated while there is none.
		if !created {
			created, err = ses.requestCreation(false)
			if err != nil {
				return false, err
			}
		}
		return created, ses.checkLeader()
	})
}

// requestCreation creates the topic, or with validateOnly checks that it could. It reports false if the topic exists.
func (ses *session) requestCreation(validateOnly bool) (bool, error) {
	controller, err := kafkaconn.Connect(ses.conf, ses.controller)
	if err != nil {
		return false, err
	}
	defer controller.Close() //nolint:errcheck // no request is pending
	created, err := kafkaconn.CreateTopic(controller, ses.cfg.spec(), validateOnly)
	if err != nil {
		return false, fmt.Errorf("create the topic: %w", err)
	}
	return created, nil
}

// checkLeader returns errNoLeader while the topic's metadata is still propagating.
func (ses *session) checkLeader() error {
	if err := ses.open(); err != nil {
		return err
	}
	if ses.leader == nil {
		return errNoLeader
	}
	_, err := ses.offset(sarama.OffsetNewest)
	if errors.Is(err, sarama.ErrUnknownTopicOrPartition) || errors.Is(err, sarama.ErrNotLeaderForPartition) {
		return errNoLeader
	}
	return err
}

// validate rejects a topic that does not keep the newest record of each key forever. It also records in ses the topic's
// size limit for a batch, and whether an ACL denies reading its settings.
func (ses *session) validate() error {
	const (
		policy   = "cleanup.policy"
		maxBytes = "max.message.bytes"
	)
	settings, err := kafkaconn.DescribeConfigs(ses.leader.Broker, sarama.TopicResource, ses.cfg.Topic, policy, maxBytes)
	ses.configsDenied = errors.Is(err, sarama.ErrTopicAuthorizationFailed)
	if ses.configsDenied { // trust the topic's creator
		return nil
	}
	if err != nil {
		return fmt.Errorf("describe the topic's settings: %w", err)
	}
	ses.maxBatchBytes, _ = strconv.ParseInt(settings[maxBytes], 10, 64) // 0 means unknown

	value, ok := settings[policy]
	if !ok {
		return fmt.Errorf("describe the topic's settings: the response omits %s", policy)
	}
	if value == "compact" {
		return nil
	}
	if ses.holdsOtherRecords() {
		return ses.unusableFault("it holds another application's records",
			fault.Do("Checkpoints need a dedicated topic. outboxd has not changed this one."))
	}
	return ses.unusableFault(fmt.Sprintf("its %s is %q, so Kafka eventually deletes checkpoints", policy, value),
		fault.Run("If the name is right and no other application uses the topic, run:", ses.cfg.Conn.RepairCommand(ses.cfg.spec())))
}

// holdsOtherRecords reports whether the topic starts with records that outboxd did not write.
// It reports false if the topic cannot be read.
func (ses *session) holdsOtherRecords() bool {
	start, err := ses.offset(sarama.OffsetOldest)
	if err != nil {
		return false
	}
	fetch := ses.fetcher(start)
	first, err := fetch(start, maxFetchBytes)
	if err != nil {
		return false
	}
	isOther := func(r *sarama.Record) bool { return !isCheckpointKey(string(r.Key)) }
	return slices.ContainsFunc(first.batches, func(b *sarama.RecordBatch) bool {
		return !b.Control && slices.ContainsFunc(b.Records, isOther)
	})
}

// toFault converts errors that need an operator's action to a *fault.Error.
func (ses *session) toFault(err error) error {
	switch {
	case errors.Is(err, sarama.ErrClusterAuthorizationFailed) && ses.cfg.Conn.UsesIAM():
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, err,
			fmt.Sprintf("checkpoint topic %q: the IAM policy does not allow idempotent writes", ses.cfg.Topic),
			fault.Do("%s.", kafkaconn.IAMClusterGrant))
	case errors.Is(err, sarama.ErrTopicAuthorizationFailed), errors.Is(err, sarama.ErrClusterAuthorizationFailed):
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, err, fmt.Sprintf("checkpoint topic %q: an ACL is missing", ses.cfg.Topic),
			ses.cfg.Conn.GrantFix(ses.cfg.operations(), kafkaconn.Topic, ses.cfg.Topic))
	case errors.Is(err, sarama.ErrInvalidTopic):
		return fault.Config(fault.CodeConfig, "Use a topic name of 1 to 249 letters, digits, '.', '_' and '-'.", err,
			"%s=kafka:%.300s: invalid topic name", variable, ses.cfg.Topic)
	case errors.Is(err, sarama.ErrInvalidReplicationFactor):
		return ses.settingFault(err, "cannot be created",
			fault.Do("Set OUTBOXD_KAFKA_TOPIC_REPLICATION to at most the number of brokers, or start the missing brokers."))
	case kafkaconn.SettingsRejected(err):
		return ses.settingFault(err, "cannot be created",
			fault.Run("Set OUTBOXD_KAFKA_TOPIC_REPLICATION to a value that the brokers allow, or have an administrator allow this topic:",
				ses.cfg.Conn.CreateCommand(ses.cfg.spec().Minimal())))
	case errors.Is(err, sarama.ErrMessageSizeTooLarge):
		return ses.settingFault(err, "rejects a record as too large",
			fault.Run("To raise the topic's size limit, run:", ses.cfg.alterCommand("max.message.bytes")))
	case errors.Is(err, sarama.ErrInvalidTimestamp):
		return ses.settingFault(err, "rejects a record's timestamp",
			fault.Run("Correct this host's clock, or use the broker's with:", ses.cfg.alterCommand("message.timestamp.type")))
	}
	return err
}

func (ses *session) settingFault(err error, problem string, fix fault.Advice) error {
	return fault.New(fault.CodeServerSetting, fault.ExitConfig, err, fmt.Sprintf("checkpoint topic %q %s", ses.cfg.Topic, problem), fix)
}

// unusableFault has the operator rule out a mistyped name before the steps of fix.
func (ses *session) unusableFault(reason string, fix ...fault.Advice) error {
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil, fmt.Sprintf("cannot use checkpoint topic %q: %s", ses.cfg.Topic, reason),
		fault.Do("Check %s for a mistyped topic name.", variable), fault.Join(fix...))
}

func (ses *session) setupNeededFault() error {
	return fault.New(fault.CodeSetupNeeded, fault.ExitConfig, nil,
		fmt.Sprintf("checkpoint topic %q does not exist, and outboxd may not create it", ses.cfg.Topic),
		fault.Do("If this connector has run before, check %s and OUTBOXD_KAFKA_BROKERS.", variable),
		fault.Run("For a first start, set OUTBOXD_AUTO_SETUP=true or create the topic:", ses.cfg.Command()))
}
