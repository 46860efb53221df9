package kafkaconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/retry"
)

const (
	createTimeout   = 5 * time.Second // for the controller to create a topic
	adminAttempts   = 6               // for a request that finds the controller moved, or its connection not open yet
	adminRetryDelay = 100 * time.Millisecond
)

// CreateTopic asks the controller to create a topic, or with validateOnly whether it would. The topic is made as durable
// as the brokers allow, and as the spec describes it if they refuse that. It reports false if the topic already exists.
func CreateTopic(controller *sarama.Broker, spec TopicSpec, validateOnly bool) (created bool, err error) {
	var durable []TopicSpec
	if !validateOnly { // the last request decides whether the topic can be created at all
		durable, err = durableSpecs(controller, spec)
	}
	if err == nil {
		err = requestFirstAllowed(controller, append(durable, spec), validateOnly)
	}
	if errors.Is(err, sarama.ErrTopicAlreadyExists) {
		return false, nil
	}
	return err == nil, err
}

// requestFirstAllowed requests each spec until one is not refused. If a spec's preferred settings are rejected, it
// first retries with only the required ones.
func requestFirstAllowed(controller *sarama.Broker, specs []TopicSpec, validateOnly bool) (err error) {
	for _, spec := range specs {
		_, err = requestTopic(controller, spec, validateOnly)
		if SettingsRejected(err) {
			_, err = requestTopic(controller, spec.Minimal(), validateOnly)
		}
		if !refused(err) {
			break
		}
	}
	return err
}

// requestTopic sends one CreateTopics request. The result is empty if the brokers do not describe the topic.
func requestTopic(controller *sarama.Broker, spec TopicSpec, validateOnly bool) (topic sarama.CreatableTopicResult, _ error) {
	details := map[string]*sarama.TopicDetail{spec.Name: spec.detail()}
	request := sarama.NewCreateTopicsRequest(sarama.MaxVersion, details, createTimeout, validateOnly)
	response, err := controller.CreateTopics(request)
	if err != nil {
		return topic, err
	}

	result := response.TopicErrors[spec.Name]
	switch {
	case result == nil:
		return topic, sarama.ErrIncompleteResponse
	case lacksBrokers(result):
		return topic, fmt.Errorf("no broker is available: %s", *result.ErrMsg)
	case result.Err != sarama.ErrNoError:
		return topic, result
	case response.TopicResults[spec.Name] != nil:
		topic = *response.TopicResults[spec.Name]
	}
	return topic, nil
}

// lacksBrokers reports whether a topic was refused because every broker is starting, stopping or out of touch with the
// controller. That is temporary, but only the message distinguishes it from a wrong replication factor.
func lacksBrokers(result *sarama.TopicError) bool {
	if result.Err != sarama.ErrInvalidReplicationFactor || result.ErrMsg == nil {
		return false
	}
	return strings.Contains(*result.ErrMsg, "All brokers are currently fenced") ||
		strings.Contains(*result.ErrMsg, "available brokers: 0")
}

// SettingsRejected reports whether the brokers refused to create a topic because of its settings.
func SettingsRejected(err error) bool {
	return errors.Is(err, sarama.ErrPolicyViolation) || errors.Is(err, sarama.ErrInvalidConfig)
}

// Settings are some settings of a topic or a broker, or the reason why they cannot be read.
type Settings struct {
	Values map[string]string
	Err    error
}

// DescribeConfigs returns the named settings of a topic or a broker.
func DescribeConfigs(b *sarama.Broker, resourceType sarama.ConfigResourceType, resource string, names ...string) (map[string]string, error) {
	all, err := describeConfigs(b, resourceType, []string{resource}, names)
	return all[resource].Values, cmp.Or(err, all[resource].Err)
}

func describeConfigs(b *sarama.Broker, resourceType sarama.ConfigResourceType, resources, names []string) (map[string]Settings, error) {
	request := &sarama.DescribeConfigsRequest{Version: 2}
	all := map[string]Settings{}
	for _, resource := range resources {
		request.Resources = append(request.Resources, &sarama.ConfigResource{
			Type:        resourceType,
			Name:        resource,
			ConfigNames: names,
		})
		all[resource] = Settings{Err: sarama.ErrIncompleteResponse} // unless the response includes it
	}
	response, err := b.DescribeConfigs(request)
	if err != nil {
		return nil, err
	}
	for _, resource := range response.Resources {
		settings := Settings{Err: CodeError(sarama.KError(resource.ErrorCode))}
		if settings.Err == nil {
			settings.Values = map[string]string{}
			for _, entry := range resource.Configs {
				settings.Values[entry.Name] = entry.Value
			}
		}
		all[resource.Name] = settings
	}
	return all, nil
}

// EnsureTopic is CreateTopic with a client, which follows the controller if it moves.
// The new partitions get leaders shortly afterwards.
func EnsureTopic(ctx context.Context, client sarama.Client, spec TopicSpec) (bool, error) {
	moved := false // the last attempt found a controller, which is none any more
	policy := retry.Policy{Temporary: func(error) bool { return moved }, Attempts: adminAttempts, Delay: adminRetryDelay}
	return retry.Do(ctx, policy, func() (created bool, err error) {
		if moved {
			_, _ = client.RefreshController() // Controller reports a failure
		}
		controller, lookupErr := client.Controller()
		if lookupErr == nil {
			created, err = CreateTopic(controller, spec, false)
		}
		moved = errors.Is(err, sarama.ErrNotController) || errors.Is(err, io.EOF)
		return created, cmp.Or(lookupErr, err)
	})
}

// TopicSettings returns the named settings of a topic. It requires the DescribeConfigs ACL.
func TopicSettings(ctx context.Context, client sarama.Client, topic string, names ...string) (map[string]string, error) {
	all, err := SettingsOfTopics(ctx, client, []string{topic}, names...)
	return all[topic].Values, cmp.Or(err, all[topic].Err)
}

// SettingsOfTopics is TopicSettings for several topics, in one request. It tries each broker twice, because a
// connection may have failed while it was idle.
func SettingsOfTopics(ctx context.Context, client sarama.Client, topics []string, names ...string) (all map[string]Settings, err error) {
	// sarama forgets each broker that fails a request for metadata, as one does whose idle connection was reset. Its own
	// next refresh may be a minute away.
	if len(client.Brokers()) == 0 {
		_ = client.RefreshMetadata(topics...) // a missing topic is an error too, but the brokers are then known
	}
	brokers := client.Brokers()
	rand.Shuffle(len(brokers), func(i, j int) { brokers[i], brokers[j] = brokers[j], brokers[i] })
	err = sarama.ErrOutOfBrokers // the result if there is no broker to try
	for _, b := range slices.Concat(brokers, brokers) {
		all, err = describeTopics(ctx, client, b, topics, names)
		if !Unreachable(err) || ctx.Err() != nil {
			break
		}
		_ = b.Close() // so that its next user reconnects
	}
	return all, err
}

// describeTopics requests the named settings of the topics from one broker.
func describeTopics(ctx context.Context, client sarama.Client, b *sarama.Broker, topics, names []string) (map[string]Settings, error) {
	// ErrNotConnected means that another goroutine is about to open this connection.
	policy := retry.Policy{Temporary: retry.Is(sarama.ErrNotConnected), Attempts: adminAttempts, Delay: adminRetryDelay}
	return retry.Do(ctx, policy, func() (map[string]Settings, error) {
		_ = b.Open(client.Config()) // it may be open already; the request reports other failures
		return describeConfigs(b, sarama.TopicResource, topics, names)
	})
}

// Metadata asks any bootstrap broker about the topics, or about all if there are none. conf must come from SaramaConfig.
func Metadata(conf *sarama.Config, topics []string) (*sarama.MetadataResponse, error) {
	return AskAny(conf, func(b *sarama.Broker) (*sarama.MetadataResponse, error) {
		return b.GetMetadata(sarama.NewMetadataRequest(conf.Version, topics))
	})
}

// ID returns the cluster's id, or "" if it has none.
func (c Cluster) ID(ctx context.Context) (string, error) {
	metadata, err := AskAny(c.SaramaConfig(ctx), clusterMetadata)
	if err != nil || metadata.ClusterID == nil {
		return "", err
	}
	return *metadata.ClusterID, nil
}

// PartitionCounts returns the number of partitions of every topic that the user may describe.
func (c Cluster) PartitionCounts(ctx context.Context) (map[string]int, error) {
	conf := c.SaramaConfig(ctx)
	conf.Net.ReadTimeout = 8 * time.Second // leaves a command time to retry after a frozen broker
	metadata, err := Metadata(conf, nil)
	if err != nil {
		return nil, err
	}
	counts := make(map[string]int, len(metadata.Topics))
	for _, t := range metadata.Topics {
		counts[t.Name] = len(t.Partitions)
	}
	return counts, nil
}

// Topics lists the topics that the principal may describe.
func (c Cluster) Topics(ctx context.Context) (topics []string, err error) {
	err = c.withClient(ctx, func(client sarama.Client) error {
		if err := client.RefreshMetadata(); err != nil {
			return fmt.Errorf("list the topics: %w", err)
		}
		topics, err = client.Topics()
		return err
	})
	return topics, err
}

// TopicIDs returns the ID of each of the named topics that exists. A topic that is deleted and created again has
// another ID. Without names, it only checks that a broker responds.
func (c Cluster) TopicIDs(ctx context.Context, names []string) (map[string]string, error) {
	conf := c.SaramaConfig(ctx)
	conf.Net.ReadTimeout = monitorTimeout
	ids := map[string]string{}
	if len(names) == 0 { // a request for metadata would list all topics
		_, err := AskAny(conf, func(b *sarama.Broker) (*sarama.ApiVersionsResponse, error) {
			return b.ApiVersions(&sarama.ApiVersionsRequest{})
		})
		return ids, err
	}
	metadata, err := Metadata(conf, names)
	if err != nil {
		return nil, err
	}
	for _, t := range metadata.Topics {
		switch {
		case errors.Is(t.Err, sarama.ErrUnknownTopicOrPartition):
			// It does not exist, and is left out.
		case t.Err != sarama.ErrNoError:
			return nil, fmt.Errorf("describe topic %q: %w", t.Name, t.Err)
		default:
			ids[t.Name] = t.Uuid.String()
		}
	}
	return ids, nil
}

// The topic settings that decide whether an acknowledged record survives the failure of brokers.
const (
	MinInSyncSetting       = "min.insync.replicas"
	UncleanElectionSetting = "unclean.leader.election.enable"
)

// Replication describes how a topic protects the records that it has acknowledged.
type Replication struct {
	Topic           string
	Replicas        int // of the first partition
	MinInSync       int // 0 if the settings cannot be read
	UncleanElection bool
}

// ReplicatedTopics describes those of the topics that exist and have more than one replica.
func (c Cluster) ReplicatedTopics(ctx context.Context, topics []string) ([]Replication, error) {
	conf := c.SaramaConfig(ctx)
	conf.Metadata.Retry.Max = 0 // a topic may not exist yet
	client, err := c.NewClient(conf)
	if err != nil {
		return nil, err
	}
	defer client.Close() //nolint:errcheck // no request is pending

	// One request describes all topics, and an error about one of them leaves the others described.
	_ = client.RefreshMetadata(topics...)
	existing, err := client.Topics()
	if err != nil {
		return nil, err
	}
	var all []Replication
	var names []string
	for _, topic := range topics {
		if !slices.Contains(existing, topic) {
			continue
		}
		// If a replica is down, sarama returns an error but also the list.
		if replicas, _ := client.Replicas(topic, 0); len(replicas) > 1 {
			all = append(all, Replication{Topic: topic, Replicas: len(replicas)})
			names = append(names, topic)
		}
	}
	if len(all) == 0 {
		return nil, nil
	}

	settings, err := SettingsOfTopics(ctx, client, names, MinInSyncSetting, UncleanElectionSetting)
	for i := range all {
		values := settings[all[i].Topic].Values
		all[i].MinInSync, _ = strconv.Atoi(values[MinInSyncSetting])
		all[i].UncleanElection = values[UncleanElectionSetting] == "true"
	}
	return all, err
}
