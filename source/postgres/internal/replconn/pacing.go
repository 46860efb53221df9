package replconn

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"
)

// pacedConn is a TCP connection that delays reads during bulk transfer, so that bytes accumulate.
// At low rates it reads without delay.
//
// A walsender sends each message separately. While the receive window has space, each message is a
// packet with an acknowledgement and a wakeup, which together cost the server more than decoding.
// When the window is full, messages queue at the sender and leave as a few large packets. If sender
// and receiver share a host, and so its CPUs, pacedConn keeps that queue filled: the window is small
// (dial), arriving packets wake no thread (detachFromNetpoller), and reads lag by a few milliseconds (wait).
//
// Only the receiver uses a pacedConn after the call to pacerOf. Before that pgconn may read
// from a second goroutine, so Read modifies no field until then. A nil *pacedConn never waits.
type pacedConn struct {
	net.Conn
	local      bool // the server's address belongs to this host
	bulk       bool
	backlogged bool // the server rarely waits for new WAL, so events are already late
	filled     bool // the last bulk read filled its buffer, so the next one does not wait

	// With TLS, which requests only a few hundred bytes at a time.
	buf      []byte // read-ahead space
	buffered []byte // the unread part of buf
	draining bool   // Read fails instead of refilling buf

	// The current measurement period.
	since             time.Time
	bytes, keepalives int
}

const (
	bulkDelay        = 2 * time.Millisecond  // the latency added in bulk mode
	backlogDelay     = 10 * time.Millisecond // long enough to fill the window and queue as much again
	transactionDelay = 50 * time.Microsecond // lets the rest of a transaction arrive
	windowBytes      = 48 << 10              // SO_RCVBUF; the kernel doubles it for overhead
	readAheadBytes   = 128 << 10             // more than the window of a local connection

	// Bulk mode starts at either of these rates per second, measured over ratePeriod.
	bulkBytes      = 5 << 20
	bulkKeepalives = 5000 // each transaction on other tables causes two, and none is urgent
	ratePeriod     = 100 * time.Millisecond
)

func dial(ctx context.Context, network, addr string) (net.Conn, error) {
	local := isLocalAddr(addr)
	d := &net.Dialer{}
	if local {
		d.Control = limitReceiveWindow
	}
	conn, err := d.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return withPacing(conn, local)
}

// isLocalAddr reports whether host:port is an IP address of this machine.
func isLocalAddr(addr string) bool {
	addrPort, err := netip.ParseAddrPort(addr)
	if err != nil {
		return false
	}
	ip := addrPort.Addr().Unmap()
	interfaces, _ := net.InterfaceAddrs() // on error, only loopback counts
	return ip.IsLoopback() || slices.ContainsFunc(interfaces, func(a net.Addr) bool {
		p, err := netip.ParsePrefix(a.String())
		return err == nil && p.Addr() == ip
	})
}

func withPacing(conn net.Conn, local bool) (net.Conn, error) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return conn, nil // a Unix socket queues only a few messages, and each costs little
	}
	conn, err := detachFromNetpoller(tcp)
	if err != nil {
		return nil, err
	}
	return &pacedConn{Conn: conn, local: local}, nil
}

// pacerOf returns the pacedConn under conn, or nil. If conn uses TLS, it starts reading ahead.
func pacerOf(conn net.Conn) *pacedConn {
	t, secure := conn.(*tls.Conn)
	if secure {
		conn = t.NetConn()
	}
	p, _ := conn.(*pacedConn)
	if p != nil && secure {
		p.buf = make([]byte, readAheadBytes)
	}
	return p
}

func (p *pacedConn) Read(b []byte) (int, error) {
	switch {
	case p.buf == nil:
		return p.readSocket(b)
	case len(p.buffered) > 0:
	case p.draining:
		return 0, os.ErrDeadlineExceeded // the only kind of error after which TLS can continue
	default:
		n, err := p.readSocket(p.buf)
		if err != nil {
			return 0, err
		}
		p.buffered = p.buf[:n]
	}
	n := copy(b, p.buffered)
	p.buffered = p.buffered[n:]
	return n, nil
}

func (p *pacedConn) readSocket(b []byte) (int, error) {
	n, err := p.Conn.Read(b)
	if p.bulk {
		p.filled = n == len(b)
	}
	return n, err
}

// readAll reads from conn, which is p or TLS over p, and returns as much of what has arrived as fits in b. TLS alone
// would return one record, and the server sends each message as a record.
func (p *pacedConn) readAll(conn net.Conn, b []byte) (int, error) {
	n, err := conn.Read(b)
	if err != nil || p == nil || p.buf == nil {
		return n, err
	}
	p.draining = true
	for err == nil && n < len(b) {
		var more int
		more, err = conn.Read(b[n:])
		n += more
	}
	p.draining = false
	return n, nil // TLS reports a real error again at the next call
}

// wait sleeps before a bulk read. It also sleeps briefly inside a transaction, whose remaining messages
// would each cause a wakeup. lastSent is the server's send time of the last message received.
func (p *pacedConn) wait(lastSent time.Time, inTransaction bool) {
	switch {
	case p == nil || len(p.buffered) > 0:
	case inTransaction && !p.bulk:
		sleepBriefly(transactionDelay)
	default:
		time.Sleep(p.delay(time.Since(lastSent)))
	}
}

// delay returns how long to sleep, given the age of the last message. Everything sent after it is in
// the window or the server's queue, and once it is backlogDelay old, both hold data.
func (p *pacedConn) delay(age time.Duration) time.Duration {
	switch {
	case !p.bulk, p.filled:
		return 0
	case p.local && p.backlogged && age >= 0: // a negative age means a remote clock, through a local tunnel
		return backlogDelay - age
	}
	return bulkDelay
}

func (p *pacedConn) inBulk() bool { return p != nil && p.bulk }

// record counts received data and updates the mode once per ratePeriod.
func (p *pacedConn) record(bytes, keepalives int, now time.Time) {
	if p == nil {
		return
	}
	p.bytes += bytes
	p.keepalives += keepalives
	elapsed := now.Sub(p.since)
	if elapsed < ratePeriod {
		return
	}
	exceeds := func(n, rate int) bool {
		if p.bulk {
			rate /= 2 // hysteresis
		}
		return float64(n) >= float64(rate)*elapsed.Seconds()
	}
	p.bulk = exceeds(p.bytes, bulkBytes) || exceeds(p.keepalives, bulkKeepalives)
	// The server sends a keepalive each time it waits for WAL, and only a few as replies.
	p.backlogged = time.Duration(p.keepalives)*backlogDelay < elapsed
	p.since, p.bytes, p.keepalives = now, 0, 0
}
