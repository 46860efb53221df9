package kafkasink

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/harness"
)

// withDefaultTimestamp gives messages a default timestamp.
func withDefaultTimestamp(messages []sink.Message, at time.Time) []sink.Message {
	for i := range messages {
		messages[i].Timestamp = at
		messages[i].DefaultTimestamp = true
	}
	return messages
}

// reportSettings makes a cluster report the result of settings for every topic. With nil it denies the request.
func reportSettings(cluster *kfake.Cluster, settings func() map[string]string) {
	cluster.ControlKey(int16(kmsg.DescribeConfigs), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		response := r.ResponseKind().(*kmsg.DescribeConfigsResponse)
		for _, asked := range r.(*kmsg.DescribeConfigsRequest).Resources {
			resource := kmsg.DescribeConfigsResponseResource{ResourceType: asked.ResourceType, ResourceName: asked.ResourceName}
			if settings() == nil {
				resource.ErrorCode = kerr.TopicAuthorizationFailed.Code
			}
			for name, value := range settings() {
				resource.Configs = append(resource.Configs, kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &value})
			}
			response.Resources = append(response.Resources, resource)
		}
		return response, nil, true
	})
}

func TestOnlyDefaultTimestampsOlderThanHalfTheRetentionAreReplaced(t *testing.T) {
	t.Parallel()
	tenHours := func(name, value string) map[string]string {
		settings := map[string]string{"retention.ms": "36000000", "cleanup.policy": "delete", "message.timestamp.type": "CreateTime"}
		settings[name] = value
		return settings
	}
	for name, tt := range map[string]struct {
		settings map[string]string
		limit    time.Duration // 0: none
	}{
		"ten hours":             {tenHours("cleanup.policy", "delete"), 5 * time.Hour},
		"compacted and deleted": {tenHours("cleanup.policy", "compact,delete"), 5 * time.Hour},
		"compacted":             {tenHours("cleanup.policy", "compact"), 0},
		"append time":           {tenHours("message.timestamp.type", "LogAppendTime"), 0},
		"unlimited":             {tenHours("retention.ms", "-1"), 0},
		"largest":               {tenHours("retention.ms", "9223372036854775807"), 0},
		"denied":                {nil, 30 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := fake(t, kfake.NumBrokers(1))
			reportSettings(cluster, func() map[string]string { return tt.settings })
			core, logs := observer.New(zap.WarnLevel)
			s, a := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.New(core)), newResults()
			now := time.Now().Truncate(time.Second)
			var all []sink.Message
			for _, age := range []time.Duration{0, 20 * time.Minute, 40 * time.Minute, 4 * time.Hour, 6 * time.Hour, 1000 * time.Hour} {
				pair := numbered(topic, len(all), 2)
				pair[0].Key, pair[1].Key = []byte("key"), []byte("key") // so that one batch has every kind
				pair[1].Timestamp = withDefaultTimestamp(pair[:1], now.Add(-age))[0].Timestamp
				all = append(all, pair...)
			}
			for i := range all { // only a time from a column is refused, and only if the retention is known to be too short
				err := s.CheckRetention(t.Context(), &all[i])
				expires := i == len(all)-1 && tt.limit > 0 && tt.settings != nil
				if errors.As(err, new(*sink.Refusal)) != expires || (!expires && err != nil) {
					t.Errorf("CheckRetention of message %d = %v; want a refusal: %t", i, err, expires)
				}
			}
			a.publish(t.Context(), s, all)
			a.wantDelivered(t)
			for i, r := range read(t, cluster.ListenAddrs(), topic) {
				age := now.Sub(all[i].Timestamp)
				replace := i%2 == 0 && tt.limit > 0 && age > tt.limit
				if (replace && r.Timestamp.Before(now)) || (!replace && !r.Timestamp.Equal(all[i].Timestamp)) {
					t.Errorf("record %d, %s old, has the timestamp %s; replace: %t", i, age, r.Timestamp, replace)
				}
			}
			want := 0
			if tt.limit > 0 {
				want = 1
			}
			if logs.FilterMessageSnippet("get the current time").Len() != want || logs.FilterMessageSnippet("its value is kept").Len() != want {
				t.Errorf("want %d of each warning: %v", want, logs.All())
			}
		})
	}
}

func TestRecordMustHaveAnHourOrHalfOfTheRetentionLeft(t *testing.T) {
	t.Parallel()
	for retention, limit := range map[time.Duration]time.Duration{168 * time.Hour: 167 * time.Hour, 10 * time.Minute: 5 * time.Minute} {
		cluster := fake(t, kfake.NumBrokers(1))
		reportSettings(cluster, func() map[string]string {
			return map[string]string{"retention.ms": fmt.Sprint(retention.Milliseconds())}
		})
		s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
		for age, refused := range map[time.Duration]bool{limit - 4*time.Minute: false, limit + time.Second: true} {
			if err := s.CheckRetention(t.Context(), &sink.Message{Topic: topic, Timestamp: time.Now().Add(-age)}); (err != nil) != refused {
				t.Errorf("a record of %s ago on a topic that keeps %s: %v; want a refusal: %t", age, retention, err, refused)
			}
		}
	}
}

func TestLoweredRetentionIsNoticed(t *testing.T) {
	t.Parallel()
	cluster := fake(t, kfake.NumBrokers(1))
	var retention atomic.Value
	retention.Store("-1")
	reportSettings(cluster, func() map[string]string { return map[string]string{"retention.ms": retention.Load().(string)} })
	core, logs := observer.New(zap.WarnLevel)
	s, a := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.New(core)), newResults()
	publish := func() {
		a.publish(t.Context(), s, withDefaultTimestamp(numbered(topic, 0, 1), time.Now().Add(-time.Hour)))
		a.wantDelivered(t)
	}
	publish()
	retention.Store("600000")
	harness.Eventually(t, "a timestamp is replaced", func() bool {
		publish()
		return logs.Len() > 0
	})
	records := read(t, cluster.ListenAddrs(), topic)
	if first, last := records[0].Timestamp, records[len(records)-1].Timestamp; last.Sub(first) < 59*time.Minute {
		t.Errorf("the first record has the timestamp %s and the last %s", first, last)
	}
}

// A backlog often follows an outage that has also broken the connections to the brokers.
func TestRetentionIsRequestedAgainAfterLostConnections(t *testing.T) {
	t.Parallel()
	cluster := fake(t, kfake.NumBrokers(1))
	var failures atomic.Int32
	cluster.ControlKey(int16(kmsg.DescribeConfigs), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		forRetention := slices.Contains(r.(*kmsg.DescribeConfigsRequest).Resources[0].ConfigNames, "retention.ms")
		if forRetention && failures.Add(1) <= 3 {
			return nil, errors.New("the connection is closed"), true
		}
		return nil, nil, false
	})
	reportSettings(cluster, func() map[string]string { return map[string]string{"retention.ms": "600000"} })
	s, a := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop()), newResults()
	committed := time.Now().Add(-20 * time.Minute) // too old for the topic, but not for the assumed retention
	a.publish(t.Context(), s, withDefaultTimestamp(numbered(topic, 0, 1), committed))
	a.wantDelivered(t)
	if got := read(t, cluster.ListenAddrs(), topic)[0].Timestamp; got.Sub(committed) < 19*time.Minute {
		t.Errorf("the record has the timestamp %s, after %d requests", got, failures.Load())
	}
}

func TestTimestampIsReplacedInBatchThatAgesBetweenAttempts(t *testing.T) {
	t.Parallel()
	cluster := fake(t, kfake.NumBrokers(1))
	reportSettings(cluster, func() map[string]string { return map[string]string{"retention.ms": "2000"} })
	core, logs := observer.New(zap.WarnLevel)
	s, a := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.New(core)), newResults()
	cluster.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		return notEnoughReplicas(r.(*kmsg.ProduceRequest)), nil, logs.FilterMessageSnippet("get the current time").Len() == 0
	})
	committed := time.Now()
	a.publish(t.Context(), s, numbered(topic, 0, 1)) // without a timestamp, like a replayed event
	a.wantDelivered(t)
	if records := read(t, cluster.ListenAddrs(), topic); len(records) != 1 || !records[0].Timestamp.After(committed) {
		t.Errorf("got %v, want one record with a timestamp after %s", records, committed)
	}
}

func TestCopiesKeepTheOriginOfTheirTimestamp(t *testing.T) {
	t.Parallel()
	cluster := fake(t, kfake.SeedTopics(widePartitions, wideTopic))
	reportSettings(cluster, func() map[string]string { return map[string]string{"retention.ms": "3600000"} })
	s, a := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop()), newResults()
	messages, old := wideMessages(fillUntilCopying(t, s, a)), time.Now().Add(-2*time.Hour).Truncate(time.Second)
	messages[0].Timestamp = withDefaultTimestamp(messages[1:], old)[0].Timestamp
	fromColumn, done := string(messages[0].Value), make(chan error, 1)
	if !s.PublishCopy(t.Context(), messages, func(_ []sink.Message, err error) { done <- err }) {
		t.Fatal("the messages were not copied")
	}
	s.Guard(func() bool { return true })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	for _, r := range read(t, cluster.ListenAddrs(), wideTopic) {
		if r.Timestamp.Equal(old) != (string(r.Value) == fromColumn) {
			t.Fatalf("record %s has the timestamp %s", r.Value, r.Timestamp)
		}
	}
}
