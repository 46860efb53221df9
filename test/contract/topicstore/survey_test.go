package topicstore

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/test/support/harness"
)

func (p *fixture) survey(t *testing.T, topics ...string) map[string][]checkpoint.Checkpoint {
	t.Helper()
	return p.open(t, name).Survey(testContext(t), topics)
}

// sibling returns a fixture for another topic of the same cluster.
func (p *fixture) sibling(t *testing.T, suffix string) *fixture {
	t.Helper()
	other := &fixture{brokers: p.brokers, topic: p.topic + "." + suffix, fake: p.fake}
	if p.fake == nil {
		harness.DeleteTopicsLater(t, other.topic)
	}
	return other.connect(t)
}

// saveFirst saves the first checkpoint of a connector.
func (p *fixture) saveFirst(t *testing.T, c checkpoint.Checkpoint) {
	t.Helper()
	save(t, p.open(t, c.Name), c)
}

func TestSurveyFindsEachConnector(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		short, long := named("a", 1), named("b", 2)
		short.Ledger, long.Ledger = "inline", strings.Repeat("separate", 1000)
		p.saveFirst(t, short)
		p.saveFirst(t, long)

		own := p.sibling(t, "own")
		own.saveFirst(t, named("c", 3))
		own.saveFirst(t, named("c", 4))
		events := p.sibling(t, "events")
		events.create(t, 1, map[string]string{"cleanup.policy": "delete"})
		events.put(t, "d/place", []byte("{}"))
		missing := p.topic + ".missing"

		want := map[string][]checkpoint.Checkpoint{p.topic: {short, long}, own.topic: {named("c", 4)}, events.topic: nil, missing: nil}
		got := p.survey(t, p.topic, own.topic, events.topic, missing)
		for topic, checkpoints := range want {
			found, known := got[topic]
			if !known || len(found) != len(checkpoints) {
				t.Fatalf("topic %s: known = %t with %d checkpoints, want %d", topic, known, len(found), len(checkpoints))
			}
			for i, c := range checkpoints {
				if !found[i].Equal(c) {
					t.Errorf("topic %s: checkpoint %d = %+v, want %+v", topic, i, found[i], c)
				}
			}
		}
	})
}

func TestSurveyOfManyTopicsCostsAsMuchAsOfOne(t *testing.T) {
	t.Parallel()
	p := onFake(t, kfake.NumBrokers(1))
	var topics []string
	for i := range 10 {
		other := p.sibling(t, fmt.Sprint(i))
		other.saveFirst(t, named(fmt.Sprint("n", i), i))
		topics = append(topics, other.topic)
	}
	var requests atomic.Int64
	p.fake.Control(func(kmsg.Request) (kmsg.Response, error, bool) {
		p.fake.KeepControl()
		requests.Add(1)
		return nil, nil, false
	})

	p.survey(t, topics[0])
	forOne := requests.Swap(0)
	if known := len(p.survey(t, topics...)); known != len(topics) {
		t.Errorf("%d topics are known, want %d", known, len(topics))
	}
	if forAll := requests.Load(); forAll > forOne {
		t.Errorf("%d requests for all topics, and %d for one", forAll, forOne)
	}
}

// A topic whose records did not arrive must not look empty, or a moved checkpoint would be overlooked.
func TestSurveyOmitsWhatItCouldNotRead(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	p.saveFirst(t, at("1"))
	p.fake.ControlKey(int16(kmsg.Fetch), func(request kmsg.Request) (kmsg.Response, error, bool) {
		p.fake.KeepControl()
		response := request.ResponseKind().(*kmsg.FetchResponse)
		partition := kmsg.NewFetchResponseTopicPartition()
		partition.HighWatermark = 100
		partition.RecordBatches = []byte{}
		response.Topics = []kmsg.FetchResponseTopic{{Topic: p.topic, Partitions: []kmsg.FetchResponseTopicPartition{partition}}}
		return response, nil, true
	})
	if found, known := p.survey(t, p.topic)[p.topic]; known {
		t.Errorf("the topic counts as read, with %v", found)
	}
}
