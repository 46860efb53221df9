package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/go-mysql-org/go-mysql/client"

	"github.com/outboxd/outboxd/internal/base/lockguard"
	"github.com/outboxd/outboxd/internal/contract/login"
	"github.com/outboxd/outboxd/source/internal/readahead"
)

// dial connects and authenticates. tlsConfig may be nil.
func (c *Client) dial(
	ctx context.Context,
	addr string,
	as login.Credentials,
	tlsConfig *tls.Config,
) (*client.Conn, error) {
	if c.iamToken != nil {
		var err error
		as.Password, err = c.iamToken(ctx, addr, as.User)
		if err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()

	// The library's handshake takes no context, so the end of ctx has to interrupt the socket.
	stopWatching := func() bool { return true } // replaced once there is a socket; false means that ctx has ended
	openSocket := func(ctx context.Context, network, address string) (net.Conn, error) {
		socket, err := (&net.Dialer{}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		stopWatching = interruptWhenDone(ctx, socket)
		return &readahead.Conn{Conn: lockguard.New(socket)}, nil
	}
	configure := func(conn *client.Conn) error {
		if err := conn.SetCollation("utf8mb4_general_ci"); err != nil { // MariaDB lacks the library's default
			return err
		}
		if tlsConfig != nil {
			tlsConfig.ServerName = hostOf(addr)
			conn.SetTLSConfig(tlsConfig)
		}
		return nil
	}

	const inferNetwork, noDatabase = "", ""
	conn, err := client.ConnectWithDialer(ctx, inferNetwork, addr, as.User, as.Password, noDatabase,
		openSocket, configure)
	interrupted := !stopWatching()
	if interrupted && err == nil { // the handshake finished, but the socket is no longer usable
		_ = conn.Close()
		return nil, context.Cause(ctx)
	}
	if lacksGreeting(err) && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return nil, fmt.Errorf("%w: %w", errNoGreeting, err)
	}
	return conn, err
}

// interruptWhenDone makes the reads and writes on conn fail when ctx ends, by setting a deadline in the past.
// It returns the stop function of context.AfterFunc.
func interruptWhenDone(ctx context.Context, conn net.Conn) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
}

// lacksTLS reports whether the server offers no TLS. The library has no error value for this.
func lacksTLS(err error) bool {
	return messageContains(err, "does not support TLS")
}

// errNoGreeting means that the server sent nothing in time. It may be a stalled MySQL server, or a server of another
// kind that waits for the client to speak first. The two cannot be told apart, so the error is retried.
var errNoGreeting = errors.New("the port is open but sends no MySQL greeting, so the server is stalled or of another kind (PostgreSQL needs postgres://)")

// lacksGreeting reports whether the server's first packet was not read. The library has no error value for this.
func lacksGreeting(err error) bool {
	return messageContains(err, "readInitialHandshake")
}
