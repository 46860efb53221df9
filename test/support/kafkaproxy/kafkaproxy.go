// Package kafkaproxy puts a fault proxy or a delay line in front of a single plaintext broker that advertises its own address.
package kafkaproxy

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"

	"github.com/outboxd/outboxd/test/support/faultproxy"
)

// Proxy is a fault proxy that the broker appears to advertise, so that clients keep using it.
type Proxy struct {
	*faultproxy.Proxy

	rewriter *rewriter
}

// New starts a proxy for the broker at a loopback address.
func New(broker string) (*Proxy, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	front, err := faultproxy.New(listener.Addr().String())
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return &Proxy{Proxy: front, rewriter: startRewriter(listener, broker, front.Addr())}, nil
}

// Close closes all connections.
func (p *Proxy) Close() {
	p.Proxy.Close()
	p.rewriter.close()
}

// Line is a delay line that the broker appears to advertise.
type Line struct {
	*faultproxy.DelayLine

	rewriter *rewriter
}

// NewLine starts a line to the broker at a loopback address, and counts its round trips in trips.
func NewLine(broker string, trips *faultproxy.Trips) (*Line, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	front, err := trips.NewLine("kafka", listener.Addr().String())
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return &Line{DelayLine: front, rewriter: startRewriter(listener, broker, front.Addr())}, nil
}

// Close closes all connections.
func (l *Line) Close() {
	l.DelayLine.Close()
	l.rewriter.close()
}

// The API keys of the requests that can be held.
const (
	produceKey = 0
	fetchKey   = 1
)

// HoldProduce holds the next Produce request that contains all of the texts.
func (p *Proxy) HoldProduce(texts ...string) *faultproxy.Held {
	return p.holdRequest(produceKey, texts)
}

// HoldFetch holds the next Fetch request that contains all of the texts.
func (p *Proxy) HoldFetch(texts ...string) *faultproxy.Held { return p.holdRequest(fetchKey, texts) }

func (p *Proxy) holdRequest(key uint16, texts []string) *faultproxy.Held {
	return p.Hold(func(sent []byte) bool {
		// A request starts with its size (4 bytes) and its API key (2).
		if len(sent) < 6 || binary.BigEndian.Uint16(sent[4:]) != key {
			return false
		}
		for _, text := range texts {
			if !bytes.Contains(sent, []byte(text)) {
				return false
			}
		}
		return true
	})
}

// rewriter stands between a proxy and the broker, and replaces the broker's address in each response with the proxy's.
type rewriter struct {
	listener    net.Listener
	broker      string
	from, to    []byte // the two addresses, as they appear in responses
	connections sync.WaitGroup
	ctx         context.Context // canceled by close
	cancel      context.CancelFunc
}

func startRewriter(listener net.Listener, broker, proxy string) *rewriter {
	r := &rewriter{listener: listener, broker: broker, from: onWire(broker), to: onWire(proxy)}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.connections.Go(r.accept)
	return r
}

func (r *rewriter) close() {
	r.cancel()
	_ = r.listener.Close()
	r.connections.Wait()
}

// onWire returns a host followed by a port, as in Metadata and FindCoordinator responses of any version.
func onWire(addr string) []byte {
	parsed := netip.MustParseAddrPort(addr)
	return binary.BigEndian.AppendUint32([]byte(parsed.Addr().String()), uint32(parsed.Port()))
}

func (r *rewriter) accept() {
	for {
		client, err := r.listener.Accept()
		if err != nil {
			return
		}
		r.connections.Go(func() { r.serve(client) })
	}
}

func (r *rewriter) serve(client net.Conn) {
	defer client.Close()
	broker, err := net.Dial("tcp", r.broker)
	if err != nil {
		return
	}
	defer broker.Close()
	stopWatching := context.AfterFunc(r.ctx, func() { _ = broker.Close() }) // a frozen broker never closes its side
	defer stopWatching()
	r.connections.Go(func() {
		if _, err := io.Copy(broker, client); err != nil {
			_ = broker.Close()
			return
		}
		_ = broker.(*net.TCPConn).CloseWrite() // the broker still handles what it has received
	})
	for {
		var size uint32
		if binary.Read(broker, binary.BigEndian, &size) != nil {
			return
		}
		response := make([]byte, 4+size)
		binary.BigEndian.PutUint32(response, size)
		if _, err := io.ReadFull(broker, response[4:]); err != nil {
			return
		}
		if _, err := client.Write(bytes.ReplaceAll(response, r.from, r.to)); err != nil {
			return
		}
	}
}
