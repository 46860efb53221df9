package postgres

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/fault"
)

// explain turns refusals into faults; everything else passes and is tried again.
func (s *Source) explain(err error) error {
	if err == nil || fault.As(err) != nil {
		return err
	}
	var pg *pgconn.PgError
	switch {
	case certificateRefused(err):
		return fault.Config(fault.CodeConfig, "give sslrootcert the certificate that signed the server's, and the URL a name that is in it; sslmode=verify-ca does not compare the name, require without sslrootcert verifies nothing", err, "the server's certificate is not accepted")
	case strings.Contains(err.Error(), "remote error: tls: "): // crypto/tls has no type for it
		return fault.Config(fault.CodeAccessDenied, "compare sslcert and sslkey with what the server's ssl_ca_file signed, and their dates", err, "the server does not accept our TLS handshake, as a rule for the client certificate")
	case !errors.As(err, &pg):
		return err
	}
	switch pg.Code {
	case "28P01":
		err = pg // with the password refused, what other ways in were tried first says nothing
		fallthrough
	case "28000":
		return fault.Config(fault.CodeAccessDenied, "check OUTBOXD_SOURCE_USER, OUTBOXD_SOURCE_PASSWORD, the client certificate if the server asks for one, and the server's pg_hba.conf", err, "the database refuses the login")
	case "3D000":
		return fault.Config(fault.CodeConfig, "correct the database name in OUTBOXD_SOURCE_URL", pg, "the database does not exist")
	case "42501":
		return fault.Config(fault.CodeGrantMissing, "grant what the message names to the role outboxd logs in with", err, "a right is missing")
	case "08P01":
		return s.pooled(err) // PostgreSQL has nothing against what we say, PgBouncer has
	}
	if strings.Contains(pg.Message, "RDS Proxy") || strings.Contains(strings.ToLower(pg.Message), "pgbouncer") {
		return s.pooled(err)
	}
	return err
}

// explainConnect is explain for an error of connecting by c.
func (s *Source) explainConnect(c *pgconn.Config, err error) error {
	secure := c.TLSConfig != nil
	for _, f := range c.Fallbacks {
		secure = secure && f.TLSConfig != nil
	}
	if secure && strings.Contains(err.Error(), "server refused TLS connection") { // the driver has no type for it
		return fault.Config(fault.CodeConfig, "turn ssl on in the server; or sslmode=prefer, which goes without it where there is none", err, "the server offers no TLS, and sslmode asks for it")
	}
	if noFreeSender(err) {
		return fault.Config(fault.CodeServerSetting, "raise max_wal_senders and restart the server, standbys first; or stop an unused reader (SELECT pid, application_name FROM pg_stat_replication)", err,
			"no replication connection is free: max_wal_senders is exhausted; nothing is lost")
	}
	switch pg := rejectedParameter(err); {
	case pg == nil:
		return s.explain(err)
	case strings.Contains(pg.Message, "idle_session_timeout"): // ours, added in PostgreSQL 14
		return fault.Config(fault.CodeServerSetting, upgradeFix, nil, "the server is PostgreSQL 13 or older; outboxd needs PostgreSQL 14 or newer")
	default:
		return fault.Config(fault.CodeConfig, "remove or correct that parameter in OUTBOXD_SOURCE_URL, which takes libpq's parameters and server settings; a schema belongs in OUTBOXD_TABLES", pg,
			"the server rejects a parameter of the source URL")
	}
}

// rejectedParameter returns the server's error if a connection failed because of a startup parameter.
func rejectedParameter(err error) *pgconn.PgError {
	var pg *pgconn.PgError
	if errors.As(err, &pg) && (pg.File == "guc.c" || pg.Code == "42704" || pg.Code == "42601") {
		return pg
	}
	return nil
}

func noFreeSender(err error) bool {
	return hasCode(err, "53300") && strings.Contains(err.Error(), "max_wal_senders")
}

// certificateRefused: with verify-ca the driver verifies by itself, and its errors are bare.
func certificateRefused(err error) bool {
	var verification *tls.CertificateVerificationError
	var authority x509.UnknownAuthorityError
	var invalid x509.CertificateInvalidError
	var name x509.HostnameError
	return errors.As(err, &verification) || errors.As(err, &authority) || errors.As(err, &invalid) || errors.As(err, &name)
}

// pooled names a connection pooler as the cause. A lease and a log reader need
// sessions of their own.
func (s *Source) pooled(cause error) error {
	return fault.Config(fault.CodeConfig, "give OUTBOXD_SOURCE_URL the address of the database server itself", cause,
		"the source URL leads to a connection pooler (PgBouncer, RDS Proxy or the like), and neither a lease nor a log can be held through one")
}

// mustBeDirect finds out a pooler that lets us in: the session it shows us is not the
// server's own. A lock taken through it would belong to whoever gets that session next.
func (s *Source) mustBeDirect(ctx context.Context, conn *pgx.Conn) error {
	var pid uint32
	var timeout string
	err := conn.QueryRow(ctx, `SELECT pg_backend_pid(), current_setting('idle_session_timeout')`, pgx.QueryExecModeSimpleProtocol).Scan(&pid, &timeout)
	if err != nil {
		return s.explain(fmt.Errorf("ask which session this is: %w", err))
	}
	if told := conn.PgConn().PID(); told != pid {
		return s.pooled(fmt.Errorf("the session was announced with pid %d, and has pid %d in the server", told, pid))
	}
	if timeout == "0" {
		return s.pooled(errors.New("idle_session_timeout, which the lease sets for its session, did not reach the server"))
	}
	return nil
}
