package kafkaconn

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

// connectorOf returns the cluster as a new connector has it.
func connectorOf(broker *sarama.MockBroker) Cluster {
	brokers := []string{broker.Addr()}
	return Cluster{Brokers: brokers, Security: Security{Shared: NewShared(brokers)}}
}

type countingListener struct {
	net.Listener
	accepted atomic.Int32
}

func (l *countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		l.accepted.Add(1)
	}
	return c, err
}

// throttlingBroker answers every fetch with a pause.
func throttlingBroker(t *testing.T) (*sarama.MockBroker, *countingListener) {
	listener := &countingListener{Listener: listen(t)}
	broker := sarama.NewMockBrokerListener(t, 1, listener)
	t.Cleanup(broker.Close)
	broker.SetHandlerByMap(map[string]sarama.MockResponse{
		"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).SetApiKeys([]sarama.ApiVersionsResponseKey{{ApiKey: fetchAPI, MaxVersion: 11}}),
		"FetchRequest":       sarama.NewMockWrapper(&sarama.FetchResponse{Version: 11, ThrottleTime: time.Minute}),
	})
	return broker, listener
}

func TestConnectorsShareNoConnection(t *testing.T) {
	t.Parallel()
	broker, listener := throttlingBroker(t)
	dials := func(c Cluster) bool {
		before := listener.accepted.Load()
		b, err := Connect(c.SaramaConfig(t.Context()), broker.Addr())
		require.NoError(t, "connect", err)
		require.NoError(t, "close", b.Close())
		return listener.accepted.Load() > before
	}
	one, other, alone := connectorOf(broker), connectorOf(broker), Cluster{Brokers: []string{broker.Addr()}}
	release := one.ReuseConnections()
	defer other.ReuseConnections()()
	defer alone.ReuseConnections()()

	expect.Equal(t, "the first client dials", dials(one), true)
	expect.Equal(t, "the connector's next client dials", dials(one), false)
	expect.Equal(t, "another connector dials", dials(other), true)
	expect.Equal(t, "a client without Shared dials", dials(alone), true)
	expect.Equal(t, "the next one dials too", dials(alone), true)

	idle := one.Shared.currentPool().idle[broker.Addr()][0]
	release()
	expect.Equal(t, "the release closes the idle connection", errors.Is(idle.SetDeadline(time.Time{}), net.ErrClosed), true)
	expect.Equal(t, "the other connector dials after that", dials(other), false)
}

func TestConnectorsShareNoThrottle(t *testing.T) {
	t.Parallel()
	broker, _ := throttlingBroker(t)
	one, other := connectorOf(broker), connectorOf(broker)
	f, err := NewFetcher(one.SaramaConfig(t.Context()), broker.Addr())
	require.NoError(t, "connect", err)
	defer f.Close()
	if _, err := f.Fetch(FetchRequest{Topic: "t"}); !errors.Is(err, ErrThrottled) {
		t.Fatalf("fetch: %v, want %v", err, ErrThrottled)
	}
	expect.Equal(t, "the connector is throttled", one.NewMonitor(t.Context()).FetchThrottle() != nil, true)
	expect.Equal(t, "the other is throttled", other.NewMonitor(t.Context()).FetchThrottle() != nil, false)
}

func TestConnectorsShareNoWatch(t *testing.T) {
	t.Parallel()
	broker, _ := throttlingBroker(t)
	one, other := connectorOf(broker), connectorOf(broker)
	watchOf := func(c Cluster) *watch { return dialerOf(c.SaramaConfig(t.Context())).watch }
	first := watchOf(one)
	expect.Equal(t, "the connector's next client has that watch", watchOf(one) == first, true)
	expect.Equal(t, "another connector has it", watchOf(other) == first, false)
}
