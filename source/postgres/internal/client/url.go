package client

import (
	"cmp"
	"errors"
	"net/url"
	"os"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/boundedfile"
)

// urlParams returns the URL's query parameters. It leaves reporting a malformed URL to pgx.
func urlParams(sourceURL string) url.Values {
	_, query, _ := strings.Cut(sourceURL, "?")
	params, _ := url.ParseQuery(query)
	return params
}

// checkFileSizes rejects oversized files named by the URL or by libpq's variables, because pgx reads
// them without a limit. pgx reports unreadable files itself.
func checkFileSizes(sourceURL string) error {
	params := urlParams(sourceURL)
	for _, name := range []string{"sslrootcert", "sslcert", "sslkey", "passfile", "servicefile"} {
		variable := "PG" + strings.ToUpper(name)
		path := cmp.Or(params.Get(name), os.Getenv(variable))
		var err error
		switch {
		case path == "":
		case strings.HasPrefix(name, "ssl"):
			_, err = boundedfile.Read(path, boundedfile.PEM)
		default:
			_, err = boundedfile.Read(path, boundedfile.Secret)
		}
		if errors.Is(err, boundedfile.ErrTooLarge) {
			return fault.Config(fault.CodeConfig, "correct "+name+" in OUTBOXD_SOURCE_URL, or "+variable, err, "the file given as %s cannot be used", name)
		}
	}
	return nil
}

// requirePrimary makes target_session_attrs=primary the default for a URL with several hosts, and
// rejects a URL that selects a standby.
func requirePrimary(c *pgx.ConnConfig, sourceURL string) error {
	switch attrs := urlParams(sourceURL).Get("target_session_attrs"); attrs {
	case "read-write", "primary":
		return nil
	case "standby", "read-only", "prefer-standby":
		return fault.Config(fault.CodeConfig, "use target_session_attrs=primary or read-write", nil, "the source URL has target_session_attrs=%s, but outboxd must read from the primary", attrs)
	}
	if MultipleHosts(c) {
		c.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary
	}
	return nil
}

// MultipleHosts reports whether the URL lists more than one server.
func MultipleHosts(c *pgx.ConnConfig) bool {
	for _, f := range c.Fallbacks { // sslmode=prefer adds a fallback for the same host
		if f.Host != c.Host || f.Port != c.Port {
			return true
		}
	}
	return false
}
