package kafkaconn

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/require"
)

// pipeBroker answers each request with an error code of 0, on connections in memory.
type pipeBroker struct {
	pool     *pool
	reauthAt time.Time
	silent   atomic.Bool
	requests atomic.Int32
	conns    []net.Conn // its end of each connection
}

func newPipeBroker(t *testing.T) *pipeBroker {
	b := &pipeBroker{pool: &pool{idle: map[string][]*transport{}}}
	t.Cleanup(func() {
		for _, c := range b.conns {
			_ = c.Close()
		}
	})
	return b
}

func (b *pipeBroker) serve(c net.Conn) {
	request := make([]byte, 1<<10)
	for {
		if _, err := c.Read(request); err != nil {
			return
		}
		b.requests.Add(1)
		if !b.silent.Load() {
			response := append(binary.BigEndian.AppendUint32(nil, 6), request[8:12]...)
			_, _ = c.Write(append(response, 0, 0))
		}
	}
}

// use takes a connection from the pool, and sends a request of each kind on it.
func (b *pipeBroker) use(t *testing.T, apiKeys ...int16) net.Conn {
	t.Helper()
	c, _, err := b.pool.connect(t.Context(), "broker:9092", func(string) (net.Conn, time.Time, error) {
		client, server := net.Pipe()
		b.conns = append(b.conns, server)
		go b.serve(server)
		return client, b.reauthAt, nil
	})
	require.NoError(t, "connect", err)
	for _, key := range apiKeys {
		_, err := (requester{Conn: c}).roundTrip(key, 0, nil)
		require.NoError(t, "request", err)
	}
	return c
}

// abandon sends a request that gets no response.
func (b *pipeBroker) abandon(t *testing.T, c net.Conn) {
	t.Helper()
	b.silent.Store(true)
	_, err := c.Write([]byte{0, 0, 0, 8, 0, apiMetadata, 0, 0, 0, 0, 0, 1})
	require.NoError(t, "request", err)
	synctest.Wait()
	b.silent.Store(false)
}

func TestReusedConnectionRepeatsOnlyTheFirstAPIVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newPipeBroker(t)
		first := b.use(t, apiVersions, apiMetadata)
		require.NoError(t, "close", first.Close())
		second := b.use(t, apiVersions, apiVersions)
		if len(b.conns) != 1 || b.requests.Load() != 3 {
			t.Errorf("%d connections and %d requests, want 1 and 3", len(b.conns), b.requests.Load())
		}

		// The first user can no longer disturb the connection.
		_ = first.SetDeadline(time.Now())
		_ = first.Close()
		if _, err := (requester{Conn: first}).roundTrip(apiMetadata, 0, nil); err == nil {
			t.Error("a request was sent after Close")
		}
		_, err := (requester{Conn: second}).roundTrip(apiMetadata, 0, nil)
		require.NoError(t, "request", err)
	})
}

func TestDoubtfulConnectionIsNotReused(t *testing.T) {
	for name, useAndClose := range map[string]func(*testing.T, *pipeBroker){
		"after Produce": func(t *testing.T, b *pipeBroker) { _ = b.use(t, apiProduce).Close() },
		"throttled": func(t *testing.T, b *pipeBroker) {
			c := b.use(t, apiMetadata)
			preventReuse(&conn{Conn: &replaceableConn{conn: c}})
			_ = c.Close()
		},
		"with a request outstanding": func(t *testing.T, b *pipeBroker) {
			c := b.use(t, apiMetadata)
			b.abandon(t, c)
			_ = c.Close()
		},
		"during a read": func(t *testing.T, b *pipeBroker) {
			c := b.use(t, apiMetadata)
			go io.Copy(io.Discard, c) //nolint:errcheck // Close ends it
			synctest.Wait()
			_ = c.Close()
		},
		"idle in the pool": func(t *testing.T, b *pipeBroker) {
			_ = b.use(t, apiMetadata).Close()
			time.Sleep(idleAfter)
		},
		"idle with its user": func(t *testing.T, b *pipeBroker) {
			c := b.use(t, apiMetadata)
			time.Sleep(idleAfter)
			_ = c.Close()
		},
		"in use for a long time": func(t *testing.T, b *pipeBroker) {
			c := b.use(t, apiMetadata)
			for range maxPoolAge / time.Second {
				time.Sleep(time.Second)
				_, _ = (requester{Conn: c}).roundTrip(apiMetadata, 0, nil)
			}
			_ = c.Close()
		},
		"closed by the broker": func(t *testing.T, b *pipeBroker) {
			_ = b.use(t, apiMetadata).Close()
			_ = b.conns[0].Close()
		},
		"its SASL session is due": func(t *testing.T, b *pipeBroker) {
			b.reauthAt = time.Now().Add(time.Second)
			_ = b.use(t, apiMetadata).Close()
			time.Sleep(time.Second)
		},
		"another has failed": func(t *testing.T, b *pipeBroker) {
			failing := b.use(t, apiMetadata)
			_ = b.use(t, apiMetadata).Close()
			_ = b.conns[0].Close()
			_, _ = (requester{Conn: failing}).roundTrip(apiMetadata, 0, nil)
		},
		"another went unanswered": func(t *testing.T, b *pipeBroker) {
			waiting := b.use(t, apiMetadata)
			_ = b.use(t, apiMetadata).Close()
			b.abandon(t, waiting)
			time.Sleep(2 * suspectAfter)
			_ = waiting.Close()
		},
		"the pool is closed": func(t *testing.T, b *pipeBroker) {
			_ = b.use(t, apiMetadata).Close()
			b.pool.close()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newPipeBroker(t)
				useAndClose(t, b)
				synctest.Wait()
				before := len(b.conns)
				b.use(t, apiMetadata)
				if len(b.conns) == before {
					t.Error("the connection was reused")
				}
			})
		})
	}
}

func TestOtherCredentialsHaveAnotherPool(t *testing.T) {
	t.Parallel()
	as := func(user string) Cluster {
		return Cluster{Security: Security{SASL: &SASL{Username: user}, Shared: NewShared(nil)}}
	}
	alice := as("alice")
	release := alice.ReuseConnections()
	alice.ReuseConnections()()
	if alice.Shared.currentPool() == nil {
		t.Error("a nested release has closed the pool")
	}
	if as("bob").Shared.currentPool() != nil {
		t.Error("another user shares the pool")
	}
	release()
	if alice.Shared.currentPool() != nil {
		t.Error("the pool outlasts its release")
	}
}

func TestWarmConnectionsServeClientsWithoutARequest(t *testing.T) {
	t.Parallel()
	broker := sarama.NewMockBroker(t, 1)
	defer broker.Close()
	broker.SetHandlerByMap(map[string]sarama.MockResponse{
		"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).SetApiKeys([]sarama.ApiVersionsResponseKey{
			{ApiKey: apiProduce, MaxVersion: 7}, {ApiKey: apiMetadata, MaxVersion: 4}, {ApiKey: apiVersions, MaxVersion: 4},
		}),
		"MetadataRequest": sarama.NewMockMetadataResponse(t).SetBroker(broker.Addr(), 1),
	})
	cluster := connectorOf(broker)
	defer cluster.ReuseConnections()()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	advertised, err := cluster.warmAll(ctx, nil)
	if err != nil || len(advertised) != 1 {
		t.Fatalf("advertised %v, %v", advertised, err)
	}

	before := len(broker.History())
	conf := cluster.SaramaConfig(ctx)
	for range warmPerBroker - 1 {
		_, err := Connect(conf, broker.Addr())
		require.NoError(t, "connect", err)
	}
	_, err = DialProduce(conf, broker.Addr(), 7)
	require.NoError(t, "connect", err)
	if sent := len(broker.History()) - before; sent != 0 {
		t.Errorf("connecting took %d requests", sent)
	}

	// Only the bootstrap brokers count, as for a Monitor, and one of them is enough.
	const closedPort = "127.0.0.1:1"
	_, err = Cluster{Brokers: []string{closedPort, broker.Addr()}}.warmAll(ctx, nil)
	require.NoError(t, "with one bootstrap broker down", err)
	if _, err := (Cluster{Brokers: []string{closedPort}}).warmAll(ctx, advertised); err == nil {
		t.Error("no error, although no bootstrap broker has responded")
	}
}
