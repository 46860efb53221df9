package kafkasink

import (
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Close does not wait for the request for a topic's size limit, so that request must not use the logger afterwards.
func TestLimitRequestIsSilentAfterClose(t *testing.T) {
	t.Parallel()
	cluster := fake(t, kfake.NumBrokers(1))
	core, logs := observer.New(zap.DebugLevel)
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.New(core))
	arrived, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	notify := sync.OnceFunc(func() { close(arrived) })
	cluster.ControlKey(int16(kmsg.DescribeConfigs), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		notify()
		cluster.SleepControl(func() { <-release })
		return nil, nil, false
	})
	newResults().publish(t.Context(), s, numbered(topic, 0, 1))
	<-arrived
	if err := s.Close(testContext(t)); err != nil {
		t.Fatal(err)
	}
	harness.Never(t, "a closed sink logs", func() bool { return logs.FilterMessageSnippet("size limit").Len() > 0 })
}
