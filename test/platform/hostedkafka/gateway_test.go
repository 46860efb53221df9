// Package hostedkafka tests outboxd through a proxy that makes a real broker behave like a hosted service.
// The services' topic policies are imitated in package kafkasecure.
package hostedkafka

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) {
	net.DefaultResolver = loopbackResolver() // a provider's host name must never be looked up
	harness.Main(m)
}

// service describes how a gateway differs from the broker.
type service struct {
	// authenticate returns the reason for rejecting a SASL message, or "".
	authenticate func(message string) string
	// intercept returns a response instead of the broker's, or nil. After an error the connection is closed
	// and the test fails. It may be nil.
	intercept func(request kmsg.Request, size int) (kmsg.Response, error)
}

// gateway is a loopback proxy for a single broker. It performs SASL itself, and advertises its own address.
type gateway struct {
	service
	t      *testing.T
	addr   *net.TCPAddr
	broker string

	mu      sync.Mutex
	clients map[net.Conn]bool
}

func newGateway(t *testing.T, s service) *gateway {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := &gateway{service: s, t: t, addr: listener.Addr().(*net.TCPAddr), broker: harness.Brokers(t)[0], clients: map[net.Conn]bool{}}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			g.mu.Lock()
			g.clients[client] = true
			g.mu.Unlock()
			running.Go(func() { g.serve(client) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		g.disconnect()
		running.Wait()
	})
	return g
}

// disconnect closes the clients' connections.
func (g *gateway) disconnect() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for client := range g.clients {
		_ = client.Close()
	}
	clear(g.clients)
}

func (g *gateway) serve(client net.Conn) {
	defer client.Close()
	broker, err := net.Dial("tcp", g.broker)
	if err != nil {
		g.t.Errorf("gateway: %v", err)
		return
	}
	defer broker.Close()
	for {
		frame, err := readFrame(client)
		if err != nil {
			return
		}
		request, err := parseRequest(frame)
		var response kmsg.Response
		if err == nil {
			response, err = g.respond(request, len(frame))
		}
		if err != nil {
			g.t.Errorf("the service would close the connection: %v", err)
			return
		}
		if response == nil {
			if response, err = g.forward(broker, frame, request); err != nil {
				return
			}
		}
		out := append(make([]byte, 4, 64), frame[8:12]...) // size, correlation ID
		out = response.AppendTo(append(out, make([]byte, headerTags(response))...))
		binary.BigEndian.PutUint32(out, uint32(len(out)-4))
		if _, err := client.Write(out); err != nil {
			return
		}
		if r, ok := response.(*kmsg.SASLAuthenticateResponse); ok && r.ErrorCode != 0 {
			return
		}
	}
}

// respond returns the gateway's own response, or nil if the broker responds.
func (g *gateway) respond(request kmsg.Request, size int) (kmsg.Response, error) {
	switch r := request.(type) {
	case *kmsg.SASLHandshakeRequest:
		return r.ResponseKind(), nil
	case *kmsg.SASLAuthenticateRequest:
		response := r.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		if reason := g.authenticate(string(r.SASLAuthBytes)); reason != "" {
			response.ErrorCode, response.ErrorMessage = kerr.SaslAuthenticationFailed.Code, &reason
		}
		return response, nil
	}
	if g.intercept == nil {
		return nil, nil
	}
	return g.intercept(request, size)
}

func (g *gateway) forward(broker net.Conn, frame []byte, request kmsg.Request) (kmsg.Response, error) {
	if _, err := broker.Write(frame); err != nil {
		return nil, err
	}
	frame, err := readFrame(broker)
	if err != nil {
		return nil, err
	}
	response := request.ResponseKind()
	if err := response.ReadFrom(frame[8+headerTags(response):]); err != nil {
		return nil, err
	}
	if r, ok := response.(*kmsg.MetadataResponse); ok {
		r.Brokers[0].Host, r.Brokers[0].Port = g.addr.IP.String(), int32(g.addr.Port)
	}
	return response, nil
}

// headerTags returns the size of the empty list of tagged fields in a response's header.
func headerTags(response kmsg.Response) int {
	if response.IsFlexible() && response.Key() != kmsg.ApiVersions.Int16() {
		return 1
	}
	return 0
}

// readFrame returns a request or a response with its size prefix.
func readFrame(c net.Conn) ([]byte, error) {
	var size [4]byte
	if _, err := io.ReadFull(c, size[:]); err != nil {
		return nil, err
	}
	frame := append(size[:], make([]byte, binary.BigEndian.Uint32(size[:]))...)
	_, err := io.ReadFull(c, frame[4:])
	return frame, err
}

func parseRequest(frame []byte) (kmsg.Request, error) {
	key := int16(binary.BigEndian.Uint16(frame[4:]))
	request := kmsg.RequestForKey(key)
	if request == nil {
		return nil, fmt.Errorf("unknown API key %d", key)
	}
	request.SetVersion(int16(binary.BigEndian.Uint16(frame[6:])))
	body := frame[14+binary.BigEndian.Uint16(frame[12:]):] // after the client ID
	if request.IsFlexible() {
		body = body[1:]
	}
	return request, request.ReadFrom(body)
}
