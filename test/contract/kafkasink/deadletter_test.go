package kafkasink

import (
	"errors"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
)

func TestOpenCreatesDeadLetterTopicOnlyWhenParkingAndAllowed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ park, create bool }{{true, true}, {true, false}, {false, true}} {
		cluster := fake(t)
		open(t, kafka.Config{Brokers: cluster.ListenAddrs(), DeadLetterTopic: "dead", ParkRejected: c.park, CreateDeadLetterTopic: c.create}, zap.NewNop())
		if created := cluster.TopicInfo("dead") != nil; created != (c.park && c.create) {
			t.Errorf("%+v: created = %t", c, created)
		}
	}
}

func TestMissingTopicIsRejectedEarlyOnlyIfEventsCanBeParked(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name     string
		cfg      kafka.Config
		settings map[string]string // of an existing dead-letter topic; nil: there is none
		early    bool
	}{
		{"topic is created", kafka.Config{ParkMissingTopics: true, CreateDeadLetterTopic: true}, nil, true},
		{"topic is missing", kafka.Config{ParkMissingTopics: true}, nil, false},
		{"parking is off", kafka.Config{CreateDeadLetterTopic: true}, nil, false},
		{"retention limit", kafka.Config{ParkMissingTopics: true}, map[string]string{"retention.ms": "1000"}, false},
		{"retention limit with ParkRejected", kafka.Config{ParkMissingTopics: true, ParkRejected: true}, map[string]string{"retention.ms": "1000"}, true},
		{"compacted", kafka.Config{ParkMissingTopics: true, ParkRejected: true}, map[string]string{"cleanup.policy": "compact"}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			cluster := fake(t)
			if c.settings != nil {
				if err := cluster.CreateTopic("dead", 1, c.settings); err != nil {
					t.Fatal(err)
				}
			}
			cfg := c.cfg
			cfg.Brokers, cfg.TransactionalID, cfg.DeadLetterTopic, cfg.RejectAfter = cluster.ListenAddrs(), "id", "dead", 2*time.Second
			a := newResults()
			a.publish(testContext(t), open(t, cfg, zap.NewNop()), numbered("invoices", 0, 1))
			err := a.all(t)[0]
			if r, ok := errors.AsType[*sink.Refusal](err); !ok || r.Reason != kafka.ReasonUnknownTopic || r.Early != c.early {
				t.Errorf("got %v (%+v), want %s with Early = %t", err, r, kafka.ReasonUnknownTopic, c.early)
			}
		})
	}
}
