package kafkaconn

import (
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/require"
)

func TestTopicSettingsAreReadAfterAFailedMetadataRefresh(t *testing.T) {
	server := sarama.NewMockBroker(t, 1)
	defer server.Close()
	serveMetadata := func(metadata sarama.MockResponse) {
		server.SetHandlerByMap(map[string]sarama.MockResponse{
			"MetadataRequest":        metadata,
			"DescribeConfigsRequest": sarama.NewMockDescribeConfigsResponse(t),
		})
	}
	healthy := sarama.NewMockMetadataResponse(t).SetBroker(server.Addr(), 1).SetLeader("events", 0, 1)
	serveMetadata(healthy)
	conf := sarama.NewConfig()
	conf.ApiVersionsRequest = false
	conf.Metadata.Retry.Max = 0
	client, err := sarama.NewClient([]string{server.Addr()}, conf)
	require.NoError(t, "connect", err)
	defer func() { _ = client.Close() }()

	serveMetadata(sarama.NewMockMetadataResponse(t))
	if err := client.RefreshMetadata(); err == nil || len(client.Brokers()) > 0 {
		t.Fatalf("the refresh has ended with %v, and left %d brokers", err, len(client.Brokers()))
	}
	serveMetadata(healthy)
	settings, err := TopicSettings(t.Context(), client, "events", "retention.ms")
	if err != nil || settings["retention.ms"] == "" {
		t.Errorf("settings %v, error %v", settings, err)
	}
}
