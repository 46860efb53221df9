package kafkaconn

import (
	"errors"
	"testing"

	"github.com/IBM/sarama"
)

// A cluster whose brokers are all starting or stopping blames the replication factor. Callers stop on that error.
func TestCreateTopicWithoutAvailableBrokersIsTemporary(t *testing.T) {
	for message, wrongSetting := range map[string]bool{
		"Unable to replicate the partition 1 time(s): All brokers are currently fenced.":                                             false,
		"Unable to replicate the partition 1 time(s): All brokers are currently fenced, or have all their log directories cordoned.": false,
		"Replication factor: 1 larger than available brokers: 0.":                                                                    false,
		"The target replication factor of 3 cannot be reached because only 1 broker(s) are registered.":                              true,
	} {
		server := sarama.NewMockBroker(t, 1)
		server.SetHandlerByMap(map[string]sarama.MockResponse{"MetadataRequest": sarama.NewMockMetadataResponse(t), "CreateTopicsRequest": sarama.NewMockWrapper(&sarama.CreateTopicsResponse{
			Version:      sarama.NewCreateTopicsRequest(sarama.MaxVersion, nil, 0, false).Version,
			TopicErrors:  map[string]*sarama.TopicError{"events": {Err: sarama.ErrInvalidReplicationFactor, ErrMsg: &message}},
			TopicResults: map[string]*sarama.CreatableTopicResult{"events": {}},
		})})
		conf := sarama.NewConfig()
		conf.Version, conf.ApiVersionsRequest = sarama.MaxVersion, false
		controller := sarama.NewBroker(server.Addr())
		if err := controller.Open(conf); err != nil {
			t.Fatal(err)
		}
		_, err := CreateTopic(controller, TopicSpec{Name: "events"}, false)
		if err == nil || errors.Is(err, sarama.ErrInvalidReplicationFactor) != wrongSetting {
			t.Errorf("%s: CreateTopic = %v; want a wrong replication factor: %v", message, err, wrongSetting)
		}
		_ = controller.Close()
		server.Close()
	}
}
