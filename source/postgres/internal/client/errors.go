package client

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// Wrap prefixes err with the operation that failed. If retrying cannot help, it returns a fault that names the fix. It
// returns nil if err is nil.
func Wrap(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	return explain(fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), err), fixes.Provider{})
}

// explain returns a fault for an error that needs an operator, with its fix in the terms of provider p. It returns any
// other error as it is.
func explain(err error, p fixes.Provider) error {
	if fault.As(err) != nil {
		return err
	}
	if certificateRejected(err) {
		const fix = "Set sslrootcert to the CA that signed the server's certificate, and use a host name that the certificate lists. With sslmode=verify-ca the name is not checked, and sslmode=require without sslrootcert verifies nothing."
		return fault.Config(fault.CodeConfig, fix, err, "the server's certificate is not accepted")
	}
	if strings.Contains(err.Error(), "remote error: tls: ") { // crypto/tls has no type for it
		const fix = "Check that sslcert and sslkey are signed by a CA in the server's ssl_ca_file and have not expired."
		return fault.Config(fault.CodeAccessDenied, fix, err,
			"the server rejected the TLS handshake, usually because of the client certificate")
	}

	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	if rejectsPassword(pg) {
		return authenticationError(p, pg) // without the errors of earlier connection attempts
	}
	switch pg.Code {
	case invalidAuthorization:
		return authenticationError(p, err)
	case invalidCatalogName:
		const fix = "Correct the database name in OUTBOXD_SOURCE_URL. If the application's migrations create the database, start outboxd again after they have run."
		return fault.Config(fault.CodeConfig, fix, database.MissingDatabase(pg), "the database does not exist")
	case insufficientPrivilege:
		if strings.Contains(pg.Hint, OutputPluginsSetting) { // no grant helps
			return PluginNotAllowedError(pg, fault.Do("Add pgoutput to %s in the server's configuration, and reload it.", OutputPluginsSetting),
				fault.SQL("To see the list, run as a superuser:", "SHOW "+OutputPluginsSetting))
		}
		const fix = "Grant the privilege named in the message to outboxd's role."
		return fault.Config(fault.CodeGrantMissing, fix, err, "a privilege is missing")
	case characterNotInRepertoire, untranslatableCharacter:
		const fix = "Correct the text with an UPDATE; deleting the row would lose its event. To see the row, set client_encoding to the database's encoding."
		return fault.Config(fault.CodeTableUnusable, fix, err, "a row has text that cannot be converted to UTF-8")
	case protocolViolation: // PgBouncer rejects startup parameters that PostgreSQL accepts
		return poolerError(p, err)
	}
	if strings.Contains(pg.Message, "RDS Proxy") || strings.Contains(strings.ToLower(pg.Message), "pgbouncer") {
		return poolerError(p, err)
	}
	return err
}

// OutputPluginsSetting lists the plugins that logical decoding may use. Older minor versions lack it.
const OutputPluginsSetting = "output_plugin_libraries"

// PluginNotAllowedError reports that OutputPluginsSetting lacks pgoutput. cause may be nil.
func PluginNotAllowedError(cause error, fix ...fault.Advice) error {
	return fault.New(fault.CodeServerSetting, fault.ExitConfig, cause, OutputPluginsSetting+" does not list pgoutput, which outboxd needs", fix...)
}

func authenticationError(p fixes.Provider, cause error) error {
	return fault.New(fault.CodeAccessDenied, fault.ExitConfig, cause, "database authentication failed", login.CheckPassword,
		fault.Do("Then check the client certificate if the server requires one, and %s.", p.AccessRules()))
}

// explainConnect extends explain with the errors of a connection attempt.
func explainConnect(c *pgconn.Config, replication bool, cause error) error {
	err := fmt.Errorf("connect: %w", cause)
	if replication {
		err = fmt.Errorf("connect for replication: %w", cause)
	}
	p := fixes.DetectProvider(c.Host, "")

	pg, fromServer := errors.AsType[*pgconn.PgError](err)
	badParameter := RejectedParameter(err)
	denied := PermissionDenied(err) && !badParameter
	var addRule fault.Advice
	if fromServer && !p.Managed() {
		addRule = hbaFix(c, pg)
	}

	switch {
	case errors.Is(err, errMySQLServer) && !MultipleHosts(c): // with several hosts, another may be right
		return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
			fmt.Sprintf("the server at %s is MySQL or MariaDB, but the source URL is for PostgreSQL", net.JoinHostPort(c.Host, fmt.Sprint(c.Port))),
			fault.Do("Start OUTBOXD_SOURCE_URL with mysql://, or give it PostgreSQL's port, usually 5432."),
			fault.Run("Then run:", "outboxd check"))

	case denied && replication && pg.Routine != "CheckMyDatabase": // that routine requires CONNECT
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, cause, fmt.Sprintf("role %q may not replicate", c.User), p.GrantReplication(c.User))

	case denied:
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, cause,
			fmt.Sprintf("role %q may not connect to database %q", c.User, c.Database),
			fault.SQL("", fmt.Sprintf("GRANT CONNECT ON DATABASE %s TO %s", pgsql.Quote(c.Database), pgsql.Quote(c.User))))

	case requiresTLS(c) && strings.Contains(err.Error(), "server refused TLS connection"): // pgx has no type for it
		const fix = "Enable ssl on the server, or use sslmode=prefer to allow an unencrypted connection."
		return fault.Config(fault.CodeConfig, fix, err, "the server offers no TLS, but sslmode or sslrootcert requires it")

	case fromServer && rejectsPlaintext(pg) && !offersTLS(c):
		fix := "Set sslmode=require or verify-full in OUTBOXD_SOURCE_URL."
		if !p.Managed() {
			fix += " If the server has no TLS or still rejects the connection, check " + p.AccessRules() + "."
		}
		return fault.New(fault.CodeAccessDenied, fault.ExitConfig, err, "the server rejected the unencrypted connection", fault.Do("%s", fix), addRule)

	case len(addRule.Fix) > 0:
		return fault.New(fault.CodeAccessDenied, fault.ExitConfig, err, "no line of pg_hba.conf admits this connection", addRule)

	case NoFreeWalsender(err):
		return fault.New(fault.CodeServerSetting, fault.ExitConfig, database.BusyError{Err: err}, "no replication connection is free: max_wal_senders is exhausted",
			fault.Risk("Nothing is lost."),
			FreeWalsenderFix(fault.Do("Raise max_wal_senders and restart the server, standbys first.")))

	case badParameter && strings.Contains(pg.Message, "idle_session_timeout"): // set by outboxd; added in PostgreSQL 14
		return TooOld("13 or older")

	case badParameter:
		const fix = "Remove or correct that parameter in OUTBOXD_SOURCE_URL, which takes libpq's parameters and server settings. A schema belongs in OUTBOXD_TABLES."
		return fault.Config(fault.CodeConfig, fix, pg, "the server rejects a parameter of the source URL")

	case !fromServer && errors.As(err, new(net.Error)) && p.Managed():
		err = fmt.Errorf("%w (%s: %s)", err, p.Name, p.Network)
	}
	return explain(err, p)
}

// noHBAEntry captures the client's address as the server sees it, without an IPv6 zone.
var noHBAEntry = regexp.MustCompile(`^no pg_hba\.conf entry for host "([\da-f.:]+|\[local\])["%]`)

// hbaFix returns the steps that add a line to pg_hba.conf, or none if pg is another error. The line also admits logical
// replication, which connects to a database.
func hbaFix(c *pgconn.Config, pg *pgconn.PgError) fault.Advice {
	match := noHBAEntry.FindStringSubmatch(pg.Message)
	if match == nil {
		return fault.Advice{}
	}
	kind, address := "host", " "+match[1]+"/32"
	switch {
	case match[1] == "[local]":
		kind, address = "local", ""
	case strings.Contains(match[1], ":"):
		address = " " + match[1] + "/128"
	}
	if strings.HasSuffix(pg.Message, "SSL encryption") {
		kind = "hostssl"
	}
	line := fmt.Sprintf("%s %s %s%s scram-sha-256", kind, pgsql.Quote(cmp.Or(c.Database, c.User)), pgsql.Quote(c.User), address)
	return fault.Join(
		fault.Run("To admit the connection as it is, add this line to pg_hba.conf, also on the standbys:", line),
		fault.SQL("Then, as a superuser:", "SELECT pg_reload_conf()"))
}

// FreeWalsenderFix returns the fix for NoFreeWalsender, given how to raise the limit.
func FreeWalsenderFix(raise fault.Advice) fault.Advice {
	return fault.Join(raise, fault.Do("Or stop an unused reader (SELECT pid, application_name FROM pg_stat_replication)."))
}

// TooOld reports an unsupported server version.
func TooOld(version string) error {
	return fault.Config(fault.CodeServerSetting, "Upgrade the server to PostgreSQL 14 or newer.", nil,
		"the server is PostgreSQL %s, but outboxd needs PostgreSQL 14 or newer", version)
}

// poolerCause wraps the cause of a poolerError, so that IsPooler can recognize it.
type poolerCause struct{ error }

func (c poolerCause) Unwrap() error { return c.error }

// IsPooler reports whether a connection was refused because it leads to a pooler.
func IsPooler(err error) bool { return errors.As(err, new(poolerCause)) }

func poolerError(p fixes.Provider, cause error) error {
	fix := "Set OUTBOXD_SOURCE_URL to the address of the database server itself"
	if p.Managed() {
		fix += ": " + p.Direct
	}
	return fault.Config(fault.CodeConfig, fix+".", poolerCause{cause},
		"the source URL points to a connection pooler (such as PgBouncer or RDS Proxy), but the lease and replication need dedicated sessions")
}

// SQLSTATEs, named as in the appendix "PostgreSQL Error Codes" of the manual.
const (
	insufficientPrivilege      = "42501"
	invalidAuthorization       = "28000"
	invalidPassword            = "28P01"
	invalidCatalogName         = "3D000"
	characterNotInRepertoire   = "22021"
	untranslatableCharacter    = "22P05"
	protocolViolation          = "08P01"
	syntaxError                = "42601"
	undefinedObject            = "42704"
	duplicateCursor            = "42P03"
	diskFull                   = "53100"
	tooManyConnections         = "53300"
	configurationLimitExceeded = "53400"
)

// HasCode reports whether err is a server error with one of the SQLSTATEs. A code of two characters stands for its class.
func HasCode(err error, codes ...string) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && slices.ContainsFunc(codes, func(code string) bool { return strings.HasPrefix(pg.Code, code) })
}

// PermissionDenied reports whether err is the server's insufficient_privilege error.
func PermissionDenied(err error) bool { return HasCode(err, insufficientPrivilege) }

// NoFreeSlot reports whether a slot could not be created because max_replication_slots is exhausted.
func NoFreeSlot(err error) bool { return HasCode(err, configurationLimitExceeded) }

// SpaceFix is that of database.TableReader.
func SpaceFix(err error) string {
	exceedsLimit := HasCode(err, configurationLimitExceeded)
	switch {
	case exceedsLimit && strings.Contains(err.Error(), "temp_file_limit"):
		return "Raise temp_file_limit for outboxd's role."
	case exceedsLimit, HasCode(err, diskFull):
		return "Give the database more temporary space."
	}
	return ""
}

// NoFreeWalsender reports whether a connection failed because max_wal_senders is exhausted.
func NoFreeWalsender(err error) bool {
	return HasCode(err, tooManyConnections) && strings.Contains(err.Error(), "max_wal_senders")
}

// RejectedParameter reports whether a connection failed because the server rejects a startup parameter.
func RejectedParameter(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	// guc.c is the server's source file that handles settings.
	return ok && (pg.File == "guc.c" || pg.Code == undefinedObject || pg.Code == syntaxError)
}

// rejectsPassword also matches the message, because Neon's proxy reports a wrong password as an internal error.
func rejectsPassword(pg *pgconn.PgError) bool {
	return pg.Code == invalidPassword || strings.HasPrefix(pg.Message, "password authentication failed")
}

// rejectsPlaintext matches the errors of pg_hba.conf and of Neon's proxy for an unencrypted connection.
func rejectsPlaintext(pg *pgconn.PgError) bool {
	byHBA := pg.Code == invalidAuthorization && strings.HasSuffix(pg.Message, "no encryption")
	byNeon := strings.HasPrefix(pg.Message, "connection is insecure")
	return byHBA || byNeon
}

// certificateRejected reports whether the server's certificate failed verification. It also matches bare x509 errors,
// which pgx returns with sslmode=verify-ca.
func certificateRejected(err error) bool {
	return errors.As(err, new(*tls.CertificateVerificationError)) ||
		errors.As(err, new(x509.UnknownAuthorityError)) ||
		errors.As(err, new(x509.CertificateInvalidError)) ||
		errors.As(err, new(x509.HostnameError))
}
