package kafkaconn

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

// The peer address decides, because a broker may advertise a host other than the configured one.
func TestPlaintextSecretIsSentOnlyToLoopback(t *testing.T) {
	t.Parallel()
	local, remote := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}, &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)}
	for _, c := range []struct {
		name, mechanism string
		allow           bool
		remote          net.Addr
		refused         bool
	}{
		{"PLAIN to loopback", Plain, false, local, false},
		{"PLAIN to a remote host", Plain, false, remote, true},
		{"PLAIN to a remote host, allowed", Plain, true, remote, false},
		{"OAUTHBEARER to a remote host", OAuthBearer, false, remote, true},
		{"SCRAM to a remote host", ScramSHA512, false, remote, false},
		{"PLAIN to IPv6 loopback", Plain, false, &net.TCPAddr{IP: net.IPv6loopback}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := SASL{Mechanism: c.mechanism, AllowPlaintext: c.allow}
			if err := checkPlaintext(&s, c.remote, "kafka:9092"); fault.Is(err, fault.CodeConfig) != c.refused {
				t.Fatal(err)
			}
		})
	}
}

// remoteConn reports a remote peer address and fails the test if it is written to.
type remoteConn struct {
	net.Conn
	*testing.T
}

func (remoteConn) RemoteAddr() net.Addr        { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)} }
func (remoteConn) SetDeadline(time.Time) error { return nil }
func (c remoteConn) Write(b []byte) (int, error) {
	c.Errorf("sent %q", b)
	return 0, net.ErrClosed
}

// The configured address is local, but the connection is not.
func TestAuthenticateRefusesRemotePlaintextPeer(t *testing.T) {
	t.Parallel()
	sasl := &SASL{Mechanism: Plain, Password: func() (string, error) { return "secret", nil }}
	if _, err := authenticate(t.Context(), Security{SASL: sasl}, remoteConn{T: t}, "localhost:9092", 0); !fault.Is(err, fault.CodeConfig) {
		t.Errorf("got %v", err)
	}
}

// remotePipe is a connection in memory that reports a remote peer address.
type remotePipe struct{ net.Conn }

func (remotePipe) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)} }

// staysOpen ignores Close, as a broker keeps a connection after a login. A closed pipe would refuse the client's next
// deadline.
type staysOpen struct{ net.Conn }

func (staysOpen) Close() error { return nil }

// The pool wraps a connection, so its type does not show whether it is encrypted.
func TestPooledConnectionToRemoteBrokerIsRenewedOnlyOverTLS(t *testing.T) {
	t.Parallel()
	for _, mechanism := range []string{Plain, OAuthBearer} {
		for _, encryption := range []*TLS{{}, nil} {
			sasl := &SASL{Mechanism: mechanism, Tokens: &recordingTokens{}, Password: func() (string, error) { return "secret", nil }}
			d := newDialer(t.Context(), Cluster{Security: Security{TLS: encryption, SASL: sasl}})
			near, peer := net.Pipe()
			go respondToAuthentication(staysOpen{peer}, make([]byte, 2+2+4+8)) // no error, reason, challenge or lifetime
			pooled, _, err := new(pool).connect(t.Context(), "broker:9093", func(string) (net.Conn, time.Time, error) {
				return remotePipe{near}, time.Now(), nil
			})
			require.NoError(t, "connect", err)
			c := &conn{Conn: &replaceableConn{conn: pooled}, dialer: d, activity: unwatchedActivity(), lastIO: time.Now()}
			if err := c.reauthenticate(); encryption == nil {
				expect.Fault(t, err, fault.CodeConfig)
			} else {
				expect.NoError(t, "renew "+mechanism, err)
			}
			_ = near.Close()
		}
	}
}

func TestOAuthBearerMessageFollowsRFC7628(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, []byte("a.b.c\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		extensions map[string]string
		want       string
	}{
		{nil, "n,,\x01auth=Bearer a.b.c\x01\x01"},
		{map[string]string{"logicalCluster": "lkc-1", "identityPoolId": "pool-2"}, "n,,\x01auth=Bearer a.b.c\x01identityPoolId=pool-2\x01logicalCluster=lkc-1\x01\x01"},
	} {
		s := SASL{Mechanism: OAuthBearer, Tokens: TokenFile(path), Extensions: c.extensions}
		if first, _, err := startExchange(t.Context(), &s); err != nil || string(first) != c.want {
			t.Errorf("%v: %q, %v; want %q", c.extensions, first, err, c.want)
		}
	}
}

func TestFrameCounterHandlesAnyChunking(t *testing.T) {
	t.Parallel()
	stream := []byte{0, 0, 0, 2, 1, 2, 0, 0, 0, 0, 0, 0, 0, 5, 1, 2, 3, 4, 5, 0, 0}
	for size := 1; size <= len(stream); size++ {
		var f frameCounter
		complete := 0
		for at := 0; at < len(stream); at += size {
			complete += f.advance(stream[at:min(at+size, len(stream))])
		}
		if complete != 3 || f.sizeRead != 2 {
			t.Errorf("chunks of %d: %d responses and %d size bytes, want 3 and 2", size, complete, f.sizeRead)
		}
	}
}

func TestDecoderDetectsTruncation(t *testing.T) {
	t.Parallel()
	for name, r := range map[string]*decoder{
		"empty":               {},
		"half a number":       {b: []byte{0}},
		"string too long":     {b: []byte{0x7f, 0xff, 'x'}},
		"null string":         {b: []byte{0xff, 0xff, 0, 0, 0, 9}},
		"byte array too long": {b: []byte{0, 0, 0x7f, 0xff, 0xff, 0xff}},
	} {
		_, _, _ = r.string(), r.bytes(), r.int64()
		if !r.truncated {
			t.Errorf("%s: truncation not detected", name)
		}
	}
}

// An overdue reauthentication is the first request on an idle connection. If the network has dropped
// the connection, it fails as quickly as any other request, and the other idle connections are closed.
func TestReauthenticationDetectsDroppedConnection(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name            string
		idle            time.Duration
		credentialDelay time.Duration
		want            time.Duration
		otherSurvives   bool
	}{
		{"in use", time.Second, 0, reauthTimeout, true},
		{"idle", idleAfter, 0, idleResponseTimeout, false},
		{"idle, slow credentials", idleAfter, 8 * time.Second, 8*time.Second + idleResponseTimeout, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newDialer(t.Context(), Cluster{Security: Security{SASL: &SASL{Mechanism: Plain, AllowPlaintext: true, Password: func() (string, error) {
					time.Sleep(c.credentialDelay)
					return "", nil
				}}}})
				newConn := func(idle time.Duration) *conn {
					near, peer := net.Pipe()
					go func() { _, _ = io.Copy(io.Discard, peer) }() // accepts requests and never responds
					c := &conn{Conn: &replaceableConn{conn: near}, dialer: d, activity: unwatchedActivity(), lastIO: time.Now().Add(-idle), reauthAt: time.Now(), drained: make(chan struct{}, 1)}
					d.conns[c] = struct{}{}
					return c
				}
				first, other := newConn(c.idle), newConn(time.Hour)
				start := time.Now()
				if _, err := first.Write([]byte("request")); err == nil || time.Since(start) != c.want {
					t.Errorf("the write took %v, want %v; %v", time.Since(start), c.want, err)
				}
				if _, err := other.Conn.Write(nil); (err == nil) != c.otherSurvives {
					t.Errorf("other connection: %v", err)
				}
				_ = other.Conn.Close()
			})
		})
	}
}
