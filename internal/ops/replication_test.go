package ops

import (
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
)

func TestWeakReplicationIsReported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		replicas           []int32
		minInSync, unclean string // "": the settings are denied
		fixes              []string
	}{
		"safe":                  {[]int32{1, 2, 3}, "2", "false", nil},
		"a development broker":  {[]int32{1}, "1", "true", nil},
		"no DescribeConfigs":    {[]int32{1, 2}, "", "", nil},
		"unclean elections":     {[]int32{1, 2, 3}, "2", "true", []string{"--topic orders --add-config unclean.leader.election.enable=false"}},
		"one of three in sync":  {[]int32{1, 2, 3}, "1", "false", []string{"--topic orders --add-config min.insync.replicas=2"}},
		"one of two is in sync": {[]int32{1, 2}, "1", "false", []string{"Add a third replica"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			broker := sarama.NewMockBroker(t, 1)
			defer broker.Close()
			metadata := &sarama.MetadataResponse{Version: 7}
			metadata.AddBroker(broker.Addr(), 1)
			metadata.AddTopicPartition("orders", 0, 1, c.replicas, c.replicas, nil, sarama.ErrNoError)
			metadata.AddTopic("absent", sarama.ErrUnknownTopicOrPartition)
			settings := &sarama.ResourceResponse{Name: "orders", Configs: []*sarama.ConfigEntry{
				{Name: kafkaconn.MinInSyncSetting, Value: c.minInSync},
				{Name: kafkaconn.UncleanElectionSetting, Value: c.unclean},
			}}
			if c.minInSync == "" {
				settings.ErrorCode = int16(sarama.ErrTopicAuthorizationFailed)
			}
			broker.SetHandlerByMap(map[string]sarama.MockResponse{
				"ApiVersionsRequest":     sarama.NewMockApiVersionsResponse(t).SetApiKeys([]sarama.ApiVersionsResponseKey{{ApiKey: 3, MaxVersion: 7}, {ApiKey: 32, MaxVersion: 2}}),
				"MetadataRequest":        sarama.NewMockWrapper(metadata),
				"DescribeConfigsRequest": sarama.NewMockWrapper(&sarama.DescribeConfigsResponse{Version: 2, Resources: []*sarama.ResourceResponse{settings}}),
			})

			warnings := weakReplication(t.Context(), kafkaconn.Cluster{Brokers: []string{broker.Addr()}}, []string{"absent", "orders"})
			if len(warnings) != len(c.fixes) {
				t.Fatalf("got the warnings %+v, want %d", warnings, len(c.fixes))
			}
			for i, warning := range warnings {
				expect.Contains(t, "the fix", strings.Join(warning.Fix, "\n"), c.fixes[i])
			}
		})
	}
}
