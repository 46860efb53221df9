package faultproxy

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	chunkSize = 128 << 10
	// maxChunks bounds the data in flight in one direction of a connection to 4 MiB, Linux's largest send buffer.
	maxChunks = 32
	// readPause follows a read that did not fill its chunk. Without it, a stream of small messages would cost a
	// wake-up each.
	readPause = 500 * time.Microsecond
)

// DelayLine is a TCP proxy that imitates a distant server. Unlike Proxy.Delay, it keeps reading while earlier data
// waits, so it adds latency without limiting throughput. The kernel still sees a loopback connection: TCP's own
// windows do not depend on the delay.
type DelayLine struct {
	listener  net.Listener
	target    string
	trips     *Trips       // nil unless the line counts them
	server    string       // the target's name in trips
	oneWay    atomic.Int64 // a time.Duration
	forwarded atomic.Int64
	closed    chan struct{}
	wg        sync.WaitGroup
}

// chunk is data in flight.
type chunk struct {
	data [chunkSize]byte
	n    int
	due  time.Time
	trip int // of a response
}

var chunks = sync.Pool{New: func() any { return new(chunk) }}

// NewDelayLine forwards connections from addr to target, at first without delay.
func NewDelayLine(addr, target string) (*DelayLine, error) {
	return newDelayLine(addr, target, nil, "")
}

// NewLine returns a delay line whose round trips t counts. server names the target in its requests.
func (t *Trips) NewLine(server, target string) (*DelayLine, error) {
	return newDelayLine("127.0.0.1:0", target, t, server)
}

func newDelayLine(addr, target string, trips *Trips, server string) (*DelayLine, error) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen: %w", err)
	}
	l := &DelayLine{listener: listener, target: target, trips: trips, server: server, closed: make(chan struct{})}
	l.wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err == nil {
				l.wg.Go(func() { l.serve(conn.(*net.TCPConn)) })
			}
		}
	})
	return l, nil
}

// Addr returns the address that clients connect to.
func (l *DelayLine) Addr() string { return l.listener.Addr().String() }

// SetRoundTrip delays each direction by half of d. A busy connection waits up to readPause longer.
func (l *DelayLine) SetRoundTrip(d time.Duration) { l.oneWay.Store(int64(d / 2)) }

// Forwarded returns the number of bytes forwarded so far, in both directions.
func (l *DelayLine) Forwarded() int64 { return l.forwarded.Load() }

// Close closes all connections and stops the line.
func (l *DelayLine) Close() {
	close(l.closed)
	_ = l.listener.Close()
	l.wg.Wait()
}

func (l *DelayLine) serve(client *net.TCPConn) {
	defer abort(client)
	counted := l.trips.open(l.server)
	requests := l.queue(client, func(c *chunk) { counted.sent(c.data[:c.n]) })
	defer requests.stop()
	// A distant server accepts a connection when the third packet of the TCP handshake arrives.
	time.Sleep(3 * time.Duration(l.oneWay.Load()))

	conn, err := net.Dial("tcp", l.target)
	if err != nil {
		return
	}
	server := conn.(*net.TCPConn)
	defer abort(server)
	responses := l.queue(server, func(c *chunk) { c.trip = counted.answering() })
	defer responses.stop()

	results := make(chan error, 2)
	l.wg.Go(func() { results <- l.forward(requests, server, nil) })
	l.wg.Go(func() { results <- l.forward(responses, client, counted) })
	for range 2 {
		select {
		case err := <-results:
			if err != nil {
				return
			}
		case <-l.closed:
			return
		}
	}
	// Unlike abort, Close sends what the kernel still holds.
	_ = client.Close()
	_ = server.Close()
}

// chunkQueue is the data in flight in one direction.
type chunkQueue struct {
	chunks  chan *chunk // closed at the end of the stream, or after an error
	stopped chan struct{}
}

func (q chunkQueue) stop() { close(q.stopped) }

// queue starts to read from a connection. It calls arrived with each chunk before it queues it.
func (l *DelayLine) queue(from *net.TCPConn, arrived func(*chunk)) chunkQueue {
	q := chunkQueue{chunks: make(chan *chunk, maxChunks), stopped: make(chan struct{})}
	l.wg.Go(func() { l.read(from, q, arrived) })
	return q
}

// forward copies one direction until it ends, and then half-closes the receiving side.
func (l *DelayLine) forward(from chunkQueue, to *net.TCPConn, counted *countedConn) error {
	alarm, err := newAlarm()
	if err != nil {
		return err
	}
	defer alarm.Close()
	for c := range from.chunks {
		alarm.sleep(time.Until(c.due))
		counted.delivered(c.trip)
		l.forwarded.Add(int64(c.n))
		if _, err := to.Write(c.data[:c.n]); err != nil {
			return err
		}
		chunks.Put(c)
	}
	return to.CloseWrite()
}

func (l *DelayLine) read(from *net.TCPConn, q chunkQueue, arrived func(*chunk)) {
	defer close(q.chunks)
	alarm, err := newAlarm()
	if err != nil {
		return
	}
	defer alarm.Close()
	for {
		c := chunks.Get().(*chunk)
		n, err := from.Read(c.data[:])
		if err != nil {
			return
		}
		c.n = n
		c.due = time.Now().Add(time.Duration(l.oneWay.Load()))
		arrived(c)
		select {
		case q.chunks <- c:
		case <-q.stopped:
			return
		}
		if n < chunkSize {
			alarm.sleep(readPause)
		}
	}
}

// alarm is a timerfd. time.Sleep can be a millisecond late, which is too much for a delay of a few.
type alarm struct {
	*os.File
	fd int // File.Fd would make reads block a thread
}

func newAlarm() (alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return alarm{}, fmt.Errorf("create a timer: %w", err)
	}
	return alarm{os.NewFile(uintptr(fd), "timerfd"), fd}, nil
}

func (a alarm) sleep(d time.Duration) {
	if d <= 0 {
		return
	}
	var expirations [8]byte
	err := unix.TimerfdSettime(a.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil)
	if err == nil {
		_, err = a.Read(expirations[:])
	}
	if err != nil {
		time.Sleep(d)
	}
}
