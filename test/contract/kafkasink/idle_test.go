package kafkasink

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink/kafka"
)

// produceListener remembers the connection on which the last Produce request arrived.
type produceListener struct {
	net.Listener
	last atomic.Pointer[brokerConn]
}

type brokerConn struct {
	*net.TCPConn
	listener *produceListener
	ended    chan struct{} // closed when the client has closed its side
	end      sync.Once
}

func (l *produceListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &brokerConn{TCPConn: c.(*net.TCPConn), listener: l, ended: make(chan struct{})}, nil
}

func (c *brokerConn) Read(b []byte) (int, error) {
	n, err := c.TCPConn.Read(b)
	if n > 4 && b[0] == 0 && b[1] == 0 { // kfake reads the size separately, so this is the API key
		c.listener.last.Store(c)
	}
	if err != nil {
		c.end.Do(func() { close(c.ended) })
	}
	return n, err
}

// Brokers close connections after connections.max.idle.ms, which is routine for a quiet outbox.
func TestIdleConnectionIsReplacedWithoutRetry(t *testing.T) {
	t.Parallel()
	listener := &produceListener{}
	cluster := fake(t, kfake.NumBrokers(1), kfake.ListenFn(func(network, address string) (_ net.Listener, err error) {
		listener.Listener, err = net.Listen(network, address)
		return listener, err
	}))
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs(), Retried: func(reason string) { t.Errorf("retried: %s", reason) }}, zap.NewNop())
	a := newResults()
	for i := range 3 {
		a.publish(t.Context(), s, numbered(topic, i, 1))
		a.wantDelivered(t)
		c := listener.last.Load()
		if err := c.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		select {
		case <-c.ended:
		case <-testContext(t).Done():
			t.Fatal("the sink did not close its side")
		}
	}
	wantExact(t, read(t, cluster.ListenAddrs(), topic), 3, 12)
}
