// Package kafkaproxy puts a fault proxy in front of a single plaintext broker that advertises its own address.
package kafkaproxy

import (
	"bytes"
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

	listener    net.Listener // between the fault proxy and the broker
	broker      string
	from, to    []byte // the broker's and the proxy's address, as they appear in responses
	connections sync.WaitGroup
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
	p := &Proxy{Proxy: front, listener: listener, broker: broker, from: onWire(broker), to: onWire(front.Addr())}
	p.connections.Go(p.accept)
	return p, nil
}

// Close closes all connections.
func (p *Proxy) Close() {
	p.Proxy.Close()
	_ = p.listener.Close()
	p.connections.Wait()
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

// onWire returns a host followed by a port, as in Metadata and FindCoordinator responses of any version.
func onWire(addr string) []byte {
	parsed := netip.MustParseAddrPort(addr)
	return binary.BigEndian.AppendUint32([]byte(parsed.Addr().String()), uint32(parsed.Port()))
}

func (p *Proxy) accept() {
	for {
		client, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.connections.Go(func() { p.serve(client) })
	}
}

// serve relays one connection, and replaces the broker's address in each response with the proxy's.
func (p *Proxy) serve(client net.Conn) {
	defer client.Close()
	broker, err := net.Dial("tcp", p.broker)
	if err != nil {
		return
	}
	defer broker.Close()
	p.connections.Go(func() {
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
		if _, err := client.Write(bytes.ReplaceAll(response, p.from, p.to)); err != nil {
			return
		}
	}
}
