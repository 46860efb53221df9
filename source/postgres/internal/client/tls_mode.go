package client

import (
	"cmp"
	"context"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/source/login"
)

// noClearPassword is the value of libpq's require_auth that allows every method but the password in clear text.
const noClearPassword = "!password"

// parseURL returns pgx's configuration, and whether nobody has chosen a TLS mode. Unlike in libpq, a CA that is named
// without a mode means verify-ca. One that only lies in the home directory may be meant for another server.
func parseURL(sourceURL string) (cfg *pgx.ConnConfig, defaultMode bool, err error) {
	cfg, err = pgx.ParseConfig(sourceURL)
	if err != nil || !hasDefaultMode(&cfg.Config, sourceURL) {
		return cfg, false, err
	}
	if parameter(sourceURL, "sslrootcert") == "" {
		return cfg, true, nil
	}
	address, query, _ := strings.Cut(sourceURL, "?")
	cfg, err = pgx.ParseConfig(address + "?" + strings.TrimPrefix(strings.TrimSuffix(query, "&")+"&sslmode=verify-ca", "&"))
	return cfg, false, err
}

// parameter returns one of libpq's parameters from the URL, or else from its variable.
func parameter(sourceURL, name string) string {
	return cmp.Or(urlParams(sourceURL).Get(name), os.Getenv("PG"+strings.ToUpper(name)))
}

// hasDefaultMode reports whether c has the mode prefer because none was chosen. ssl=true and a service file choose one
// too, which shows only in the attempts: those of prefer are unverified TLS, and then none.
func hasDefaultMode(c *pgconn.Config, sourceURL string) bool {
	unverified := func(s *pgconn.FallbackConfig) bool {
		return s.TLSConfig != nil && s.TLSConfig.InsecureSkipVerify && s.TLSConfig.VerifyPeerCertificate == nil
	}
	return parameter(sourceURL, "sslmode") == "" && slices.ContainsFunc(servers(c), unverified) && !requiresTLS(c)
}

// withholdClearPassword makes a login fail if a server on another machine asks for the password in clear text. An
// operator's own require_auth takes precedence.
func withholdClearPassword(c *pgconn.Config) {
	if c.RequireAuth != "" {
		return
	}
	next := c.AfterNetConnect
	c.AfterNetConnect = func(ctx context.Context, attempt *pgconn.Config, conn net.Conn) (net.Conn, error) {
		attempt.RequireAuth = noClearPassword
		if login.Local(conn.RemoteAddr()) {
			attempt.RequireAuth = "" // the attempts at the URL's hosts share one configuration
		}
		if next != nil {
			return next(ctx, attempt, conn)
		}
		return conn, nil
	}
}

// withheldPassword reports whether withholdClearPassword has failed a login with c. pgx has no type for that.
func withheldPassword(c *pgconn.Config, err error) bool {
	return c.RequireAuth == "" && strings.Contains(err.Error(), `requirement "`+noClearPassword+`" failed`)
}
