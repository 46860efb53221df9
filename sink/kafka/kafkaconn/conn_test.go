package kafkaconn

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/fault"
)

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func TestConnectionsCloseWithContext(t *testing.T) {
	t.Parallel()
	l := listen(t)
	ctx, cancel := context.WithCancel(t.Context())
	s := Cluster{}.SaramaConfig(ctx)

	open, err := s.Net.Proxy.Dialer.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	peer, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()
	if got := s.Metadata.Retry.BackoffFunc(1, 5000); got != 100*time.Millisecond {
		t.Fatalf("backoff = %v, want 100ms", got)
	}
	cancel()
	// A reset, unlike an orderly close, discards unsent data.
	if _, err := peer.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("peer read: %v, want a reset", err)
	}
	if _, err := open.Read(make([]byte, 1)); err == nil {
		t.Fatal("the connection is still readable")
	}
	if c, err := s.Net.Proxy.Dialer.Dial("tcp", l.Addr().String()); err == nil {
		_ = c.Close()
		t.Fatal("Dial succeeded after cancellation")
	}
	if got := s.Metadata.Retry.BackoffFunc(1, 5000); got != 0 {
		t.Fatalf("backoff after cancellation = %v, want 0", got)
	}
}

func TestStoppedConnectionStillReceives(t *testing.T) {
	t.Parallel()
	l := listen(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stopped := make(chan struct{})
	s := Cluster{}.SaramaConfig(ctx)
	GateWrites(s, stopped, nil)
	c, err := s.Net.Proxy.Dialer.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	peer, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()
	send := func(to, from net.Conn, text string) {
		t.Helper()
		if _, err := to.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
		got := make([]byte, len(text))
		if _, err := io.ReadFull(from, got); err != nil || string(got) != text {
			t.Fatalf("read %q, %v", got, err)
		}
	}
	send(c, peer, "request")
	close(stopped)
	send(peer, c, "response")
}

// A failed write makes sarama close the connection, which would lose outstanding responses. With none
// outstanding it must fail immediately, because the caller may be the one that cancels the context.
func TestBlockedWriteFailsAfterOutstandingResponses(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name        string
		outstanding int
		unblock     func(c *conn, peer net.Conn, cancel context.CancelFunc) // nil: the write does not block
	}{
		{"nothing outstanding", 0, nil},
		{"response arrives", 1, func(c *conn, peer net.Conn, _ context.CancelFunc) {
			_, _ = peer.Write([]byte{0, 0, 0, 1, 7})
		}},
		{"connection breaks", 2, func(c *conn, peer net.Conn, _ context.CancelFunc) { _ = peer.Close() }},
		{"context ends", 1, func(_ *conn, _ net.Conn, cancel context.CancelFunc) { cancel() }},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				stopped := make(chan struct{})
				close(stopped)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				near, peer := net.Pipe()
				d := newDialer(ctx, Cluster{})
				d.stopped = stopped
				w := &conn{Conn: near, dialer: d, activity: unwatchedActivity(), outstanding: c.outstanding, responses: 10, drained: make(chan struct{}, 1)}
				go func() { _, _ = io.Copy(io.Discard, w) }()
				var err error
				returned := false
				go func() {
					_, err = w.Write([]byte("request"))
					returned = true
				}()
				synctest.Wait()
				if returned != (c.unblock == nil) {
					t.Fatalf("Write: returned = %t, err = %v", returned, err)
				}
				if c.unblock != nil {
					c.unblock(w, peer, cancel)
					synctest.Wait()
				}
				if !returned || err == nil {
					t.Fatalf("Write: returned = %t, err = %v", returned, err)
				}
				_ = peer.Close()
				_ = near.Close()
			})
		})
	}
}

// A frozen process may resume just before a write that it decided on long ago.
func TestProduceIsGatedAtTheSocket(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		key     byte
		allowed bool
		sent    bool
	}{{"Produce, allowed", 0, true, true}, {"Produce, forbidden", 0, false, false}, {"Metadata, Produce forbidden", 3, false, true}} {
		near, peer := net.Pipe()
		got := make(chan int, 1)
		go func() {
			n, _ := peer.Read(make([]byte, 16))
			got <- n
		}()
		d := newDialer(t.Context(), Cluster{})
		d.mayProduce = func() bool { return c.allowed }
		w := &conn{Conn: near, dialer: d, activity: unwatchedActivity(), lastIO: time.Now(), drained: make(chan struct{}, 1)}
		_, err := w.Write([]byte{0, 0, 0, 4, 0, c.key, 0, 9})
		_ = near.Close()
		if n := <-got; (n > 0) != c.sent || (err == nil) != c.sent {
			t.Errorf("%s: %d bytes sent, %v", c.name, n, err)
		}
	}
}

func TestConfigNeitherListsNorCreatesTopics(t *testing.T) {
	t.Parallel()
	s := Cluster{}.SaramaConfig(t.Context())
	if s.Metadata.Full || s.Metadata.AllowAutoTopicCreation || s.ClientID != "outboxd" {
		t.Fatalf("full %v, auto-create %v, client id %s", s.Metadata.Full, s.Metadata.AllowAutoTopicCreation, s.ClientID)
	}
	if err := s.Validate(); err != nil {
		t.Fatal(err)
	}
}

func TestAskAnyReportsEveryBroker(t *testing.T) {
	t.Parallel()
	one, two := listen(t), listen(t)
	c := Cluster{Brokers: []string{one.Addr().String(), two.Addr().String()}}
	_ = one.Close()
	_ = two.Close()
	_, err := Metadata(c.SaramaConfig(t.Context()), nil)
	if err == nil || fault.As(err) != nil {
		t.Fatalf("got %v, want a plain error", err)
	}
	for _, address := range c.Brokers {
		if !strings.Contains(err.Error(), address) {
			t.Errorf("%v does not name %s", err, address)
		}
	}
}

func TestValidateRequiresHostAndPort(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		brokers []string
		ok      bool
	}{
		{nil, false},
		{[]string{"kafka:9092"}, true},
		{[]string{"[::1]:9092", "10.0.0.1:9092"}, true},
		{[]string{"kafka"}, false},
		{[]string{"kafka:9092", ""}, false},
		{[]string{":9092"}, false},
		{[]string{"kafka:"}, false},
	} {
		err := Cluster{Brokers: c.brokers}.Validate()
		if (err == nil) != c.ok || err != nil && !fault.Is(err, fault.CodeConfig) {
			t.Errorf("%q: %v", c.brokers, err)
		}
	}
}

// unwatchedActivity returns an activity that starts no timer and no probe, for a conn that was not dialed.
func unwatchedActivity() *activity {
	return &activity{dialer: &dialer{watch: newWatch(nil), unwatched: true}, lifetime: context.Background()}
}
