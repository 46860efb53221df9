package kafkaconn

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

const (
	// maxPoolIdle is how long after its last response a connection may be reused. It is below idleAfter, so no NAT or
	// firewall has dropped the connection for being idle.
	maxPoolIdle = idleAfter - time.Second
	// maxPoolAge is how long after its dial a connection may be reused. A new one resolves the broker's name again, and
	// authenticates with the current secrets, which may be another principal's.
	maxPoolAge = time.Minute
	// maxPooled limits the idle connections to one address.
	maxPooled = 8
	// suspectAfter is how long an abandoned request must have waited to cast doubt on its broker.
	suspectAfter = time.Second
)

// pool holds the connections that a connector's clients have finished with, for its next clients. A new connection takes
// two round trips, or up to seven with TLS and SASL, and most clients send only one or two requests.
//
// A connection has one user at a time, and brings nothing with it but its authentication and the broker's API versions.
// Kafka ties neither a producer nor a transaction to a connection, and checks the ACLs for each request.
type pool struct {
	mu   sync.Mutex
	idle map[string][]*transport // by address, the most recent last; nil once the pool is closed
}

// DialAnew makes every connection that is opened with conf a new one, which shows that the broker is reachable and
// accepts the credentials now. conf must come from SaramaConfig, and must not be in use yet.
func DialAnew(conf *sarama.Config) { dialerOf(conf).pool = nil }

// transport is an authenticated connection that can outlive its user.
type transport struct {
	net.Conn
	address      string
	dialedAt     time.Time
	reauthAt     time.Time // zero: never
	lastResponse time.Time
	versions     map[uint16][]byte // the responses to ApiVersions, by the version of the request
	idleEnded    chan error        // receives the result of pool.watch's read, if take has interrupted it
}

// expiry returns when t can no longer be reused.
func (t *transport) expiry() time.Time {
	at := t.lastResponse.Add(maxPoolIdle)
	for _, limit := range []time.Time{t.dialedAt.Add(maxPoolAge), t.reauthAt} {
		if !limit.IsZero() && limit.Before(at) {
			at = limit
		}
	}
	return at
}

// connect returns an idle connection to address, or else the result of dial. Closing it returns it to the pool.
// p may be nil.
func (p *pool) connect(
	ctx context.Context,
	address string,
	dial func(address string) (net.Conn, time.Time, error),
) (_ net.Conn, reauthAt time.Time, _ error) {
	if p == nil || ctx.Err() != nil {
		return dial(address)
	}
	t := p.take(address)
	if t == nil {
		raw, reauthAt, err := dial(address)
		if err != nil {
			return nil, time.Time{}, err
		}
		t = &transport{
			Conn:      raw,
			address:   address,
			dialedAt:  time.Now(),
			reauthAt:  reauthAt,
			versions:  map[uint16][]byte{},
			idleEnded: make(chan error, 1),
		}
	}
	return &loan{transport: t, pool: p}, t.reauthAt, nil
}

// take returns the most recent idle connection that is still open, or nil.
func (p *pool) take(address string) *transport {
	for {
		t := p.pop(address)
		if t == nil {
			return nil
		}
		_ = t.SetReadDeadline(time.Now()) // fails only if the connection is closed, which ends the read too
		quiet := errors.Is(<-t.idleEnded, os.ErrDeadlineExceeded)
		if quiet && time.Now().Before(t.expiry()) && t.SetDeadline(time.Time{}) == nil {
			return t
		}
		_ = t.Close()
	}
}

func (p *pool) pop(address string) *transport {
	p.mu.Lock()
	defer p.mu.Unlock()
	idle := p.idle[address]
	if len(idle) == 0 {
		return nil
	}
	last := len(idle) - 1
	t := idle[last]
	p.idle[address] = slices.Delete(idle, last, last+1)
	return t
}

// discardOld closes the idle connections to address that will be too old within d.
func (p *pool) discardOld(address string, d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.idle == nil {
		return
	}
	p.idle[address] = slices.DeleteFunc(p.idle[address], func(t *transport) bool {
		old := time.Since(t.dialedAt)+d >= maxPoolAge
		if old {
			go t.Close() // with TLS, closing writes and so may block
		}
		return old
	})
}

// put adds a connection that has no request outstanding, and reports whether there was room.
func (p *pool) put(t *transport) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.idle == nil || len(p.idle[t.address]) >= maxPooled {
		return false
	}
	if err := t.SetReadDeadline(t.expiry()); err != nil {
		return false
	}
	p.idle[t.address] = append(p.idle[t.address], t)
	go p.watch(t)
	return true
}

// watch removes an idle connection when it expires or the broker closes it. A broker sends nothing unasked.
func (p *pool) watch(t *transport) {
	_, err := t.Read(make([]byte, 1))
	if p.remove(t) {
		_ = t.Close()
		return
	}
	t.idleEnded <- err
}

// remove reports whether t was in the pool.
func (p *pool) remove(t *transport) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.idle[t.address], t)
	if i < 0 {
		return false
	}
	p.idle[t.address] = slices.Delete(p.idle[t.address], i, i+1)
	return true
}

// discard closes the idle connections to a broker that has failed, so that a retry dials it. p may be nil.
func (p *pool) discard(address string) {
	if p == nil {
		return
	}
	for t := p.pop(address); t != nil; t = p.pop(address) {
		_ = t.Close()
	}
}

func (p *pool) close() {
	p.mu.Lock()
	idle := p.idle
	p.idle = nil
	p.mu.Unlock()
	for _, transports := range idle {
		for _, t := range transports {
			_ = t.Close()
		}
	}
}

// loan is one client's use of a transport. Each Write is one request. After Close, no call reaches the transport, which
// may have another user by then.
//
// Every client begins with ApiVersions. If the connection has carried that request before, the loan repeats the
// response, which holds for as long as a connection lasts.
type loan struct {
	*transport
	pool *pool

	mu           sync.Mutex
	closed       bool
	spoiled      bool // the connection must not be reused
	calls        int  // of Read and Write that are in progress
	requests     int
	outstanding  int
	waitingSince time.Time // the later of the first outstanding request and the last response
	frames       frameCounter

	repeat           []byte // the unread part of a repeated response
	recording        []byte // the response to ApiVersions so far; nil if that is not the next response
	recordingVersion uint16
}

// The layout of a request's header, and of a response's, in which the correlation ID follows the size.
const (
	requestKeyAt          = 4
	requestVersionAt      = 6
	requestCorrelationAt  = 8
	requestHeaderBytes    = 12
	responseCorrelationAt = 4
	responseHeaderBytes   = 8
)

func (l *loan) Write(request []byte) (int, error) {
	answered, err := l.beginWrite(request)
	if err != nil {
		return 0, err
	}
	if answered {
		return len(request), nil
	}
	n, err := l.Conn.Write(request)
	l.endCall(nil, err)
	return n, err
}

// beginWrite accounts for a request, and reports whether the loan answers it itself.
func (l *loan) beginWrite(request []byte) (answered bool, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false, net.ErrClosed
	}
	if len(request) < requestHeaderBytes {
		return false, errors.New("the request has no header")
	}
	l.requests++
	switch apiOf(request) {
	case apiProduce: // a broker ignores a connection for a while after it has exceeded a quota
		l.spoiled = true
	case apiVersions:
		version := binary.BigEndian.Uint16(request[requestVersionAt:])
		known := l.versions[version]
		if known != nil && l.requests == 1 {
			l.repeat = slices.Clone(known)
			copy(l.repeat[responseCorrelationAt:], request[requestCorrelationAt:requestHeaderBytes])
			return true, nil
		}
		if known == nil && l.outstanding == 0 {
			l.recording = []byte{}
			l.recordingVersion = version
		}
	}
	if l.outstanding == 0 {
		l.waitingSince = time.Now()
	}
	l.outstanding++
	l.calls++
	return false, nil
}

func (l *loan) Read(b []byte) (int, error) {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return 0, net.ErrClosed
	}
	if len(l.repeat) > 0 {
		n := copy(b, l.repeat)
		l.repeat = l.repeat[n:]
		l.mu.Unlock()
		return n, nil
	}
	l.calls++
	l.mu.Unlock()

	n, err := l.Conn.Read(b)
	l.endCall(b[:n], err)
	return n, err
}

// endCall accounts for the result of a Read or a Write.
func (l *loan) endCall(received []byte, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls--
	if err != nil && !l.closed {
		l.spoiled = true
		l.pool.discard(l.address)
	}
	if l.recording != nil {
		l.recording = append(l.recording, received...)
	}

	complete := l.frames.advance(received)
	if complete == 0 {
		return
	}
	l.outstanding -= complete
	l.lastResponse = time.Now()
	l.waitingSince = l.lastResponse
	if complete == 1 && l.outstanding == 0 && len(l.recording) >= responseHeaderBytes {
		l.versions[l.recordingVersion] = l.recording
	}
	l.recording = nil
}

// spoil keeps the connection from being reused.
func (l *loan) spoil() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.spoiled = true
}

// Close returns the connection to the pool if every request has been answered. Otherwise it closes it, which discards
// what has not been sent.
func (l *loan) Close() error {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return net.ErrClosed
	}
	l.closed = true
	reusable := !l.spoiled && l.calls == 0 && l.outstanding == 0 && time.Now().Before(l.expiry())
	unanswered := l.outstanding > 0 && time.Since(l.waitingSince) > suspectAfter
	l.mu.Unlock()

	if reusable && l.pool.put(l.transport) {
		return nil
	}
	if unanswered {
		l.pool.discard(l.address)
	}
	return l.Conn.Close()
}

func (l *loan) SetDeadline(t time.Time) error     { return l.setDeadline(net.Conn.SetDeadline, t) }
func (l *loan) SetReadDeadline(t time.Time) error { return l.setDeadline(net.Conn.SetReadDeadline, t) }
func (l *loan) SetWriteDeadline(t time.Time) error {
	return l.setDeadline(net.Conn.SetWriteDeadline, t)
}

func (l *loan) setDeadline(set func(net.Conn, time.Time) error, t time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return net.ErrClosed
	}
	return set(l.Conn, t)
}

// preventReuse keeps a connection from the dialer out of the pool.
func preventReuse(c net.Conn) {
	switch c := c.(type) {
	case *conn:
		preventReuse(c.Conn)
	case *replaceableConn:
		preventReuse(c.current())
	case *loan:
		c.spoil()
	}
}
