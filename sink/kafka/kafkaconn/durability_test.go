package kafkaconn

import (
	"fmt"
	"net"
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

// Each case lists the requests that would create the topic, as replicas/min.insync.replicas. -1 and - are the defaults.
func TestCreatedTopicIsAsDurableAsTheClusterAllows(t *testing.T) {
	t.Parallel()
	const ok, policy = sarama.ErrNoError, sarama.ErrPolicyViolation
	for name, c := range map[string]struct {
		brokers       int
		set, defaults int16 // replicas; a default of -1 is not disclosed
		setting       string
		value         string
		answers       []sarama.KError // to the requests after the validation
		want          string
		fails         bool
	}{
		"Kafka's defaults":         {brokers: 5, defaults: 1, setting: MinInSyncSetting, value: "1", want: "3/2 "},
		"one broker":               {brokers: 1, defaults: 1, want: "-1/- "},
		"two live brokers":         {brokers: 2, defaults: 1, want: "2/- "},
		"three set, two live":      {brokers: 2, set: 3, defaults: 3, want: "3/- "},
		"three set":                {brokers: 3, set: 3, defaults: -1, want: "3/2 "},
		"one set":                  {brokers: 3, set: 1, defaults: 1, want: "1/- "},
		"a default of two":         {brokers: 3, defaults: 2, want: "-1/- "},
		"a default of three":       {brokers: 3, defaults: 3, setting: MinInSyncSetting, value: "1", want: "-1/2 "},
		"a stricter default":       {brokers: 5, defaults: 5, setting: MinInSyncSetting, value: "3", want: "-1/- "},
		"unknown defaults":         {brokers: 3, defaults: -1, want: "-1/- "},
		"AutoMQ":                   {brokers: 3, defaults: 1, setting: autoMQSetting, value: "false", want: "-1/- "},
		"the tuning is refused":    {brokers: 3, defaults: 1, answers: []sarama.KError{policy, ok}, want: "3/2 3/2 "},
		"the setting is refused":   {brokers: 3, defaults: 1, answers: []sarama.KError{policy, policy, ok}, want: "3/2 3/2 3/- "},
		"the replicas are refused": {brokers: 3, defaults: 1, answers: []sarama.KError{sarama.ErrInvalidReplicationFactor, sarama.ErrInvalidRequest, ok}, want: "3/2 3/- -1/- "},
		"a timeout is no refusal":  {brokers: 3, defaults: 1, answers: []sarama.KError{sarama.ErrRequestTimedOut}, want: "3/2 ", fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := sarama.NewMockBroker(t, 1)
			defer server.Close()
			metadata := sarama.NewMockMetadataResponse(t)
			for id := range int32(c.brokers) {
				metadata.SetBroker(net.JoinHostPort("127.0.0.1", fmt.Sprint(id+1)), id+1) // never dialed
			}
			var responses []any
			for _, answer := range append([]sarama.KError{ok}, c.answers...) {
				responses = append(responses, &sarama.CreateTopicsResponse{
					Version:     sarama.NewCreateTopicsRequest(sarama.MaxVersion, nil, 0, false).Version,
					TopicErrors: map[string]*sarama.TopicError{"events": {Err: answer}},
					TopicResults: map[string]*sarama.CreatableTopicResult{"events": {
						ReplicationFactor: c.defaults, Configs: map[string]*sarama.CreatableTopicConfigs{c.setting: {Value: &c.value}},
					}},
				})
			}
			server.SetHandlerByMap(map[string]sarama.MockResponse{"MetadataRequest": metadata, "CreateTopicsRequest": sarama.NewMockSequence(responses...)})
			conf := sarama.NewConfig()
			conf.Version, conf.ApiVersionsRequest = sarama.MaxVersion, false
			controller := sarama.NewBroker(server.Addr())
			require.NoError(t, "connect", controller.Open(conf))
			defer func() { _ = controller.Close() }()

			created, err := CreateTopic(controller, EventTopic("events", 1, c.set, 0), false)

			if created == c.fails || (err != nil) != c.fails {
				t.Errorf("CreateTopic = %v, %v", created, err)
			}
			got := ""
			for _, exchange := range server.History() {
				if r, creates := exchange.Request.(*sarama.CreateTopicsRequest); creates && !r.ValidateOnly {
					inSync := "-"
					if value := r.TopicDetails["events"].ConfigEntries[MinInSyncSetting]; value != nil {
						inSync = *value
					}
					got += fmt.Sprintf("%d/%s ", r.TopicDetails["events"].ReplicationFactor, inSync)
				}
			}
			expect.Equal(t, "the requests", got, c.want)
		})
	}
}
