package kafkasink

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/harness"
)

// timed returns a message of one key for each offset, with a default timestamp that far from now.
func timed(topic string, offsets ...time.Duration) []sink.Message {
	now := time.Now().Truncate(time.Second)
	all := numbered(topic, 0, len(offsets))
	for i, offset := range offsets {
		all[i].Key = []byte("key")
		withDefaultTimestamp(all[i:i+1], now.Add(offset))
	}
	return all
}

// wantReplacedBeyond requires each message once and in order, with a new timestamp only if its own is beyond limit.
func wantReplacedBeyond(t *testing.T, records []record, sent []sink.Message, limit time.Duration) {
	t.Helper()
	if len(records) != len(sent) {
		t.Fatalf("got %d records, want %d", len(records), len(sent))
	}
	for i, r := range records {
		if string(r.Value) != string(sent[i].Value) {
			t.Errorf("record %d is %s, want %s", i, r.Value, sent[i].Value)
		}
		replaced := !r.Timestamp.Equal(sent[i].Timestamp)
		if want := time.Since(sent[i].Timestamp).Abs() > limit; replaced != want {
			t.Errorf("record %d has the timestamp %s instead of %s; want it replaced: %t", i, r.Timestamp, sent[i].Timestamp, want)
		}
	}
}

func TestDefaultTimestampsThatATopicRejectsAreReplaced(t *testing.T) {
	t.Parallel()
	for name, offsets := range map[string][]time.Duration{
		"backlog":     {-9 * time.Hour, -2 * time.Hour, -10 * time.Minute, 0},
		"clock ahead": {0, 10 * time.Minute, 2 * time.Hour},
		"both":        {-2 * time.Hour, -10 * time.Minute, 10 * time.Minute, 2 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			limited := harness.Unique("timestamps-")
			harness.CreateTopic(t, limited, 1, nil)
			harness.DeleteTopicsLater(t, limited)
			harness.LimitTimestamps(t, limited, time.Hour)
			s, a := open(t, kafka.Config{Brokers: harness.Brokers(t)}, zap.NewNop()), newResults()
			sent := timed(limited, offsets...)
			a.publish(t.Context(), s, sent)
			a.wantDelivered(t)
			wantReplacedBeyond(t, read(t, harness.Brokers(t), limited), sent, time.Hour)
		})
	}
}

// rejectTimestamps returns a cluster that hides its settings, and rejects each batch for whose first timestamp invalid is true.
func rejectTimestamps(t *testing.T, invalid func(time.Time) bool) *kfake.Cluster {
	t.Helper()
	cluster := fake(t, kfake.NumBrokers(1))
	reportSettings(cluster, func() map[string]string { return nil })
	cluster.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		request := r.(*kmsg.ProduceRequest)
		var batch kmsg.RecordBatch
		if err := batch.ReadFrom(request.Topics[0].Partitions[0].Records); err != nil {
			return nil, err, true
		}
		response := notEnoughReplicas(request)
		response.Topics[0].Partitions[0].ErrorCode = kerr.InvalidTimestamp.Code
		return response, nil, invalid(time.UnixMilli(batch.FirstTimestamp))
	})
	return cluster
}

func TestTimestampLimitIsLearnedWithoutDescribeConfigs(t *testing.T) {
	t.Parallel()
	const limit = 15 * time.Minute // below half of the assumed retention
	var rejections atomic.Int64
	cluster := rejectTimestamps(t, func(at time.Time) bool {
		tooOld := time.Since(at) > limit
		if tooOld {
			rejections.Add(1)
		}
		return tooOld
	})
	s, a := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop()), newResults()
	sent := timed(topic, -20*time.Minute, -19*time.Minute, -18*time.Minute, -time.Minute)
	for i := range sent {
		a.publish(t.Context(), s, sent[i:i+1])
		a.wantDelivered(t)
	}
	wantReplacedBeyond(t, read(t, cluster.ListenAddrs(), topic), sent, limit)
	if n := rejections.Load(); n != 1 {
		t.Errorf("%d batches were rejected, want only the first", n)
	}
}

func TestTimestampThatCannotBeReplacedIsRejected(t *testing.T) {
	t.Parallel()
	fromColumn := numbered(topic, 0, 1)
	fromColumn[0].Timestamp = time.Now().Add(-20 * time.Minute)
	for name, c := range map[string]struct {
		sent    []sink.Message
		invalid func(time.Time) bool
	}{
		"from a column":              {fromColumn, func(at time.Time) bool { return time.Since(at) > 15*time.Minute }},
		"this host's clock is wrong": {timed(topic, -20*time.Minute), func(time.Time) bool { return true }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, a := open(t, kafka.Config{Brokers: rejectTimestamps(t, c.invalid).ListenAddrs()}, zap.NewNop()), newResults()
			a.publish(t.Context(), s, c.sent)
			err := a.all(t)[0]
			if r, ok := errors.AsType[*sink.Refusal](err); !ok || r.Reason != kafka.ReasonBadTimestamp {
				t.Errorf("got %v, want a rejection of the timestamp", err)
			}
		})
	}
}
