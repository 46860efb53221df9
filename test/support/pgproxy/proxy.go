// Package pgproxy puts proxies that speak the Postgres protocol in front of a real server: an imitation of Neon's,
// PgBouncer and Pgpool-II.
package pgproxy

import (
	"encoding/binary"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Proxy gives each client a server session of its own, but rewrites the start of the session. It offers no TLS.
type Proxy struct {
	// Forward lists the startup parameters that reach the server. The others are dropped without an error.
	Forward []string
	// RandomPID replaces the process ID that the server announces. Cancel requests then have no effect.
	RandomPID bool
	// DropsPortalClose keeps each Close of a portal from the server, as Pgpool-II does for a cursor.
	DropsPortalClose bool
	// OnExecute, if not nil, is called with each prepared statement that a client runs. Connections call it
	// concurrently.
	OnExecute func(statement string)
	// OnQuery is like OnExecute for the simple protocol. The server gets a statement when either has returned.
	OnQuery func(statements string)
}

// Neon imitates the proxy in front of Neon's direct, unpooled hosts.
func Neon() Proxy {
	return Proxy{Forward: []string{"user", "database", "application_name", "replication", "options"}, RandomPID: true}
}

// Start serves until the test ends, and returns the proxy's address.
func (p Proxy) Start(t testing.TB, server string) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", harness.FreeAddr(t))
	if err != nil {
		t.Fatal(err)
	}
	var accepting sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); accepting.Wait() })
	accepting.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer client.Close()
				if upstream, err := new(net.Dialer).DialContext(t.Context(), "tcp", server); err == nil {
					defer upstream.Close()
					_ = p.relay(client, upstream) // the client sees a closed connection
				}
			}()
		}
	})
	return l.Addr().String()
}

func (p Proxy) relay(client, server net.Conn) error {
	backend := pgproto3.NewBackend(client, client)
	first, err := backend.ReceiveStartupMessage()
	if _, ok := first.(*pgproto3.SSLRequest); ok {
		if _, err := client.Write([]byte("N")); err != nil {
			return err
		}
		first, err = backend.ReceiveStartupMessage()
	}
	if err != nil {
		return err
	}
	if startup, ok := first.(*pgproto3.StartupMessage); ok {
		maps.DeleteFunc(startup.Parameters, func(name, _ string) bool { return !slices.Contains(p.Forward, name) })
	}
	packet, err := first.Encode(nil)
	if err != nil {
		return err
	}
	if _, err := server.Write(packet); err != nil {
		return err
	}
	go func() {
		p.relayRequests(client, server)
		_ = server.Close()
	}()
	if err := p.relayGreeting(client, server); err != nil {
		return err
	}
	_, err = io.Copy(client, server)
	return err
}

// relayGreeting copies the server's messages up to BackendKeyData.
func (p Proxy) relayGreeting(client, server net.Conn) error {
	for {
		var header [5]byte // the type, and a length that includes its own 4 bytes
		if _, err := io.ReadFull(server, header[:]); err != nil {
			return err
		}
		body := make([]byte, binary.BigEndian.Uint32(header[1:])-4)
		if _, err := io.ReadFull(server, body); err != nil {
			return err
		}
		keyData := header[0] == 'K'
		if keyData && p.RandomPID {
			binary.BigEndian.PutUint32(body, rand.Uint32())
		}
		if _, err := client.Write(append(header[:], body...)); err != nil {
			return err
		}
		if keyData {
			return nil
		}
	}
}
