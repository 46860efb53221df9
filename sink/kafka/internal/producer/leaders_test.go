package producer

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/sink"
)

// The next producer then looks the topic up again. Any other lookup result restarts the wait, because the partition may exist.
func TestVanishedPartitionStopsProducer(t *testing.T) {
	t.Parallel()
	missing, hidden, leaderless := sarama.ErrUnknownTopicOrPartition, sarama.ErrTopicAuthorizationFailed, sarama.ErrLeaderNotAvailable
	for _, c := range []struct {
		name    string
		results [3]error // one every 6 s
		stops   bool
	}{
		{"deleted", [3]error{missing, missing, missing}, true},
		{"ACL revoked", [3]error{hidden, hidden, hidden}, true},
		{"either", [3]error{missing, hidden, missing}, true},
		{"no leader", [3]error{leaderless, leaderless, leaderless}, false},
		{"connection error in between", [3]error{hidden, errors.New("EOF"), hidden}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := newTestProducer()
				var got error
				r := &Request{Done: func(err error) { got = err }}
				p.openRequests[r] = struct{}{}
				part := &partition{topic: "t", queue: []record{{message: &sink.Message{}, request: r}}}
				for _, err := range c.results {
					p.applyLookup(lookup{part, part.generation}, nil, err)
					time.Sleep(6 * time.Second)
				}
				if (got != nil) != c.stops {
					t.Errorf("error = %v, want one: %t", got, c.stops)
				}
			})
		})
	}
}

func TestNewPartitionIgnoresBackoffOfBrokerZero(t *testing.T) {
	t.Parallel()
	p := newTestProducer()
	p.brokerBackoff[0] = &backoff{until: time.Now().Add(time.Hour)}
	if left := p.adoptBrokerBackoff(&partition{}); left > 0 {
		t.Errorf("a partition that has lost no broker waits for %v", left)
	}
}
