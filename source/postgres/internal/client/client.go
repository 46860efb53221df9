// Package client opens PostgreSQL connections with outboxd's session settings, and translates server errors into
// faults.
//
// The lease and replication need a backend of their own, so Connect and ConnectReplication first rule out a pooler.
// They then verify the session's settings, which fix the text of every value that outboxd reads, and which a proxy may
// have dropped.
//
// A fault's fix is worded for the server's fixes.Provider, as far as that is known.
package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/lockguard"
	"github.com/outboxd/outboxd/source/internal/silent"
	"github.com/outboxd/outboxd/source/login"
)

const (
	// WalsenderExitTime is how long a walsender may take to exit.
	WalsenderExitTime = 2 * time.Second

	connectTimeout = 10 * time.Second
	senderTimeout  = 10 * time.Second // wal_sender_timeout of our replication sessions
)

// Client holds connection settings. Each goroutine can keep a copy, and the copies share only the Account and
// Silent.
type Client struct {
	URL string
	// Account, if not nil, replaces the user and password of the URL.
	Account *login.Account
	// IAMToken, if not nil, replaces the password. It is called for each connection.
	IAMToken func(ctx context.Context, addr, user string) (string, error)
	// Application is the application_name of every session.
	Application string
	// PinnedAddr, if not empty, is the only address that is dialed. The URL may list several hosts, but the lease is
	// held on one of them. No other may be used then, even a primary.
	PinnedAddr string
	// Silent may be nil.
	Silent *silent.Hosts
	// Log receives warnings about logins. It may be nil.
	Log *zap.Logger
}

// Validate checks the settings without connecting.
func (c Client) Validate() error {
	_, err := c.config(nil)
	return err
}

// Connect opens an SQL session. params are additional startup parameters.
func (c Client) Connect(ctx context.Context, params map[string]string) (*pgx.Conn, error) {
	return c.connect(ctx, params, nil)
}

// ConnectReplication opens a logical replication session through dial.
func (c Client) ConnectReplication(ctx context.Context, dial pgconn.DialFunc) (*pgconn.PgConn, error) {
	params := map[string]string{
		"replication":        "database",
		"wal_sender_timeout": fmt.Sprintf("%dms", senderTimeout.Milliseconds()),
		"lock_timeout":       "0", // creating a slot waits for older transactions
	}
	conn, err := c.connect(ctx, params, dial)

	// If no walsender is free, one of ours may still be exiting.
	deadline := time.Now().Add(WalsenderExitTime)
	for NoFreeWalsender(err) && time.Now().Before(deadline) {
		time.Sleep(WalsenderExitTime / 10)
		conn, err = c.connect(ctx, params, dial)
	}
	if err != nil {
		return nil, err
	}
	return conn.PgConn(), nil
}

// BeginPooled opens a connection to a pooler such as PgBouncer, and begins a transaction, during which the pooler stays
// with one server session. outboxd's settings are made for that transaction only, so the connection is of no use after
// it.
func (c Client) BeginPooled(ctx context.Context) (*pgx.Conn, error) {
	cfg, err := c.config(nil)
	if err != nil {
		return nil, err
	}
	settings := maps.Clone(cfg.RuntimeParams)
	// A pooler may reject any startup parameter but these three.
	maps.DeleteFunc(cfg.RuntimeParams, func(name, _ string) bool {
		return name != "application_name" && name != "client_encoding" && name != "options"
	})
	cfg.DefaultQueryExecMode = pgx.QueryExecModeDescribeExec // a named statement would outlive the transaction
	conn, err := c.open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := configureTransaction(ctx, conn.PgConn(), cfg.Host, settings); err != nil {
		Close(conn)
		return nil, err
	}
	return conn, nil
}

// DefaultTimeZone returns the time zone that the server gives a session that asks for none. It needs a connection of
// its own, because a session cannot read a default that its startup parameters have overridden.
func (c Client) DefaultTimeZone(ctx context.Context) (string, error) {
	cfg, err := c.config(nil)
	if err != nil {
		return "", err
	}
	delete(cfg.RuntimeParams, "timezone")
	conn, err := c.open(ctx, cfg)
	if err != nil {
		return "", err
	}
	defer Close(conn)
	return conn.PgConn().ParameterStatus("TimeZone"), nil
}

// config returns the pgx configuration of a session. params are additional startup parameters.
func (c Client) config(params map[string]string) (*pgx.ConnConfig, error) {
	if err := checkFileSizes(c.URL); err != nil {
		return nil, err
	}
	cfg, defaultMode, err := parseURL(c.URL)
	if err != nil { // pgx masks the password in this error
		return nil, parseError(c.URL, err)
	}
	useSystemCAs(&cfg.Config)
	if c.IAMToken != nil {
		if err := c.useIAM(&cfg.Config); err != nil {
			return nil, err
		}
	}
	if defaultMode {
		withholdClearPassword(&cfg.Config)
	}
	if cfg.ConnectTimeout == 0 {
		cfg.ConnectTimeout = connectTimeout
	}
	cfg.RuntimeParams["application_name"] = c.Application
	setParams(&cfg.Config, sessionSettings)
	setParams(&cfg.Config, params)
	return cfg, requirePrimary(cfg, c.URL)
}

// connect opens a session that has a backend of its own and outboxd's settings. It uses pgx's dialer if dial is nil.
func (c Client) connect(ctx context.Context, params map[string]string, dial pgconn.DialFunc) (*pgx.Conn, error) {
	cfg, err := c.config(params)
	if err != nil {
		return nil, err
	}
	if err := rejectPoolerHost(cfg.Host); err != nil {
		return nil, err
	}
	if dial != nil {
		cfg.DialFunc = dial
	}
	conn, err := c.open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := configureSession(ctx, conn.PgConn(), &cfg.Config); err != nil {
		Close(conn)
		return nil, err
	}
	return conn, nil
}

func (c Client) open(ctx context.Context, cfg *pgx.ConnConfig) (*pgx.Conn, error) {
	replication := cfg.RuntimeParams["replication"] != ""
	if c.Silent != nil && c.PinnedAddr == "" && MultipleHosts(&cfg.Config) {
		cfg.DialFunc = c.Silent.Dialer(cfg.DialFunc, cfg.ConnectTimeout)
	}
	cfg.DialFunc = c.checkedDialer(cfg.DialFunc, replication)
	if !replication {
		// After a write that takes over 15 ms, pgx reads in the background, and may do so until the next query.
		cfg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
			return pgproto3.NewFrontend(guardedSocket(w).Watch(r), w)
		}
	}
	explainFailure := explainConnect
	if c.IAMToken != nil {
		explainFailure = explainIAM
	}

	// The account chooses the credentials and may try more than once. What it leaves empty comes from the URL.
	urlUser := cfg.User
	urlPassword := cfg.Password // may be from a passfile
	var conn *pgx.Conn
	connectAs := func(as login.Credentials) (locks bool, err error) {
		cfg.User = cmp.Or(as.User, urlUser)
		cfg.Password = cmp.Or(as.Password, urlPassword)
		conn, err = pgx.ConnectConfig(ctx, cfg)
		switch {
		case err == nil:
		case withheldPassword(&cfg.Config, err):
			err = login.ClearTextRefusal(c.IAMToken != nil, "sslmode=verify-full&sslrootcert=FILE", "sslmode=prefer")
		default:
			err = explainFailure(&cfg.Config, replication, err)
		}
		return false, err // PostgreSQL does not lock an account after failed logins
	}

	account := cmp.Or(c.Account, login.Plain("", nil))
	err := account.Connect(ctx, login.Attempt{
		Addr:          net.JoinHostPort(cfg.Host, fmt.Sprint(cfg.Port)),
		Factor:        urlPassword, // a refused login is tried again once the URL's or passfile's password changes
		Connect:       connectAs,
		WrongPassword: c.wrongPassword,
		Log:           c.Log,
	})
	return conn, err
}

// checkedDialer wraps dial so that it honors PinnedAddr, and gives a clear error if the server turns out to be MySQL.
func (c Client) checkedDialer(dial pgconn.DialFunc, replication bool) pgconn.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if c.PinnedAddr != "" && addr != c.PinnedAddr {
			return nil, fmt.Errorf("the lease is held on %s", c.PinnedAddr)
		}
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		if replication { // package replconn needs the connection that it dialed, to pace its reads
			return conn, nil
		}
		return lockguard.New(&greetingConn{Conn: conn}), nil
	}
}

// PinnedAddrIsStale reports whether the URL's hosts are known to resolve only to other addresses than PinnedAddr.
func (c Client) PinnedAddrIsStale(ctx context.Context) bool {
	cfg, err := c.config(nil)
	if err != nil || c.PinnedAddr == "" {
		return false
	}
	for _, server := range servers(&cfg.Config) {
		isPinned := func(ip string) bool { return net.JoinHostPort(ip, fmt.Sprint(server.Port)) == c.PinnedAddr }
		if ips, err := cfg.LookupFunc(ctx, server.Host); err != nil || slices.ContainsFunc(ips, isPinned) {
			return false
		}
	}
	return true
}

// wrongPassword reports whether err means that the same credentials would be refused again.
func (c Client) wrongPassword(err error) bool {
	if c.IAMToken != nil { // the next token is different
		return false
	}
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && rejectsPassword(pg)
}

// Guard ends an SQL session if it blocks another session while outboxd is not reading from it.
func Guard(conn *pgconn.PgConn, connect func(context.Context) (lockguard.Probe, error)) {
	guardedSocket(conn.Conn()).Guard(connect)
}

// guardedSocket returns the socket that checkedDialer has made for an SQL session's connection.
func guardedSocket(conn io.Writer) *lockguard.Conn {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	return conn.(*lockguard.Conn)
}

// Close closes a connection, waiting at most a second. Errors are ignored, because the session ends with the socket.
func Close(conn interface{ Close(context.Context) error }) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = conn.Close(ctx)
}
