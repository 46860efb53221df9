package check

import (
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

func TestWeakReplicationIsReported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		topic kafkaconn.Replication
		fix   string // "": no warning
	}{
		"safe":                 {kafkaconn.Replication{Replicas: 3, MinInSync: 2}, ""},
		"no DescribeConfigs":   {kafkaconn.Replication{Replicas: 2}, ""},
		"unclean elections":    {kafkaconn.Replication{Replicas: 3, MinInSync: 2, UncleanElection: true}, "--topic orders --add-config unclean.leader.election.enable=false"},
		"one of three in sync": {kafkaconn.Replication{Replicas: 3, MinInSync: 1}, "--topic orders --add-config min.insync.replicas=2"},
		"one of two in sync":   {kafkaconn.Replication{Replicas: 2, MinInSync: 1}, "Add a third replica"},
	} {
		c.topic.Topic = "orders"
		warnings := replicationWarnings(kafkaconn.Cluster{Brokers: []string{"127.0.0.1:1"}}, []kafkaconn.Replication{c.topic})
		expect.Equal(t, name+": warnings", len(warnings), min(1, len(c.fix)))
		for _, warning := range warnings {
			expect.Contains(t, name+": the fix", strings.Join(warning.FixLines(), "\n"), c.fix)
		}
	}
}

func TestSingleReplicaIsNoRiskOnAutoMQ(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		settings sarama.ResourceResponse
		warnings int
	}{
		"Apache Kafka":       {sarama.ResourceResponse{}, 1},
		"no DescribeConfigs": {sarama.ResourceResponse{ErrorCode: int16(sarama.ErrTopicAuthorizationFailed)}, 1},
		"AutoMQ":             {sarama.ResourceResponse{Configs: []*sarama.ConfigEntry{{Name: "automq.table.topic.enable", Value: "false"}}}, 0},
	} {
		broker := sarama.NewMockBroker(t, 1)
		defer broker.Close()
		c.settings.Name = "orders"
		broker.SetHandlerByMap(map[string]sarama.MockResponse{
			"ApiVersionsRequest":     sarama.NewMockApiVersionsResponse(t).SetApiKeys([]sarama.ApiVersionsResponseKey{{ApiKey: 3, MaxVersion: 7}, {ApiKey: 32, MaxVersion: 2}}),
			"MetadataRequest":        sarama.NewMockMetadataResponse(t).SetBroker(broker.Addr(), 1).SetLeader("orders", 0, 1),
			"DescribeConfigsRequest": sarama.NewMockWrapper(&sarama.DescribeConfigsResponse{Version: 2, Resources: []*sarama.ResourceResponse{&c.settings}}),
		})
		warnings := singleReplica(t.Context(), kafkaconn.Cluster{Brokers: []string{broker.Addr()}}, "orders", kafka.Topic{Replicas: 1, Brokers: 3})
		expect.Equal(t, name+": warnings", len(warnings), c.warnings)
	}
}
