package faultproxy

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

var errByteLimit = errors.New("byte limit reached")

// serve connects a client to the target, and forwards both directions until they have ended.
func (p *Proxy) serve(client *net.TCPConn) {
	p.mu.Lock()
	p.connects++
	target := p.target
	refusing := p.refusing
	p.mu.Unlock()
	if refusing {
		abort(client)
		return
	}
	var dialer net.Dialer
	conn, err := dialer.DialContext(p.ctx, "tcp", target)
	if err != nil {
		abort(client)
		return
	}
	l := &link{sides: [2]*net.TCPConn{client, conn.(*net.TCPConn)}}
	l.ctx, l.cancel = context.WithCancel(p.ctx)
	p.mu.Lock()
	p.links[l] = struct{}{}
	p.mostOpen = max(p.mostOpen, len(p.links))
	p.mu.Unlock()
	if p.ctx.Err() != nil { // Close may have run before the link was registered
		l.reset()
	}

	var both sync.WaitGroup
	both.Go(func() { p.copy(l, ToServer) })
	both.Go(func() { p.copy(l, ToClient) })
	both.Wait()

	p.mu.Lock()
	delete(p.links, l)
	p.mu.Unlock()
	l.close()
}

// copy forwards one direction. It propagates EOF as a half-close; any other error resets both directions.
func (p *Proxy) copy(l *link, d Direction) {
	from := l.sides[d]
	to := l.sides[1-d] // the other side
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		if n > 0 && d == ToServer {
			if h := p.catch(l, buf[:n]); h != nil {
				h.done <- h.keep(l, buf[:n])
				return
			}
		}
		if n > 0 {
			if sendErr := p.send(l, to, buf[:n], d); sendErr != nil {
				err = sendErr
			}
		}
		if err == nil {
			continue
		}

		if d == ToClient && l.expired.Load() { // the client must not notice; see ExpireBlackholed
			<-l.ctx.Done()
		}
		if errors.Is(err, io.EOF) {
			// A stall also holds back the end of the stream.
			if err := p.waitUnstalled(l, d); err == nil {
				_ = to.CloseWrite()
				return
			}
		}
		l.reset()
		return
	}
}

// send writes data, applying the direction's stall, delay and byte limit.
func (p *Proxy) send(l *link, to *net.TCPConn, data []byte, d Direction) error {
	if err := p.waitUnstalled(l, d); err != nil {
		return err
	}
	p.mu.Lock()
	f := &p.flows[d]
	delay := f.delay
	limitReached := f.budget >= 0 && int64(len(data)) >= f.budget
	switch {
	case limitReached:
		data = data[:f.budget]
		f.budget = -1
		p.cutDue = true
		defer p.change(p.cutIfDueLocked)
	case f.budget > 0:
		f.budget -= int64(len(data))
	}
	f.forwarded += int64(len(data))
	p.mu.Unlock()

	if delay > 0 {
		timer := time.NewTimer(delay)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-l.ctx.Done():
			return l.ctx.Err()
		}
	}
	if _, err := to.Write(data); err != nil {
		return err
	}
	if limitReached {
		return errByteLimit
	}
	return nil
}

// waitUnstalled waits until the direction is not stalled or the link is closed. A blackholed link stays stalled.
func (p *Proxy) waitUnstalled(l *link, d Direction) error {
	for {
		p.mu.Lock()
		stalled := p.flows[d].stalled || l.blackholed
		changed := p.changed
		p.mu.Unlock()
		if !stalled {
			return nil
		}
		select {
		case <-changed:
		case <-l.ctx.Done():
			return l.ctx.Err()
		}
	}
}

// reset aborts both connections, except the server's connection of a held request.
func (l *link) reset() {
	l.cancel()
	abort(l.sides[0])
	if !l.held.Load() {
		abort(l.sides[1])
	}
}

func (l *link) close() {
	l.cancel()
	for _, c := range l.sides {
		_ = c.Close()
	}
}

// abort closes the connection with a TCP reset.
func abort(c *net.TCPConn) {
	_ = c.SetLinger(0)
	_ = c.Close()
}
