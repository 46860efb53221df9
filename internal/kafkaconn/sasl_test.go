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
)

// A broker may advertise another host than the one in the settings.
func TestSecretStaysOnThisMachine(t *testing.T) {
	t.Parallel()
	here, there := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}, &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)}
	for _, c := range []struct {
		name, mechanism string
		allow           bool
		remote          net.Addr
		refused         bool
	}{
		{"PLAIN here", Plain, false, here, false},
		{"PLAIN elsewhere", Plain, false, there, true},
		{"PLAIN elsewhere as asked", Plain, true, there, false},
		{"OAUTHBEARER elsewhere", OAuthBearer, false, there, true},
		{"SCRAM elsewhere", ScramSHA512, false, there, false},
		{"PLAIN at IPv6's own", Plain, false, &net.TCPAddr{IP: net.IPv6loopback}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := SASL{Mechanism: c.mechanism, AllowPlaintext: c.allow}
			if err := mayBeSeen(&s, c.remote, "kafka:9092"); fault.Is(err, fault.CodeConfig) != c.refused {
				t.Fatal(err)
			}
		})
	}
}

// afar is a connection to another host, which must not be used.
type afar struct {
	net.Conn
	*testing.T
}

func (afar) RemoteAddr() net.Addr        { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)} }
func (afar) SetDeadline(time.Time) error { return nil }
func (c afar) Write(b []byte) (int, error) {
	c.Errorf("%q is sent", b)
	return 0, net.ErrClosed
}

// What the settings let pass, as the broker they name is here, is refused by where the connection goes.
func TestNoLoginAfar(t *testing.T) {
	t.Parallel()
	d := Config{Security: Security{SASL: &SASL{Mechanism: Plain, Password: func() (string, error) { return "secret", nil }}}}.dialer(t.Context(), nil)
	if _, err := d.login(t.Context(), afar{T: t}, "localhost:9092", 0); !fault.Is(err, fault.CodeConfig) {
		t.Errorf("got %v", err)
	}
}

// As RFC 7628 and KIP-342 have it.
func TestBearer(t *testing.T) {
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
		if first, _, err := saslBegin(&s, t.Context()); err != nil || string(first) != c.want {
			t.Errorf("%v: %q, %v; want %q", c.extensions, first, err, c.want)
		}
	}
}

// Answers are counted however their bytes are cut.
func TestFrames(t *testing.T) {
	t.Parallel()
	stream := []byte{0, 0, 0, 2, 1, 2, 0, 0, 0, 0, 0, 0, 0, 5, 1, 2, 3, 4, 5, 0, 0}
	for size := 1; size <= len(stream); size++ {
		var f frame
		whole := 0
		for at := 0; at < len(stream); at += size {
			whole += f.take(stream[at:min(at+size, len(stream))])
		}
		if whole != 3 || f.have != 2 {
			t.Errorf("in pieces of %d: %d answers, %d bytes of a size", size, whole, f.have)
		}
	}
}

// An answer that is cut short or claims too much is found out.
func TestAnswersThatLie(t *testing.T) {
	t.Parallel()
	for name, r := range map[string]*reader{
		"nothing":            {},
		"half a number":      {b: []byte{0}},
		"a text too long":    {b: []byte{0x7f, 0xff, 'x'}},
		"a negative text":    {b: []byte{0xff, 0xff, 0, 0, 0, 9}},
		"more bytes than go": {b: []byte{0, 0, 0x7f, 0xff, 0xff, 0xff}},
	} {
		_, _, _ = r.text(), r.bytes(), r.int64()
		if !r.bad {
			t.Errorf("%s: taken", name)
		}
	}
}

// A login that has run out on a link that was still is the first thing sent there. When something between has
// forgotten the link, that shows as soon as with any other request, and the other links that were still go with it.
func TestLoginOnAForgottenLink(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		still  time.Duration
		secret time.Duration // until it is there, as a token from its endpoint
		takes  time.Duration
		alone  bool
	}{
		{"in use", time.Second, 0, loginTime, true},
		{"still", stillTime, 0, soon, false},
		{"still, and the secret takes longer", stillTime, 8 * time.Second, 8*time.Second + soon, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := Config{Security: Security{SASL: &SASL{Mechanism: Plain, AllowPlaintext: true, Password: func() (string, error) {
					time.Sleep(c.secret)
					return "", nil
				}}}}.dialer(t.Context(), nil)
				link := func(still time.Duration) *conn {
					near, peer := net.Pipe()
					go func() { _, _ = io.Copy(io.Discard, peer) }() // it gets there, and nothing comes back
					c := &conn{Conn: near, dialer: d, last: time.Now().Add(-still), renewal: time.Now(), drained: make(chan struct{}, 1)}
					d.open[c] = struct{}{}
					return c
				}
				first, other := link(c.still), link(time.Hour)
				began := time.Now()
				if _, err := first.Write([]byte("question")); err == nil || time.Since(began) != c.takes {
					t.Errorf("the write took %v, want %v; %v", time.Since(began), c.takes, err)
				}
				if _, err := other.Conn.Write(nil); (err == nil) != c.alone {
					t.Errorf("another link: %v", err)
				}
				_ = other.Conn.Close()
			})
		})
	}
}
