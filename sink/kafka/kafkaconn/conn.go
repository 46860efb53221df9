package kafkaconn

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"
)

// A NAT or firewall may silently drop a connection that has had no traffic for idleAfter. On such a connection the next
// response must start, or a due reauthentication must finish, within idleResponseTimeout. Otherwise all idle
// connections are closed. If the broker was only slow, little is lost: the retry uses a new connection, which has no
// such limit, and the broker deduplicates what is resent.
const (
	idleAfter           = 10 * time.Second
	idleResponseTimeout = 2 * time.Second
)

// reauthTimeout bounds a reauthentication, including the wait for outstanding responses.
const reauthTimeout = 30 * time.Second

// initialResponses is how many responses a broker may send before it closes a connection whose security settings are
// wrong.
const initialResponses = 2

// conn is the connection that sarama uses. Each Write is one request and has one response.
//
// It adds four things, each of which depends on knowing whether responses are outstanding:
//
//   - It tells the cluster's watch when the broker is silent.
//   - It renews an expiring SASL session. That exchange must not be interleaved with other responses.
//   - It refuses the requests that GateWrites forbids, such as a produce request after another instance has taken
//     over. The responses to earlier requests must still arrive.
//   - It notices that an idle connection was dropped. A timer, the watchdog, closes the connection unless the first
//     request after the idle period is answered quickly.
type conn struct {
	net.Conn // a *replaceableConn if the SASL session expires
	dialer   *dialer
	address  string
	activity *activity
	detach   func() bool   // keeps the end of the activity from closing the connection
	reauthAt time.Time     // zero: never; accessed only by Write
	drained  chan struct{} // capacity 1; signaled when outstanding reaches zero

	mu          sync.Mutex
	outstanding int // requests without a complete response
	responses   int // complete responses
	frames      frameCounter
	lastIO      time.Time
	watchdog    *time.Timer // runs during the first request after an idle period
	dead        bool        // the watchdog closed the connection
}

// Write sends one request, after renewing the SASL session if that is due.
func (c *conn) Write(b []byte) (int, error) {
	if limit := c.dialer.maxRequestBytes; limit > 0 && len(b) > limit {
		return 0, fmt.Errorf("the request is %d bytes, but Azure Event Hubs accepts at most %d", len(b), limit)
	}

	reauthDue := !c.reauthAt.IsZero() && !time.Now().Before(c.reauthAt)
	if reauthDue && !c.dialer.blocks(b) {
		if err := c.reauthenticate(); err != nil {
			_ = c.Conn.Close()
			return 0, fmt.Errorf("reauthenticate: %w", c.activity.failed(err))
		}
	}
	if c.dialer.blocks(b) { // checked again, because reauthentication can take seconds
		// sarama closes the connection after a failed write, which would lose the outstanding responses.
		c.drain(c.dialer.lifetime)
		return 0, net.ErrClosed
	}

	c.countRequest(apiOf(b))
	n, err := c.Conn.Write(b)
	if err != nil {
		err = c.activity.failed(err)
	}
	return n, err
}

// countRequest notes that one more response is outstanding. After an idle period it starts the watchdog.
func (c *conn) countRequest(api int16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	wasIdle := c.outstanding <= 0 && time.Since(c.lastIO) >= idleAfter
	if wasIdle && c.watchdog == nil {
		c.watchdog = time.AfterFunc(idleResponseTimeout, c.closeUnresponsive)
	}
	c.outstanding++
	c.activity.expect(api)
	c.lastIO = time.Now()
}

// Read counts the responses that it receives, and adds the likely cause to an error.
func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	responses, dead := c.countReceived(b[:max(n, 0)], err)
	securityWorks := responses > initialResponses
	if securityWorks {
		c.dialer.established.Store(true)
	}
	if err == nil {
		return n, nil
	}

	err = c.activity.failed(err)
	switch {
	case c.dialer.lifetime.Err() != nil || errors.As(err, new(*silentError)):
		// The client is being closed, or the watch has closed the connection, which explains the error.
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = timeoutError{err}
	case dead:
		err = fmt.Errorf("no response within %v on a connection that was idle for over %v; a NAT or firewall may have dropped it: %w",
			idleResponseTimeout, idleAfter, err)
	case !securityWorks: // so early a failure may be due to the TLS or SASL settings
		ctx, cancel := context.WithTimeout(c.dialer.lifetime, dialTimeout)
		defer cancel()
		err = c.dialer.diagnose(ctx, c.address, err)
	}
	return n, err
}

// timeoutError is a read timeout that makes sarama close the connection. After an ordinary one in the handshake, sarama
// would wait a second time, and then report the broker as connected.
type timeoutError struct{ error }

func (e timeoutError) Unwrap() []error { return []error{e.error, net.ErrClosed} }

// countReceived accounts for the result of one read, and wakes drain if no response is outstanding any more. It returns
// the number of complete responses so far, and whether the watchdog has closed the connection.
func (c *conn) countReceived(received []byte, readErr error) (responses int, dead bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(received) > 0 {
		c.lastIO = time.Now()
		if c.watchdog != nil && !c.dead {
			c.watchdog.Stop()
			c.watchdog = nil
		}
		complete := c.frames.advance(received)
		c.responses += complete
		c.outstanding -= complete
		c.activity.received(c.lastIO, c.outstanding > 0)
	}
	if readErr != nil { // no further response will arrive
		c.outstanding = 0
	}
	if c.outstanding <= 0 {
		select {
		case c.drained <- struct{}{}:
		default:
		}
	}
	return c.responses, c.dead
}

func (c *conn) Close() error {
	c.detach()
	c.dialer.remove(c)
	c.mu.Lock()
	if c.watchdog != nil {
		c.watchdog.Stop()
	}
	c.mu.Unlock()
	c.activity.abort(nil)
	return c.Conn.Close()
}

// drain waits until no response is outstanding or ctx ends, and returns how many still are.
func (c *conn) drain(ctx context.Context) int {
	for {
		c.mu.Lock()
		outstanding := c.outstanding
		c.mu.Unlock()
		if outstanding <= 0 {
			return 0
		}
		select {
		case <-c.drained:
		case <-ctx.Done():
			return outstanding
		}
	}
}

// reauthenticate renews the SASL session between two requests (KIP-368).
//
// A broker rejects that if the principal has changed. On Amazon MSK the principal includes a role session name, which
// can differ with each set of temporary credentials. So after a rejection it continues on a new connection.
func (c *conn) reauthenticate() error {
	ctx, cancel := context.WithTimeout(c.dialer.lifetime, reauthTimeout)
	defer cancel()
	if outstanding := c.drain(ctx); outstanding > 0 {
		return fmt.Errorf("wait for %d responses: %w", outstanding, os.ErrDeadlineExceeded)
	}

	c.activity.expect(apiSASLAuthenticate)
	idle := c.idle()
	timeout := reauthTimeout
	if idle {
		timeout = idleResponseTimeout
	}
	transport := c.Conn.(*replaceableConn)
	nextReauth, err := authenticate(ctx, c.dialer.Security, transport.current(), c.address, timeout)
	if errors.As(err, new(authenticationError)) {
		var fresh net.Conn
		fresh, nextReauth, err = c.dialer.connect(c.dialer.lifetime, c.address)
		if err == nil {
			transport.replace(fresh)
		}
	}
	if err != nil {
		if idle && errors.Is(err, os.ErrDeadlineExceeded) {
			c.dialer.closeIdle()
		}
		return err
	}
	c.reauthAt = nextReauth
	return c.SetDeadline(time.Now().Add(reauthTimeout)) // for this write; sarama sets its own before reading
}

// closeUnresponsive is the watchdog's callback.
func (c *conn) closeUnresponsive() {
	c.mu.Lock()
	c.dead = c.watchdog != nil // nil if a response began just as the timer fired
	dead := c.dead
	c.mu.Unlock()
	if dead {
		c.dialer.closeIdle() // first, so that sarama does not retry on another idle connection
		_ = c.Conn.Close()
	}
}

func (c *conn) idle() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Since(c.lastIO) >= idleAfter
}

// frameCounter finds the boundaries in a stream of size-prefixed responses.
type frameCounter struct {
	size      [4]byte
	sizeRead  int // bytes of size received
	remaining int // bytes of the current response not yet received
}

// advance consumes b and returns how many responses end in it.
func (f *frameCounter) advance(b []byte) (complete int) {
	for len(b) > 0 {
		if f.sizeRead < len(f.size) {
			n := copy(f.size[f.sizeRead:], b)
			f.sizeRead += n
			b = b[n:]
			if f.sizeRead < len(f.size) {
				return complete
			}
			f.remaining = int(binary.BigEndian.Uint32(f.size[:]))
		}
		n := min(f.remaining, len(b))
		f.remaining -= n
		b = b[n:]
		if f.remaining == 0 {
			f.sizeRead = 0
			complete++
		}
	}
	return complete
}

// replaceableConn forwards to a connection that can be replaced between two requests. That happens when SASL
// reauthentication fails, and a new connection to the broker succeeds.
type replaceableConn struct {
	mu     sync.Mutex
	conn   net.Conn
	closed bool
}

// replace closes the current connection and continues on next. After Close, it closes next too.
func (r *replaceableConn) replace(next net.Conn) {
	r.mu.Lock()
	previous := r.conn
	closed := r.closed
	r.conn = next
	r.mu.Unlock()
	_ = previous.Close()
	if closed {
		_ = next.Close()
	}
}

func (r *replaceableConn) current() net.Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.conn
}

func (r *replaceableConn) Close() error {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	return r.current().Close()
}

func (r *replaceableConn) Read(b []byte) (int, error)         { return r.current().Read(b) }
func (r *replaceableConn) Write(b []byte) (int, error)        { return r.current().Write(b) }
func (r *replaceableConn) LocalAddr() net.Addr                { return r.current().LocalAddr() }
func (r *replaceableConn) RemoteAddr() net.Addr               { return r.current().RemoteAddr() }
func (r *replaceableConn) SetDeadline(t time.Time) error      { return r.current().SetDeadline(t) }
func (r *replaceableConn) SetReadDeadline(t time.Time) error  { return r.current().SetReadDeadline(t) }
func (r *replaceableConn) SetWriteDeadline(t time.Time) error { return r.current().SetWriteDeadline(t) }
