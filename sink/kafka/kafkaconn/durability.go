package kafkaconn

import (
	"errors"
	"maps"
	"strconv"

	"github.com/IBM/sarama"
)

// With these, a topic accepts writes while one broker is down, and no broker acknowledges a record alone.
const (
	durableReplicas = 3
	durableInSync   = 2
)

// durableSpecs returns the variants of spec that are safer than the brokers' defaults, the safest first. Kafka's own
// defaults are one replica and min.insync.replicas=1, whatever the size of the cluster.
//
// A request that only validates tells what the topic would get, if the principal may describe its settings. A default
// number of replicas that is unknown, or above one, is left alone, and no setting is ever lowered knowingly.
func durableSpecs(controller *sarama.Broker, spec TopicSpec) ([]TopicSpec, error) {
	metadata, err := clusterMetadata(controller)
	if err != nil || len(metadata.Brokers) < 2 {
		return nil, err
	}
	defaults, err := requestTopic(controller, spec.Minimal(), true)
	if refused(err) {
		return nil, nil // the real request is refused too, and says why
	}
	if err != nil || defaults.Configs[autoMQSetting] != nil {
		return nil, err
	}

	var specs []TopicSpec
	live := min(len(metadata.Brokers), durableReplicas)
	if spec.Replication < 1 && defaults.ReplicationFactor == 1 {
		spec.Replication = int16(live) //nolint:gosec // at most durableReplicas
		specs = append(specs, spec)
	}
	inSync := 0
	if setting := defaults.Configs[MinInSyncSetting]; setting != nil && setting.Value != nil {
		inSync, _ = strconv.Atoi(*setting.Value)
	}
	if min(live, int(max(spec.Replication, defaults.ReplicationFactor))) == durableReplicas && inSync < durableInSync {
		required := map[string]string{MinInSyncSetting: strconv.Itoa(durableInSync)}
		maps.Copy(required, spec.Required)
		spec.Required = required
		specs = append([]TopicSpec{spec}, specs...)
	}
	return specs, nil
}

// refused reports whether the controller has turned down a request for a topic. After any other error, the same request
// may still succeed, so a less durable one must not take its place.
func refused(err error) bool {
	answer, ok := errors.AsType[*sarama.TopicError](err)
	if !ok {
		return false
	}
	switch answer.Err {
	case sarama.ErrTopicAlreadyExists, sarama.ErrRequestTimedOut, sarama.ErrNotController, sarama.ErrThrottlingQuotaExceeded:
		return false
	default:
		return true
	}
}
