package kafkaconn

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/internal/base/retry"
)

// dialTimeout covers the TCP connection, the TLS handshake and SASL authentication.
const dialTimeout = 10 * time.Second

// Delays after a temporary authentication failure. MSK limits the connections per second.
const (
	minRejectedDelay = 500 * time.Millisecond
	maxRejectedDelay = 2 * time.Second
)

// dialer opens the connections that sarama uses, and tracks the open ones. It performs TLS and SASL itself, so sarama
// gets a connection that is already authenticated.
type dialer struct {
	Cluster
	maxRequestBytes int // 0: unlimited
	watch           *watch
	unwatched       bool            // the connections are the watch's own
	lifetime        context.Context //nolint:containedctx // bounds the connections; sarama's Dial takes no context
	stopped         <-chan struct{} // once it is closed, no request is sent; see GateWrites
	mayProduce      func() bool     // while it returns false, no Produce request is sent; may be nil
	pool            *pool           // nil: connections are not reused

	// established is set once a connection has served requests, which shows that the security settings work. Until
	// then, diagnose probes a broker that disconnects to find out why. Doing that later would only flood the brokers.
	established atomic.Bool

	// These describe the sarama client that uses the dialer, if any.
	hasMetadata  atomic.Bool // it has learned the brokers' addresses
	metadataOnly atomic.Bool // see UseForMetadata

	mu    sync.Mutex
	conns map[*conn]struct{}
}

func newDialer(lifetime context.Context, cluster Cluster) *dialer {
	shared := cluster.shared()
	cluster.Shared = shared // for the watch's probe, which connects with these settings
	d := &dialer{Cluster: cluster, watch: shared.watch, lifetime: lifetime, pool: shared.currentPool(), conns: map[*conn]struct{}{}}
	if cluster.EventHubs() {
		d.maxRequestBytes = EventHubsRequestBytes
	}
	return d
}

// dialerOf returns the dialer of a configuration from SaramaConfig.
func dialerOf(conf *sarama.Config) *dialer { return conf.Net.Proxy.Dialer.(*dialer) }

// Dial returns a connection for sarama's client that is ready for requests. The client chooses among the brokers at
// random, so failing at once is how it is steered away from a silent one.
func (d *dialer) Dial(_, address string) (net.Conn, error) {
	if d.anyBrokerWillDo() {
		if err := d.watch.refusal(address); err != nil {
			return nil, err
		}
	}
	return d.dial(newActivity(d, address, forClient))
}

// anyBrokerWillDo reports whether the client cannot be connecting to a leader. It knows none until it has metadata.
func (d *dialer) anyBrokerWillDo() bool { return d.metadataOnly.Load() || !d.hasMetadata.Load() }

// dial opens the connection that a describes.
func (d *dialer) dial(a *activity) (net.Conn, error) {
	address := a.address
	reused := true
	raw, reauthAt, err := d.pool.connect(a.lifetime, address, func(address string) (net.Conn, time.Time, error) {
		reused = false
		return d.connect(a.lifetime, address)
	})
	if err != nil {
		err = a.failed(err)
		a.abort(nil)
		return nil, err
	}
	a.connected(reused)
	if !reauthAt.IsZero() { // the SASL session expires, and may have to continue on a new connection
		raw = &replaceableConn{conn: raw}
	}
	c := &conn{
		Conn:     raw,
		dialer:   d,
		address:  address,
		activity: a,
		reauthAt: reauthAt,
		lastIO:   time.Now(),
		drained:  make(chan struct{}, 1),
	}
	d.mu.Lock()
	d.conns[c] = struct{}{}
	d.mu.Unlock()
	c.detach = context.AfterFunc(a.lifetime, func() {
		if a.closedByWatch() != nil {
			preventReuse(raw)
			d.pool.discard(address)
		}
		_ = raw.Close()
	})
	return c, nil
}

// connect returns an authenticated connection and when to reauthenticate it. It retries a temporary rejection until
// dialTimeout, because commands such as check do not retry a failed connection.
func (d *dialer) connect(ctx context.Context, address string) (raw net.Conn, reauthAt time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	policy := retry.Policy{Temporary: temporarilyRejected, Delay: minRejectedDelay, MaxDelay: maxRejectedDelay}
	raw, err = retry.Do(ctx, policy, func() (c net.Conn, err error) {
		c, reauthAt, err = d.connectOnce(ctx, address)
		return c, err
	})
	if err != nil {
		return nil, time.Time{}, d.diagnose(ctx, address, err)
	}
	return raw, reauthAt, nil
}

func temporarilyRejected(err error) bool {
	rejection, ok := errors.AsType[authenticationError](err)
	return ok && rejection.temporary()
}

func (d *dialer) connectOnce(ctx context.Context, address string) (raw net.Conn, reauthAt time.Time, err error) {
	raw, err = dialTransport(ctx, address, d.TLS)
	if err != nil {
		return nil, time.Time{}, d.attribute(address, err) // notes if it is an address that the brokers advertise
	}
	if d.SASL == nil {
		return raw, time.Time{}, nil
	}
	reauthAt, err = authenticate(ctx, d.Security, raw, address, 0) // only ctx limits the time
	if err != nil {
		_ = raw.Close()
		return nil, time.Time{}, err
	}
	return raw, reauthAt, nil
}

// dialTransport opens a TCP connection and, unless settings is nil, performs the TLS handshake.
func dialTransport(ctx context.Context, address string, settings *TLS) (net.Conn, error) {
	// Keepalives hold NAT and firewall entries open and detect a dead peer.
	tcp := net.Dialer{KeepAliveConfig: net.KeepAliveConfig{
		Enable:   true,
		Idle:     15 * time.Second,
		Interval: 5 * time.Second,
		Count:    3,
	}}
	c, err := tcp.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	// Discard unsent data on close or process exit. Otherwise the kernel keeps sending it, and old events could arrive
	// after those of the next instance.
	if err := c.(*net.TCPConn).SetLinger(0); err != nil {
		_ = c.Close()
		return nil, err
	}
	if settings == nil {
		return &plaintextConn{Conn: c}, nil
	}

	conf, err := tlsConfig(settings, address)
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	secure := tls.Client(c, conf)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = c.Close()
		return nil, handshakeError{err}
	}
	return secure, nil
}

// tlsConfig reads the certificate files and returns the configuration for a connection to address.
func tlsConfig(settings *TLS, address string) (*tls.Config, error) {
	conf, err := boundedfile.TLSConfig(settings.CAFile, settings.CertFile, settings.KeyFile)
	if err != nil {
		variables := "OUTBOXD_KAFKA_TLS_CERT_FILE and OUTBOXD_KAFKA_TLS_KEY_FILE"
		if errors.As(err, new(boundedfile.CAError)) {
			variables = "OUTBOXD_KAFKA_TLS_CA_FILE"
		}
		return nil, fault.New(fault.CodeConfig, fault.ExitConfig, err, "cannot load "+variables,
			boundedfile.PEMFix(err, "Point "+variables+" at readable PEM files. A key must not have a passphrase."))
	}
	conf.ServerName = settings.ServerName
	if conf.ServerName == "" {
		conf.ServerName, _, err = net.SplitHostPort(address)
	}
	return conf, err
}

// blocks reports whether GateWrites forbids sending the request. This is the last check before the socket: a process
// frozen after it decided to produce may resume long after another took over.
func (d *dialer) blocks(request []byte) bool {
	select {
	case <-d.stopped:
		return true
	default:
	}
	if d.mayProduce == nil {
		return false
	}
	return apiOf(request) == apiProduce && !d.mayProduce()
}

// apiOf returns the API key of a request, which follows its size. It returns -1 if the request is too short.
func apiOf(request []byte) int16 {
	if len(request) < requestVersionAt {
		return -1
	}
	return int16(binary.BigEndian.Uint16(request[requestKeyAt:]))
}

func (d *dialer) remove(c *conn) {
	d.mu.Lock()
	delete(d.conns, c)
	d.mu.Unlock()
}

// closeIdle closes every idle connection. It is called when one of them proves dead, because the NAT or firewall that
// dropped it has dropped the others too.
func (d *dialer) closeIdle() {
	d.mu.Lock()
	var idle []*conn
	for c := range d.conns {
		if c.idle() {
			idle = append(idle, c)
		}
	}
	d.mu.Unlock()
	for _, c := range idle {
		_ = c.Conn.Close()
	}
}

// plaintextConn detects the alert with which a TLS listener responds to plaintext.
type plaintextConn struct {
	net.Conn
	received bool
}

var errTLSAlert = fmt.Errorf("received a TLS alert instead of a response: %w", io.ErrUnexpectedEOF)

func (c *plaintextConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if !c.received && startsWithTLSAlert(b[:n]) {
		return 0, errTLSAlert
	}
	c.received = c.received || n > 0
	return n, err
}

// startsWithTLSAlert looks for a TLS record of type alert (0x15) and major version 3. As the start of a Kafka response,
// these bytes would announce a size of 350 MB.
func startsWithTLSAlert(b []byte) bool {
	return len(b) >= 2 && b[0] == 0x15 && b[1] == 0x03
}

// handshakeError is a failed TLS handshake.
type handshakeError struct{ error }

func (e handshakeError) Unwrap() error { return e.error }

func (e handshakeError) Error() string {
	if errors.Is(e.error, io.EOF) {
		return "TLS handshake: the connection was closed"
	}
	return "TLS handshake: " + e.error.Error()
}
