package kafkasink

import (
	"bytes"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
)

const (
	wideTopic      = "wide"
	widePartitions = 250
	wideBatch      = 500
)

// wideMessages returns a batch of numbered messages with about 300 bytes each.
func wideMessages(batch int) []sink.Message {
	messages := numbered(wideTopic, batch*wideBatch, wideBatch)
	padding := bytes.Repeat([]byte("x"), 300)
	for i := range messages {
		messages[i].Headers = []sink.Header{{Name: "padding", Value: padding}}
	}
	return messages
}

// fillUntilCopying publishes to a sink that may not send yet, until it wants copies. It returns the number of batches.
func fillUntilCopying(t *testing.T, s *kafka.Sink, a *results) (batches int) {
	t.Helper()
	s.Guard(func() bool { return false })
	for ; !s.Copies(wideMessages(batches)); batches++ {
		if batches == 10 {
			t.Fatal("the sink does not copy")
		}
		a.publish(t.Context(), s, wideMessages(batches))
	}
	return batches
}

func TestCopiedMessagesSurviveReuseAndRetries(t *testing.T) {
	t.Parallel()
	const batches = 100
	cluster := fake(t, kfake.SeedTopics(widePartitions, wideTopic))
	s, a := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop()), newResults()
	first := fillUntilCopying(t, s, a)
	var pending sync.WaitGroup
	for i := first; i < batches; i++ {
		switch i - first {
		case 3:
			s.Guard(func() bool { return true })
			cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.MessageTooLarge, Count: 1})
		case 30:
			produceFault(kerr.NotEnoughReplicasAfterAppend)(cluster)
		case 60:
			cluster.ShufflePartitionLeaders()
		}
		messages := wideMessages(i)
		if !s.Copies(messages) {
			a.publish(t.Context(), s, messages)
			continue
		}
		pending.Add(1)
		if !s.PublishCopy(t.Context(), messages, func(_ []sink.Message, err error) {
			if err != nil {
				t.Error(err)
			}
			pending.Done()
		}) {
			t.Fatal("the sink kept the messages")
		}
		for _, m := range messages {
			clear(m.Key)
			clear(m.Value)
		}
		clear(messages)
	}
	a.wantDelivered(t)
	pending.Wait()
	wantExact(t, read(t, cluster.ListenAddrs(), wideTopic), batches*wideBatch, widePartitions)
}

func TestRejectedCopyIsIdentified(t *testing.T) {
	t.Parallel()
	cluster := fake(t, kfake.SeedTopics(widePartitions, wideTopic))
	cluster.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		request := r.(*kmsg.ProduceRequest)
		response := notEnoughReplicas(request)
		for i, p := range request.Topics[0].Partitions {
			if response.Topics[0].Partitions[i].ErrorCode = 0; bytes.Contains(p.Records, []byte("poison")) {
				response.Topics[0].Partitions[i].ErrorCode = kerr.InvalidTimestamp.Code
			}
		}
		return response, nil, true
	})
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs(), Compression: "none"}, zap.NewNop())
	const index = 123
	messages := wideMessages(fillUntilCopying(t, s, newResults()))
	messages[index].Value = []byte("poison")
	id := string(messages[index].ID)
	var batch []sink.Message
	result := make(chan error, 1)
	s.PublishCopy(t.Context(), messages, func(b []sink.Message, err error) {
		batch = b
		result <- err
	})
	clear(messages[index].ID)
	clear(messages)
	s.Guard(func() bool { return true })
	err := <-result
	if r, ok := errors.AsType[*sink.Refusal](err); !ok || r.Message != &batch[index] || string(r.Message.ID) != id || !strings.Contains(err.Error(), "public.outbox") {
		t.Errorf("got %v, want a rejection of message %d, with id %s", err, index, id)
	}
}
