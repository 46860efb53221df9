package client

import (
	"crypto/x509"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
)

// sessionSettings are the startup parameters of every session. They override the defaults of server, database and role.
var sessionSettings = map[string]string{
	// These fix the text of values and type names in the WAL stream and in query results, whatever the writer's
	// settings.
	"client_encoding":       "UTF8",
	"datestyle":             "ISO",
	"intervalstyle":         "postgres",
	"extra_float_digits":    "3",
	"bytea_output":          "hex",
	"timezone":              "UTC",
	"quote_all_identifiers": "off",

	"standard_conforming_strings":   "on",
	"row_security":                  "off",    // rows that a policy hides cause an error instead of being left out
	"client_min_messages":           "notice", // lets warnings through, PostgreSQL 18's only sign of skipped rows
	"jit":                           "off",    // compiling the periodic catalog queries costs more than running them
	"exit_on_error":                 "off",
	"default_transaction_isolation": "read committed",

	// Sessions read whole tables, and wait for old transactions and for Kafka. Contexts bound them instead.
	"statement_timeout":                   "0",
	"idle_in_transaction_session_timeout": "0",
	"idle_session_timeout":                "0",
	"lock_timeout":                        "30s", // other sessions may queue after a waiting lock request
}

// setParams adds startup parameters. The server ignores the case of names, so the URL's other spellings are removed.
func setParams(c *pgconn.Config, params map[string]string) {
	maps.DeleteFunc(c.RuntimeParams, func(name, _ string) bool { return params[strings.ToLower(name)] != "" })
	maps.Copy(c.RuntimeParams, params)
}

// postConnectSettings sets what cannot be a startup parameter:
//
//   - transaction_timeout is unknown before PostgreSQL 17.
//   - target_session_attrs=read-write must see the server's own default_transaction_read_only.
//   - search_path keeps its inherited value, after pg_catalog, for the operator's snapshot expressions.
//
// It is a format for fmt.Sprintf. The argument is set_config's is_local: whether the settings end with the transaction.
const postConnectSettings = `SELECT
	CASE WHEN pg_catalog.current_setting('transaction_timeout', true) IS NOT NULL
	     THEN pg_catalog.set_config('transaction_timeout', '0', %[1]t) END,
	pg_catalog.set_config('default_transaction_read_only', 'off', %[1]t),
	pg_catalog.set_config('search_path',
		pg_catalog.rtrim(pg_catalog.concat('pg_catalog, ', pg_catalog.current_setting('search_path')), ', '), %[1]t)`

// urlParams returns the URL's query parameters. It leaves reporting a malformed URL to pgx.
func urlParams(sourceURL string) url.Values {
	_, query, _ := strings.Cut(sourceURL, "?")
	params, _ := url.ParseQuery(query)
	return params
}

// checkFileSizes rejects oversized files named by the URL or by libpq's variables, because pgx reads them without a
// limit. pgx reports unreadable files itself.
func checkFileSizes(sourceURL string) error {
	for _, name := range []string{"sslrootcert", "sslcert", "sslkey", "passfile", "servicefile"} {
		path := parameter(sourceURL, name)
		if path == "" {
			continue
		}

		var err error
		if strings.HasPrefix(name, "ssl") {
			_, err = boundedfile.Read(path, boundedfile.PEM)
		} else {
			_, err = boundedfile.Read(path, boundedfile.Secret)
		}
		if errors.Is(err, boundedfile.ErrTooLarge) {
			return fault.Config(fault.CodeConfig, "Correct "+name+" in OUTBOXD_SOURCE_URL, or PG"+strings.ToUpper(name)+".", err,
				"the file given as %s cannot be used", name)
		}
	}
	return nil
}

// parseError explains why pgx rejected a URL. pgx reads the TLS files itself, and finds no PEM after a byte order mark.
func parseError(sourceURL string, err error) error {
	for _, name := range []string{"sslrootcert", "sslcert", "sslkey"} {
		path := parameter(sourceURL, name)
		content, _ := boundedfile.Read(path, boundedfile.PEM) // pgx's error, err, covers an unreadable file
		if boundedfile.HasByteOrderMark(content) {
			return fault.Config(fault.CodeConfig, "Save the file as ASCII.", err,
				"the file given as %s starts with a byte order mark", name)
		}
		if _, err := boundedfile.ReadPEM(path); err != nil && len(content) > 0 {
			return fault.New(fault.CodeConfig, fault.ExitConfig, err, "the file given as "+name+" cannot be used",
				boundedfile.PEMFix(err, "Point "+name+" at a PEM file."))
		}
	}
	const fix = "Set OUTBOXD_SOURCE_URL to postgres://user@host:5432/database, optionally with libpq parameters."
	return fault.Config(fault.CodeConfig, fix, err, "the source URL is invalid")
}

// requirePrimary rejects a URL that selects a standby. If the URL has several hosts and does not ask for a primary
// itself, it applies target_session_attrs=primary, which also overrides an explicit target_session_attrs=any.
func requirePrimary(c *pgx.ConnConfig, sourceURL string) error {
	switch attrs := urlParams(sourceURL).Get("target_session_attrs"); attrs {
	case "read-write", "primary":
		return nil
	case "standby", "read-only", "prefer-standby":
		return fault.Config(fault.CodeConfig, "Use target_session_attrs=primary or read-write.", nil,
			"the source URL has target_session_attrs=%s, but outboxd must read from the primary", attrs)
	}
	if MultipleHosts(&c.Config) {
		c.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary
	}
	return nil
}

// MultipleHosts reports whether the URL lists more than one server. sslmode=prefer adds a fallback with the same address.
func MultipleHosts(c *pgconn.Config) bool {
	return slices.ContainsFunc(c.Fallbacks, func(f *pgconn.FallbackConfig) bool {
		return f.Host != c.Host || f.Port != c.Port
	})
}

// servers returns the connection attempts that c describes, in order.
func servers(c *pgconn.Config) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
}

// useSystemCAs gives sslmode=verify-ca the system's CAs if it has no others. Left without any, pgx verifies the host name
// too, which would refuse a server that is reached by its address. The configuration warns of this set-up.
func useSystemCAs(c *pgconn.Config) {
	for _, server := range servers(c) {
		if t := server.TLSConfig; t != nil && t.VerifyPeerCertificate != nil && t.RootCAs == nil {
			t.RootCAs, _ = x509.SystemCertPool() // nil after an error, which the handshake then reports
		}
	}
}

// offersTLS reports whether any connection attempt uses TLS.
func offersTLS(c *pgconn.Config) bool {
	return slices.ContainsFunc(servers(c), func(s *pgconn.FallbackConfig) bool { return s.TLSConfig != nil })
}

// requiresTLS reports whether every connection attempt uses TLS.
func requiresTLS(c *pgconn.Config) bool {
	return !slices.ContainsFunc(servers(c), func(s *pgconn.FallbackConfig) bool { return s.TLSConfig == nil })
}
