package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/internal/contract/login"
)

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
func (c *Client) logIn(
	ctx context.Context,
	addr string,
	as login.Credentials,
	tlsConfig *tls.Config,
) (_ *Session, locks bool, _ error) {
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

	q := &Session{Conn: conn, client: c, Addr: addr, user: as.User}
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
	code := ErrorCode(err)
	refused := code != 0 && code != mysql.ER_QUERY_INTERRUPTED
	if refused {
		return false, nil
	}
	return locks, err
}

func (q *Session) queryLocksAccount(ctx context.Context) (bool, error) {
	if strings.Contains(q.GetServerVersion(), "MariaDB") {
		// The largest value is the default, and means no limit.
		limited, err := q.QueryValue(ctx, "SELECT @@global.max_password_errors < 4294967295")
		return limited == "1", err
	}
	user, err := q.QueryValue(ctx, "SHOW CREATE USER CURRENT_USER()")
	return strings.Contains(user, " FAILED_LOGIN_ATTEMPTS ") && strings.Contains(user, " PASSWORD_LOCK_TIME "), err
}
