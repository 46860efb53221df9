package kafkaconn

import (
	"slices"
	"testing"

	"github.com/IBM/sarama"
)

func TestReplicatedTopics(t *testing.T) {
	t.Parallel()
	broker := sarama.NewMockBroker(t, 1)
	defer broker.Close()
	metadata := &sarama.MetadataResponse{Version: 7}
	metadata.AddBroker(broker.Addr(), 1)
	metadata.AddTopic("absent", sarama.ErrUnknownTopicOrPartition)
	for topic, replicas := range map[string][]int32{"single": {1}, "weak": {1, 2}, "denied": {1, 2, 3}} {
		metadata.AddTopicPartition(topic, 0, 1, replicas, replicas, nil, sarama.ErrNoError)
	}
	settings := &sarama.DescribeConfigsResponse{Version: 2, Resources: []*sarama.ResourceResponse{
		{Name: "weak", Configs: []*sarama.ConfigEntry{{Name: MinInSyncSetting, Value: "1"}, {Name: UncleanElectionSetting, Value: "true"}}},
		{Name: "denied", ErrorCode: int16(sarama.ErrTopicAuthorizationFailed)},
	}}
	broker.SetHandlerByMap(map[string]sarama.MockResponse{
		"ApiVersionsRequest":     sarama.NewMockApiVersionsResponse(t).SetApiKeys([]sarama.ApiVersionsResponseKey{{ApiKey: 3, MaxVersion: 7}, {ApiKey: 32, MaxVersion: 2}}),
		"MetadataRequest":        sarama.NewMockWrapper(metadata),
		"DescribeConfigsRequest": sarama.NewMockWrapper(settings),
	})

	got, err := Cluster{Brokers: []string{broker.Addr()}}.ReplicatedTopics(t.Context(), []string{"absent", "single", "weak", "denied"})
	want := []Replication{{Topic: "weak", Replicas: 2, MinInSync: 1, UncleanElection: true}, {Topic: "denied", Replicas: 3}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}
