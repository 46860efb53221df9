package awsmock

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// Proxy is an imitated endpoint.
type Proxy struct {
	Addr string // host:port

	// NoTLS makes an RDS endpoint offer no TLS. It records a rejection if a client goes on to authenticate.
	NoTLS atomic.Bool
	// NoReplication makes an RDS for PostgreSQL endpoint behave as with rds.iam_auth_for_replication=0.
	NoReplication atomic.Bool
	// Admitted counts the successful authentications, and Renewed those on an MSK connection that had one already.
	Admitted, Renewed atomic.Int64

	iam    *IAM
	target string
	conns  sync.Map // the clients' connections, as keys
}

// listen serves each connection with serve, whose error only ends that connection.
func (a *IAM) listen(t testing.TB, target string, serve func(*Proxy, net.Conn) error) *Proxy {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{Addr: listener.Addr().String(), iam: a, target: target}
	t.Cleanup(func() {
		_ = listener.Close()
		p.Cut()
	})
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			p.conns.Store(conn, nil)
			go func() {
				defer p.conns.Delete(conn)
				defer conn.Close()
				_ = serve(p, conn)
			}()
		}
	}()
	return p
}

// Cut closes the open connections.
func (p *Proxy) Cut() {
	for conn := range p.conns.Range {
		_ = conn.(net.Conn).Close()
	}
}

// relay copies in both directions until either side closes.
func relay(client, server net.Conn) error {
	go func() {
		_, _ = io.Copy(server, client)
		_ = server.Close()
	}()
	_, err := io.Copy(client, server)
	return err
}
