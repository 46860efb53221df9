package config

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// A parameter is one setting in a URL's query or in a key=value string.
type parameter struct {
	name, value string // decoded
	text        string // name=value, percent-encoded
}

var errAfterPassword = errors.New("has an unknown parameter after the password: percent-encode & in the password, or move the password to the end")

// followsPassword reports whether the name of params[i] could be the rest of a password that contains an &.
func followsPassword(params []parameter, i int) bool {
	return i > 0 && params[i-1].isOneOf("password sslpassword")
}

func newParameter(name, value string) parameter {
	return parameter{name, value, name + "=" + escape(value)}
}

func (p parameter) boolean() (bool, error) {
	on, ok := parseBool(p.value)
	if !ok {
		return false, fmt.Errorf("has the parameter %s, which is neither true nor false", p.name)
	}
	return on, nil
}

// isOneOf reports whether p has one of the space-separated names, ignoring case, - and _.
func (p parameter) isOneOf(names string) bool {
	return slices.ContainsFunc(strings.Fields(names), func(name string) bool {
		return foldName(name) == foldName(p.name)
	})
}

func hasParameter(params []parameter, names string) bool {
	return slices.ContainsFunc(params, func(p parameter) bool { return p.isOneOf(names) })
}

// poolParameters is a list for isOneOf. They configure an application's connection pool or statement cache, with either
// database.
const poolParameters = `
	connection_limit pool_timeout socket_timeout max_connection_lifetime max_idle_connection_lifetime
	statement_cache_size prepared_statement_cache_size pgbouncer pool pool_size max_overflow pool_recycle
	pool_pre_ping pool_max_conns pool_min_conns pool_min_idle_conns pool_max_conn_lifetime
	pool_max_conn_lifetime_jitter pool_max_conn_idle_time pool_health_check_period conn_max_age reaping_frequency
	checkout_timeout prepared_statements reconnect encoding charset serverVersion initialSize maxSize maxIdleTime
	tcpKeepAlive tcpNoDelay`

// escape percent-encodes s for any part of a URL. A space is %20, because libpq does not decode +.
func escape(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }

// unescapeLeniently decodes s, or returns it unchanged if it is not valid percent-encoding.
func unescapeLeniently(s string) string {
	if plain, err := url.PathUnescape(s); err == nil {
		return plain
	}
	return s
}

// parseQuery splits the text after a URL's question mark. The parameters of a native URL (postgres://, mysql:// or
// mariadb://) keep their percent-encoding, and those of another dialect are encoded again.
func parseQuery(query string, d dialect) ([]parameter, error) {
	var params []parameter
	for text := range strings.SplitSeq(query, "&") {
		text = strings.TrimPrefix(text, "amp;") // a URL that was copied from XML has &amp; for &
		if text == "" {
			continue
		}
		if text == "ssl" && d == jdbcURL {
			text = "ssl=true"
		}
		name, encoded, ok := strings.Cut(text, "=")
		value, err := url.QueryUnescape(encoded)
		switch {
		case strings.ContainsAny(name, "@#"): // it may be the rest of a password
			return nil, errURLChars
		case !ok || err != nil:
			return nil, errors.New("has a malformed parameter: write name=value, and percent-encode % and & in the value")
		case d == nativeURL:
			params = append(params, parameter{name, value, text})
		default:
			params = append(params, newParameter(name, value))
		}
	}
	return params, nil
}

// tlsLevel orders the TLS modes of both databases from weakest to strongest.
type tlsLevel int

const (
	tlsUnspecified tlsLevel = iota
	tlsDisabled
	tlsAllowed
	tlsPreferred
	tlsRequired
	tlsVerifyCA
	tlsVerifyIdentity
)

// tlsLevels has each driver's names for the modes, in the form that foldName returns.
var tlsLevels = map[string]tlsLevel{
	"disable":        tlsDisabled,
	"disabled":       tlsDisabled,
	"allow":          tlsAllowed,
	"prefer":         tlsPreferred,
	"preferred":      tlsPreferred,
	"require":        tlsRequired,
	"required":       tlsRequired,
	"noverify":       tlsRequired,
	"skipverify":     tlsRequired,
	"trust":          tlsRequired,
	"verifyca":       tlsVerifyCA,
	"verifyfull":     tlsVerifyIdentity,
	"verifyidentity": tlsVerifyIdentity,
}

// tlsRequest collects what a URL's parameters say about TLS. A URL can have both a mode, such as sslmode=prefer, and
// switches that demand a minimum, such as useSSL=true. The stronger one wins, so a translation never weakens TLS.
type tlsRequest struct {
	mode, minimum     tlsLevel
	modeBy, minimumBy string // the names of the parameters that set them, for errors
}

// atLeast records that p demands the given level.
func (r *tlsRequest) atLeast(level tlsLevel, p parameter) {
	if level > r.minimum {
		r.minimum = level
		r.minimumBy = p.name
	}
}

// atLeastIf is atLeast for a boolean parameter, which demands nothing if it is false.
func (r *tlsRequest) atLeastIf(level tlsLevel, p parameter) error {
	on, err := p.boolean()
	if err != nil {
		return err
	}
	if on {
		r.atLeast(level, p)
	}
	return nil
}

// accept handles Prisma's sslaccept.
func (r *tlsRequest) accept(p parameter) error {
	switch foldName(p.value) {
	case "strict":
		r.atLeast(tlsVerifyIdentity, p)
	case "acceptinvalidcerts": // demands nothing
	default:
		return fmt.Errorf("has an invalid %s; use strict or accept_invalid_certs", p.name)
	}
	return nil
}

// level returns the strongest level that any parameter demands.
func (r *tlsRequest) level() (tlsLevel, error) {
	if r.mode == tlsDisabled && r.minimum >= tlsRequired {
		return 0, fmt.Errorf("is ambiguous: %s turns TLS off, but %s requires it", r.modeBy, r.minimumBy)
	}
	return max(r.mode, r.minimum), nil
}
