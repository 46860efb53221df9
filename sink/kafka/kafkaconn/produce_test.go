package kafkaconn

import (
	"bufio"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"
)

// sarama's mock broker decodes the requests and encodes the responses.
func TestProduceConnUsesNewestCommonVersion(t *testing.T) {
	t.Parallel()
	for newest, want := range map[int16]int16{2: 0, 3: 3, 4: 4, 5: 5, 7: 7, 13: 7} {
		broker := sarama.NewMockBroker(t, 1)
		defer broker.Close()
		response := &sarama.ProduceResponse{Version: want, ThrottleTime: time.Second}
		response.AddTopicPartition("a", 4, sarama.ErrNoError)
		response.AddTopicPartition("b", 9, sarama.ErrNotLeaderForPartition)
		response.GetBlock("a", 4).Offset = 1 << 40
		broker.SetHandlerByMap(map[string]sarama.MockResponse{
			"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).SetApiKeys([]sarama.ApiVersionsResponseKey{{ApiKey: 1, MaxVersion: 9}, {ApiKey: apiProduce, MaxVersion: newest}}),
			"ProduceRequest":     sarama.NewMockWrapper(response),
		})
		c, err := DialProduce(Cluster{}.SaramaConfig(t.Context()), broker.Addr(), 7)
		if want == 0 {
			if !errors.Is(err, sarama.ErrUnsupportedVersion) {
				t.Errorf("broker with version %d: %v", newest, err)
			}
			continue
		}
		if err != nil || c.version != want {
			t.Fatalf("broker with version %d: %+v, %v", newest, c, err)
		}
		defer c.Close()
		for range 2 {
			c.Send(append(c.Begin(nil), 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 0)) // acks=all, without topics
		}
		for range 2 {
			got := map[string]ProduceResult{}
			throttle, err := c.Receive(func(r ProduceResult) { got[string(r.Topic)] = r })
			if a, b := got["a"], got["b"]; err != nil || throttle != time.Second || a.Partition != 4 || a.BaseOffset != 1<<40 || a.Code != 0 || b.Partition != 9 || b.Code != sarama.ErrNotLeaderForPartition {
				t.Errorf("version %d: %+v, throttle %v, error %v", want, got, throttle, err)
			}
		}
	}
}

// pipedProduceConn returns a connection to a broker that discards requests, and the broker's end of it.
func pipedProduceConn(t *testing.T) (*ProduceConn, net.Conn) {
	client, server := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, server) }()
	c := &ProduceConn{conn: requester{Conn: client}, version: 7, timeout: 30 * time.Second, reader: bufio.NewReader(client)}
	t.Cleanup(c.Close)
	return c, server
}

const emptyProduceResponse = "\x00\x00\x00\x0c" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00\x00\x00\x00\x00"

func TestProduceConnTimesOutOnlyWhileWaiting(t *testing.T) {
	t.Parallel()
	for _, idle := range []time.Duration{time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			c, server := pipedProduceConn(t)
			c.Send(c.Begin(nil))
			go func() { _, _ = io.WriteString(server, emptyProduceResponse) }()
			if _, err := c.Receive(nil); err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			time.AfterFunc(idle, func() { c.Send(c.Begin(nil)) })
			c.Await()
			if _, err := c.Receive(nil); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) != idle+c.timeout {
				t.Errorf("idle for %v: %v after %v", idle, err, time.Since(start))
			}
		})
	}
}

func TestProduceConnAcceptsNothingAfterBadResponse(t *testing.T) {
	t.Parallel()
	for name, response := range map[string]string{
		"other correlation ID": "\x00\x00\x00\x0c\x00\x00\x00\x01" + emptyProduceResponse[8:],
		"huge":                 "\x7f\x00\x00\x00\x00\x00\x00\x00",
		"negative size":        "\xff\x00\x00\x00\x00\x00\x00\x00",
		"truncated":            "\x00\x00\x00\x0c\x00\x00\x00\x00\x7f\xff\xff\xff\x00\x01a\x00",
		"trailing bytes":       "\x00\x00\x00\x0d" + emptyProduceResponse[4:] + "\x00",
	} {
		c, server := pipedProduceConn(t)
		go func() { _, _ = io.WriteString(server, response+emptyProduceResponse) }()
		for range 2 {
			c.Send(c.Begin(nil))
			if _, err := c.Receive(func(ProduceResult) {}); err == nil {
				t.Errorf("%s: accepted", name)
			}
		}
	}
}
