package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// useIAM makes every connection with cfg authenticate with a new AWS IAM token. The server asks for it in clear text,
// so the unencrypted attempts of sslmode=prefer and allow are removed.
func (c Client) useIAM(cfg *pgconn.Config) error {
	withTLS := slices.DeleteFunc(servers(cfg), func(s *pgconn.FallbackConfig) bool { return s.TLSConfig == nil })
	if len(withTLS) == 0 {
		return fault.Config(fault.CodeConfig, "Use the RDS endpoint and sslmode=verify-full in the database URL.", nil,
			"IAM authentication requires TLS, but sslmode is disable or the host is a Unix socket")
	}
	cfg.Host = withTLS[0].Host
	cfg.Port = withTLS[0].Port
	cfg.TLSConfig = withTLS[0].TLSConfig
	cfg.Fallbacks = withTLS[1:]

	// A token is valid for one host name and port, and pgx does not say which of the servers it has dialed. Each has a
	// TLS configuration of its own, though, so the handshake reveals it.
	var dialed atomic.Pointer[pgconn.FallbackConfig]
	for _, server := range withTLS {
		verify := server.TLSConfig.VerifyConnection
		server.TLSConfig.VerifyConnection = func(state tls.ConnectionState) error {
			dialed.Store(server)
			if verify != nil {
				return verify(state)
			}
			return nil
		}
	}

	// This runs before the login. It completes the handshake, which sets dialed, and gets a token for that server.
	cfg.AfterNetConnect = func(ctx context.Context, attempt *pgconn.Config, conn net.Conn) (_ net.Conn, err error) {
		encrypted, ok := conn.(*tls.Conn)
		if !ok {
			return conn, errors.New("the connection is not encrypted")
		}
		if err := encrypted.HandshakeContext(ctx); err != nil {
			return conn, err
		}
		server := dialed.Load()
		addr := net.JoinHostPort(server.Host, strconv.Itoa(int(server.Port)))
		attempt.Password, err = c.IAMToken(ctx, addr, attempt.User)
		return conn, err
	}
	return nil
}

// explainIAM is explainConnect for a connection with a token.
func explainIAM(c *pgconn.Config, replication bool, cause error) error {
	rejected := HasCode(cause, invalidAuthorization, invalidPassword)
	enableIAM := fault.Join(
		fault.Do("Enable IAM database authentication on the instance or cluster."),
		fault.SQL("", "GRANT rds_iam TO "+pgsql.Quote(c.User)),
		fault.Do("Allow rds-db:connect for this user in the IAM policy, and connect to the RDS endpoint itself, not to a DNS alias."))

	switch {
	case rejected && replication:
		return fault.New(fault.CodeAccessDenied, fault.ExitConfig, cause,
			fmt.Sprintf("IAM authentication failed for the replication connection of role %q", c.User),
			fault.Do("Set rds.iam_auth_for_replication to 1 in the DB parameter group (Aurora and Multi-AZ clusters: the DB cluster parameter group), which needs no restart."),
			fault.Do("If it is set, take these steps."),
			enableIAM)
	case rejected:
		return fault.New(fault.CodeAccessDenied, fault.ExitConfig, cause, fmt.Sprintf("IAM authentication failed for role %q", c.User), enableIAM)
	case certificateRejected(cause):
		const fix = "Download " + login.RDSBundle + ", set sslrootcert to its path, and connect to the RDS endpoint itself."
		return fault.Config(fault.CodeConfig, fix, cause, "the server's certificate is not accepted")
	case strings.Contains(cause.Error(), "server refused TLS connection"):
		const fix = "Connect to the RDS endpoint itself, or unset OUTBOXD_SOURCE_AUTH."
		return fault.Config(fault.CodeConfig, fix, cause, "the server offers no TLS, but IAM authentication requires it")
	}
	return explainConnect(c, replication, cause)
}
