package kafkaconn

import (
	"encoding/binary"
	"io"
	"net"
	"slices"
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

func clientIDOf(request []byte) string {
	const sizeKeyVersionCorrelation = 12
	return (&decoder{b: request[sizeKeyVersionCorrelation:]}).string()
}

// firstRequests returns the address of a server that reads one request of each connection, and reports its client id.
func firstRequests(t *testing.T) (address string, ids <-chan string) {
	t.Helper()
	server, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, "listen", err)
	t.Cleanup(func() { _ = server.Close() })
	seen := make(chan string, 100)
	go func() {
		for c, err := server.Accept(); err == nil; c, err = server.Accept() {
			size := make([]byte, 4)
			_, _ = io.ReadFull(c, size)
			rest := make([]byte, binary.BigEndian.Uint32(size))
			if n, _ := io.ReadFull(c, rest); n > 0 {
				seen <- clientIDOf(slices.Concat(size, rest))
			}
			_ = c.Close()
		}
	}()
	return server.Addr().String(), seen
}

func TestEveryKindOfRequestHasTheClientID(t *testing.T) {
	t.Parallel()
	const id = "orders relay"
	plain := &SASL{Mechanism: Plain, Username: "u", Password: func() (string, error) { return "p", nil }}
	for _, sasl := range []*SASL{nil, plain} {
		for name, send := range map[string]func(Cluster){
			"sarama":  func(c Cluster) { m := c.NewMonitor(t.Context()); m.Check(); m.Close() },
			"produce": func(c Cluster) { _, _ = DialProduce(c.SaramaConfig(t.Context()), c.Brokers[0], MinProduceVersion) },
		} {
			address, ids := firstRequests(t)
			send(Cluster{Brokers: []string{address}, Security: Security{SASL: sasl, ClientID: id}})
			expect.Equal(t, name, <-ids, id)
			for len(ids) > 0 {
				expect.Equal(t, name+", diagnosing the disconnect", <-ids, id)
			}
		}
	}

	broker := sarama.NewMockBroker(t, 1)
	defer broker.Close()
	broker.SetHandlerByMap(map[string]sarama.MockResponse{"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).
		SetApiKeys([]sarama.ApiVersionsResponseKey{{ApiKey: apiProduce, MaxVersion: MinProduceVersion}})})
	cluster := Cluster{Brokers: []string{broker.Addr()}, Security: Security{ClientID: id}}
	c, err := DialProduce(cluster.SaramaConfig(t.Context()), broker.Addr(), MinProduceVersion)
	require.NoError(t, "dial", err)
	defer c.conn.Close()
	expect.Equal(t, "records", clientIDOf(c.Begin(nil)), id)
}
