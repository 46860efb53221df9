package hostedkafka

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/test/support/harness"
)

// loopbackResolver resolves every name to 127.0.0.1, without a socket.
func loopbackResolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go serveDNS(server)
		return client, nil
	}}
}

// serveDNS responds to one query in the format of DNS over TCP.
func serveDNS(c net.Conn) {
	defer c.Close()
	var size uint16
	if binary.Read(c, binary.BigEndian, &size) != nil {
		return
	}
	query := make([]byte, size)
	if _, err := io.ReadFull(c, query); err != nil {
		return
	}
	const header, typeA = 12, 1
	nameEnd := header + slices.Index(query[header:], 0) + 1
	response := slices.Concat(query[:2], []byte{0x85, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[header:nameEnd+4])
	if binary.BigEndian.Uint16(query[nameEnd:]) == typeA {
		response[7] = 1 // the number of answers
		response = append(response, 0xc0, header, 0, typeA, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1)
	}
	_, _ = c.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(response))), response...))
}

// emptyUnlessWaiting adds a worst case to the imitation of Event Hubs. The protocol lets a broker return no records to
// a fetch that does not wait, and Event Hubs does not document whether it does.
func emptyUnlessWaiting(request kmsg.Request, size int) (kmsg.Response, error) {
	r, ok := request.(*kmsg.FetchRequest)
	if !ok || r.MaxWaitMillis > 0 {
		return eventHubs.intercept(request, size)
	}
	return &kmsg.FetchResponse{Version: r.Version, Topics: []kmsg.FetchResponseTopic{{
		Topic: r.Topics[0].Topic, Partitions: []kmsg.FetchResponseTopicPartition{{HighWatermark: 1000, RecordBatches: []byte{}}},
	}}}, nil
}

// With Entra ID, only the host name identifies Event Hubs, and sarama treats that name specially. This test uses the
// packages instead of the binary, because the name must resolve to the gateway.
func TestEventHubsByHostName(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	g := newGateway(t, service{authenticate: func(string) string { return "" }, intercept: emptyUnlessWaiting})
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte("canary-token"), 0o600); err != nil {
		t.Fatal(err)
	}
	conn := kafkaconn.Cluster{
		Brokers:  []string{"shop.servicebus.windows.net:" + strconv.Itoa(g.addr.Port)},
		Security: kafkaconn.Security{SASL: &kafkaconn.SASL{Mechanism: kafkaconn.OAuthBearer, Tokens: kafkaconn.TokenFile(token)}},
	}
	events, checkpoints := harness.Unique("hub-"), harness.Unique("checkpoints-")
	harness.DeleteTopicsLater(t, events, checkpoints)

	out, err := kafka.Open(ctx, kafka.Config{Brokers: conn.Brokers, Security: conn.Security, CreateTopics: true}, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close(ctx)
	storeConfig := topic.Config{Conn: conn, Topic: checkpoints, Name: "shop", CreateTopic: true}
	store := topic.Open(storeConfig, zap.NewNop())
	defer store.Close()

	var want []string
	var saved checkpoint.Checkpoint
	for i := range 5 {
		want = append(want, strconv.Itoa(i))
		done := make(chan error, 1)
		out.Publish(ctx, []sink.Message{{Topic: events, Key: []byte("k"), Value: []byte(want[i])}}, func(err error) { done <- err })
		select {
		case err = <-done:
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err != nil {
			t.Fatalf("publish: %v", err)
		}
		saved = checkpoint.Checkpoint{Name: "shop", Position: source.Position(fmt.Sprint("position-", i)), SavedAt: time.Now()}
		if err := store.Save(ctx, saved); err != nil {
			t.Fatal(err)
		}
		g.disconnect()
	}

	var got []string
	for _, r := range harness.Records(t, events) {
		got = append(got, string(r.Value))
	}
	if !slices.Equal(got, want) {
		t.Errorf("published %q, want %q", got, want)
	}
	restarted := topic.Open(storeConfig, zap.NewNop())
	defer restarted.Close()
	if loaded, err := restarted.Load(ctx); err != nil || loaded.Position != saved.Position {
		t.Errorf("loaded %q, %v; want %q", loaded.Position, err, saved.Position)
	}
}
