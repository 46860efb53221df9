// Package client connects to MySQL and MariaDB. A [Client] parses the source URL and opens a [Session], whose settings
// do not depend on the server's defaults. A session then does one of two things:
//
//   - It runs statements. Its methods describe the [Server], the state of its binlog, and the tables in its catalog.
//   - It becomes a dump, on which the server sends its binlog as it would to a replica.
//
// The connector's stream is one dump, which [Client.OpenDump] starts. Auxiliary dumps run beside it, to look something
// up. A [Scanner] reads one of those, and stops at the end of the binlog.
//
// Each step of a start or a check connects and disconnects, as if it were alone. Within [Client.ReuseSessions], the steps
// then hand one session on, instead of each logging in. The periodic jobs of a running instance do so through
// Config.Session.
//
// Errors that a retry cannot fix are returned as faults; see [Explain].
package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/internal/base/lockguard"
	"github.com/outboxd/outboxd/source/internal/readahead"
	"github.com/outboxd/outboxd/source/internal/silent"
	"github.com/outboxd/outboxd/source/login"
)

// Timeouts of sessions and dumps.
const (
	HeartbeatInterval = 3 * time.Second       // how often the server sends a heartbeat while the binlog is idle
	ReadTimeout       = 3 * HeartbeatInterval // a server that is silent for this long is considered dead
	writeTimeout      = 24 * time.Hour        // net_write_timeout: a slow Kafka must not make the server end the dump
	ConnectTimeout    = 10 * time.Second
)

// Config describes how to reach a server.
type Config struct {
	URL      string
	Account  *login.Account // replaces the user and password of the URL; may be nil
	Name     string         // of the connector
	ServerID uint32         // 0 derives one from Name and URL
	// IAMToken, if not nil, replaces the password. It is called for each connection.
	IAMToken func(ctx context.Context, addr, user string) (string, error)
	// Session, if not nil, is shared with the other clients that are given it, while one of them calls KeepSession. Each
	// login of Connect replaces it. So what a caller has read on a session of its own is never compared with an older
	// session, which might be on a former primary.
	Session *login.Kept
}

// Client opens sessions on the servers of one URL. Its exported fields are not synchronized, so a goroutine
// that changes them needs its own Clone.
type Client struct {
	// Server is the result of the last Refresh.
	Server Server
	// Pinned is the address of the server on which this instance holds the lease. While it is not empty, every session
	// uses that address.
	Pinned string

	endpoint endpoint
	account  *login.Account // supplies the user and password of each connection
	iamToken func(ctx context.Context, addr, user string) (string, error)
	serverID uint32 // of the stream's dump; see dumpServerID
	dumpLock string // see dumpLockName
	spares   *spares
	kept     *login.Kept // see Config.Session; may be nil
	silent   *silent.Hosts
	log      *zap.Logger

	dialSocket func(ctx context.Context, network, addr string) (net.Conn, error)

	// These are the latest of their kind, and are shared with the clones.
	futileWait *atomic.Pointer[gtidWait]
	lastWrite  *atomic.Pointer[lastWrite]
}

// New validates cfg without connecting.
func New(cfg Config, log *zap.Logger) (*Client, error) {
	e, err := parseURL(cfg.URL)
	if err != nil {
		return nil, fault.New(fault.CodeConfig, fault.ExitConfig, nil, "the source URL "+err.Error(),
			boundedfile.PEMFix(err, "Set OUTBOXD_SOURCE_URL to "+urlSyntax+"."))
	}
	if cfg.IAMToken != nil {
		if err := e.requireTLS(); err != nil {
			return nil, err
		}
	}
	return &Client{
		endpoint: e,
		account:  cmp.Or(cfg.Account, login.Plain("", nil)),
		kept:     cfg.Session,
		iamToken: cfg.IAMToken,
		spares:   new(spares),
		silent:   new(silent.Hosts),
		log:      log,
		serverID: cmp.Or(cfg.ServerID, deriveServerID(cfg.Name, e)),
		dumpLock: dumpLockName(cfg.Name, e.database),

		dialSocket: new(net.Dialer).DialContext,
		futileWait: new(atomic.Pointer[gtidWait]),
		lastWrite:  new(atomic.Pointer[lastWrite]),
	}, nil
}

// Clone returns a copy whose Server and Pinned change independently of c's.
func (c *Client) Clone() *Client {
	clone := *c
	return &clone
}

// Database returns the URL's database.
func (c *Client) Database() string { return c.endpoint.database }

// Addrs returns the URL's addresses.
func (c *Client) Addrs() []string { return c.endpoint.addrs }

// Refresh connects, updates c.Server from the new session, and returns the session. The caller must disconnect it.
func (c *Client) Refresh(ctx context.Context) (*Session, error) {
	q, err := c.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if err := q.refresh(ctx); err != nil {
		q.Disconnect()
		return nil, err
	}
	return q, nil
}

// Connect is ConnectAnew, but may return a recent session instead; see ReuseSessions and Config.Session.
func (c *Client) Connect(ctx context.Context) (*Session, error) {
	if q := c.spares.take(ctx, c.Pinned); q != nil {
		q.client = c
		return q, nil
	}
	if q := c.borrow(ctx); q != nil {
		return q, nil
	}
	q, err := c.ConnectAnew(ctx)
	if err != nil {
		return nil, err
	}
	q.Share()
	return q, nil
}

// ConnectAnew opens a session on the pinned address, or otherwise on the first address that is usable. It reaches the
// server that the address leads to now.
func (c *Client) ConnectAnew(ctx context.Context) (*Session, error) {
	q, err := c.connectToAny(ctx)
	if err != nil {
		return nil, err
	}
	q.reusable = true
	return q, nil
}

func (c *Client) connectToAny(ctx context.Context) (*Session, error) {
	if c.Pinned != "" {
		return c.ConnectTo(ctx, c.Pinned)
	}
	var errs []error
	for _, addr := range c.endpoint.addrs {
		q, err := c.connectIfUsable(ctx, addr)
		if err == nil {
			return q, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// connectIfUsable is ConnectTo, but accepts only a writable server if the URL lists several.
func (c *Client) connectIfUsable(ctx context.Context, addr string) (*Session, error) {
	q, err := c.ConnectTo(ctx, addr)
	if err != nil {
		return nil, err
	}
	if len(c.endpoint.addrs) > 1 {
		if err := q.requireWritable(ctx); err != nil {
			q.Disconnect()
			return nil, fmt.Errorf("connect to %s: %w", addr, err)
		}
	}
	return q, nil
}

// ConnectTo opens a session on one address.
//
// Some servers lock an account after failed logins, and count a wrong password even if the client does not wait for the
// answer. On such a server, a login that has begun continues in the background when ctx ends, so that c.account records
// the refusal and does not keep sending that password.
func (c *Client) ConnectTo(ctx context.Context, addr string) (*Session, error) {
	if !c.account.MayBeLocked(addr) {
		return c.connectInTurn(ctx, ctx, addr)
	}
	type result struct {
		session *Session
		err     error
	}
	done := make(chan result)
	go func() {
		q, err := c.connectInTurn(ctx, context.WithoutCancel(ctx), addr) // ConnectTimeout limits each step
		select {
		case done <- result{q, err}:
		case <-ctx.Done():
			if err == nil {
				q.Disconnect()
			}
		}
	}()
	select {
	case r := <-done:
		return r.session, r.err
	case <-ctx.Done():
		return nil, fmt.Errorf("connect to %s: %w", addr, context.Cause(ctx))
	}
}

// connectInTurn waits for its turn among this process's logins to addr, and then logs in. ctx limits the wait, and
// loginCtx the login.
func (c *Client) connectInTurn(ctx, loginCtx context.Context, addr string) (*Session, error) {
	tlsConfig, err := c.endpoint.ssl.config()
	if err != nil {
		return nil, fmt.Errorf("connect to %s: read the source's certificates: %w", addr, err)
	}
	var q *Session
	err = c.account.Connect(ctx, login.Attempt{
		Addr:          addr,
		Factor:        clientCertificate(tlsConfig), // a refused password is tried again when this changes
		WrongPassword: c.wrongPassword,
		Log:           c.log,
		Connect: func(as login.Credentials) (locks bool, err error) {
			as = login.Credentials{
				User:     cmp.Or(as.User, c.endpoint.user),
				Password: cmp.Or(as.Password, c.endpoint.password),
			}
			q, locks, err = c.logIn(loginCtx, addr, as, tlsConfig)
			return locks, err
		},
	})
	return q, err
}

// logIn opens a session, and reports whether the server locks its account after failed logins.
func (c *Client) logIn(ctx context.Context, addr string, as login.Credentials, tlsConfig *tls.Config) (_ *Session, locks bool, _ error) {
	conn, err := c.dial(ctx, addr, as, tlsConfig)
	if c.endpoint.ssl.mode == "PREFERRED" && lacksTLS(err) {
		conn, err = c.dial(ctx, addr, as, nil) // without TLS
	}
	if err != nil {
		err = fmt.Errorf("connect to %s: %w", addr, err)
		if c.iamToken != nil {
			return nil, false, explainIAM(as.User, err)
		}
		return nil, false, Explain(err)
	}

	q := &Session{Conn: conn, client: c, Addr: addr, user: as.User, loggedInAt: time.Now()}
	q.socket = socketOf(q)
	err = q.configure(ctx)
	if err == nil && c.iamToken == nil {
		locks, err = q.locksAccount(ctx)
	}
	if err != nil {
		_ = q.Close()
		return nil, false, fmt.Errorf("set up the session on %s: %w", addr, err)
	}
	return q, locks, nil
}

// wrongPassword reports whether the server rejected a password that would fail again. That is never so for an IAM
// token, because the next one is different.
func (c *Client) wrongPassword(err error) bool {
	return c.iamToken == nil && ErrorCode(err) == mysql.ER_ACCESS_DENIED_ERROR
}

// clientCertificate returns the client's certificate, or "". The server gives the same error for a wrong certificate as
// for a wrong password, so a refused password may work with a new certificate.
func clientCertificate(c *tls.Config) string {
	if c == nil || len(c.Certificates) == 0 {
		return ""
	}
	return string(c.Certificates[0].Certificate[0])
}

// locksAccount reports whether the server locks the session's account after failed logins. It needs no privilege.
func (q *Session) locksAccount(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()
	locks, err := q.queryLocksAccount(ctx)

	// A proxy may not know the statement, so a refusal counts as no. An interrupted query is not a refusal, nor is an
	// error without a code, such as a broken connection.
	if fromServer(err) && ErrorCode(err) != mysql.ER_QUERY_INTERRUPTED {
		return false, nil
	}
	return locks, err
}

func (q *Session) queryLocksAccount(ctx context.Context) (bool, error) {
	if q.greetsAsMariaDB() {
		// The largest value is the default, and means no limit.
		limited, err := q.QueryValue(ctx, "SELECT @@global.max_password_errors < 4294967295")
		return limited == "1", err
	}
	user, err := q.QueryValue(ctx, "SHOW CREATE USER CURRENT_USER()")
	return strings.Contains(user, " FAILED_LOGIN_ATTEMPTS ") && strings.Contains(user, " PASSWORD_LOCK_TIME "), err
}

// dial connects and authenticates. tlsConfig may be nil.
func (c *Client) dial(ctx context.Context, addr string, as login.Credentials, tlsConfig *tls.Config) (*client.Conn, error) {
	if c.iamToken != nil {
		var err error
		as.Password, err = c.iamToken(ctx, addr, as.User)
		if err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()

	dialSocket := c.dialSocket
	if c.Pinned == "" && len(c.endpoint.addrs) > 1 { // another host may be waiting for its turn
		dialSocket = c.silent.Dialer(dialSocket, ConnectTimeout)
	}

	// The library's handshake takes no context, so the end of ctx has to interrupt the socket.
	stopWatching := func() bool { return true } // replaced once there is a socket; false means that ctx has ended
	var guard passwordGuard
	openSocket := func(ctx context.Context, network, address string) (net.Conn, error) {
		socket, err := dialSocket(ctx, network, address)
		if err != nil {
			return nil, err
		}
		stopWatching = interruptWhenDone(ctx, socket)
		guard.Conn = socket
		return &readahead.Conn{Conn: lockguard.New(&guard)}, nil
	}
	configure := func(conn *client.Conn) error {
		if c.endpoint.defaultMode && !login.Local(guard.RemoteAddr()) {
			guard.login = conn
		}
		if err := conn.SetCollation("utf8mb4_general_ci"); err != nil { // MariaDB lacks the library's default
			return err
		}
		if tlsConfig != nil {
			tlsConfig.ServerName = hostOf(addr)
			conn.SetTLSConfig(tlsConfig)
		}
		return nil
	}

	// The library infers the network from addr. The session has no default database.
	conn, err := client.ConnectWithDialer(ctx, "", addr, as.User, as.Password, "", openSocket, configure)
	interrupted := !stopWatching()
	guard.login = nil
	if guard.withheld {
		return nil, login.ClearTextRefusal(c.iamToken != nil, "ssl-mode=VERIFY_IDENTITY&ssl-ca=FILE", "ssl-mode=PREFERRED")
	}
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
