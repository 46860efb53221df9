// Package faultproxy is a loopback TCP proxy that injects faults. It can refuse, reset, stall or delay connections,
// cut them in the middle of a message, or deliver a request late.
package faultproxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Direction is a direction of traffic.
type Direction int

// The directions. Both applies a fault to both.
const (
	ToServer Direction = iota
	ToClient
	Both
)

// Proxy forwards TCP connections to a target. Its methods are safe for concurrent use. Unless a method says otherwise,
// a fault applies to open and future connections.
type Proxy struct {
	listener net.Listener
	ctx      context.Context // canceled by Close, which aborts dials and waits
	cancel   context.CancelFunc
	wg       sync.WaitGroup

	mu       sync.Mutex
	target   string
	refusing bool
	flows    [2]flow
	links    map[*link]struct{}
	changed  chan struct{} // closed and replaced whenever a fault changes
	connects int
	mostOpen int // the largest len(links) since MostOpen
	holds    []*Held
	cutDue   bool // the limit of CutAfter is reached, and its last bytes are being forwarded
}

// flow holds the faults and the byte count of one direction.
type flow struct {
	stalled   bool
	delay     time.Duration
	budget    int64 // bytes until the cut; negative means no limit
	forwarded int64
}

// link is a client connection and its server connection.
type link struct {
	sides  [2]*net.TCPConn // the client's, then the server's; Direction d reads from sides[d]
	ctx    context.Context // canceled when the link closes
	cancel context.CancelFunc

	blackholed bool        // all its traffic is dropped
	expired    atomic.Bool // the connection to the server is closed, and the client must not notice
	held       atomic.Bool // a Held owns the connection to the server
}

// New starts a proxy in front of target ("host:port") on a free loopback port.
func New(target string) (*Proxy, error) { return Listen("127.0.0.1:0", target) }

// Listen is like New but listens on addr.
func Listen(addr, target string) (*Proxy, error) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen: %w", err)
	}
	p := &Proxy{listener: listener, target: target, links: make(map[*link]struct{}), changed: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.flows[ToServer].budget = -1
	p.flows[ToClient].budget = -1
	p.wg.Go(p.accept)
	return p, nil
}

// Addr returns the address that clients connect to.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// Close resets all connections and stops the proxy.
func (p *Proxy) Close() {
	p.cancel()
	_ = p.listener.Close()
	p.Cut()
	p.wg.Wait()
}

// Connects returns the number of connections accepted so far, including refused ones.
func (p *Proxy) Connects() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.connects
}

// MostOpen returns the largest number of connections that were open at once since the last call.
func (p *Proxy) MostOpen() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	most := p.mostOpen
	p.mostOpen = len(p.links)
	return most
}

// Forwarded returns the number of bytes forwarded in a direction so far.
func (p *Proxy) Forwarded(d Direction) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d == Both {
		return p.flows[ToServer].forwarded + p.flows[ToClient].forwarded
	}
	return p.flows[d].forwarded
}

// Target sends future connections to another server.
func (p *Proxy) Target(addr string) { p.change(func() { p.target = addr }) }

// Refuse resets new connections until Heal. Open connections are not affected.
func (p *Proxy) Refuse() { p.change(func() { p.refusing = true }) }

// Cut resets every open connection. Future connections are not affected.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cutLocked()
}

func (p *Proxy) cutLocked() {
	p.cutDue = false
	for l := range p.links {
		l.reset()
	}
}

func (p *Proxy) cutIfDueLocked() {
	if p.cutDue {
		p.cutLocked()
	}
}

// Stall stops forwarding in a direction until Heal. Connections are still accepted and stay open.
func (p *Proxy) Stall(d Direction) { p.changeFlows(d, func(f *flow) { f.stalled = true }) }

// Blackhole silently and permanently drops the traffic of the open connections, like a NAT whose entries have expired.
// Future connections are not affected.
func (p *Proxy) Blackhole() {
	p.change(func() {
		for l := range p.links {
			l.blackholed = true
		}
	})
}

// ExpireBlackholed resets the server's side of the blackholed connections, as its keepalive would in the end. The
// clients do not notice.
func (p *Proxy) ExpireBlackholed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.links {
		if l.blackholed {
			l.expired.Store(true)
			abort(l.sides[1])
		}
	}
}

// Delay delays each chunk of data in a direction.
func (p *Proxy) Delay(d Direction, by time.Duration) {
	p.changeFlows(d, func(f *flow) { f.delay = by })
}

// CutAfter forwards n more bytes in a direction and then resets every open connection, once.
func (p *Proxy) CutAfter(d Direction, n int64) { p.changeFlows(d, func(f *flow) { f.budget = n }) }

// Heal removes all faults. It does not undo Target, Blackhole or Hold. If the limit of CutAfter has been reached, that
// cut happens first, so that it cannot hit a later connection.
func (p *Proxy) Heal() {
	p.change(func() {
		p.cutIfDueLocked()
		p.refusing = false
		for i := range p.flows {
			p.flows[i] = flow{budget: -1, forwarded: p.flows[i].forwarded}
		}
	})
}

func (p *Proxy) changeFlows(d Direction, set func(*flow)) {
	p.change(func() {
		for i := range p.flows {
			if d == Both || d == Direction(i) {
				set(&p.flows[i])
			}
		}
	})
}

func (p *Proxy) change(set func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	set()
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *Proxy) accept() {
	for {
		conn, err := p.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue
		}
		p.wg.Go(func() { p.serve(conn.(*net.TCPConn)) })
	}
}
