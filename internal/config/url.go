package config

import (
	"errors"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source/dburl"
)

const (
	postgresURLSyntax = "postgres://user@host[:port][,host[:port]]/database[?sslmode=…]"
	urlSyntax         = postgresURLSyntax + ", mysql://user@host[:port][,host[:port]]/database[?ssl-mode=…]"
)

// An address is a parsed database URL or connection string. Users paste that of their application, which may be written
// for any driver, so parsing translates it to the one form that each source accepts:
//
//	jdbc:postgresql://db/shop?user=relay&ssl=true  →  postgres://relay@db/shop?sslmode=verify-full
//	relay@tcp(db:3306)/shop?parseTime=true         →  mysql://relay@db:3306/shop
//
// A password with an unencoded / ? # or @ makes a URL split in the wrong place, so that a piece of the password lands
// in the host, the path or a parameter. Where that may have happened, the error is errURLChars, which quotes nothing.
type address struct {
	scheme   string   // postgres, mysql or mariadb
	user     string   // percent-encoded
	password string   // decoded
	hosts    string   // host[:port][,…]; empty if a parameter names the host or a socket
	path     string   // percent-encoded
	query    []string // percent-encoded name=value pairs
	database string
	schema   string // of tables without one; Postgres only
}

// dialect is the family of drivers that an address was written for. Some parameters differ between them.
type dialect int

const (
	nativeURL dialect = iota // postgres://, mysql:// or mariadb://
	jdbcURL
	otherDriver
)

const percentEncode = "cannot be parsed: percent-encode % / ? # @ and : in the user and password"

var (
	errURLChars = errors.New(percentEncode + ", or set OUTBOXD_SOURCE_PASSWORD")
	errNoHost   = errors.New("has no host")

	urlScheme = regexp.MustCompile(`^([A-Za-z][A-Za-z0-9+:._-]*)://`)
	// strayPassword matches a password that a wrong separator or a nested URL made part of another value.
	strayPassword = regexp.MustCompile(`(?i)[;?&,(\s](password|pwd)=|=\w+://[^/&]*:[^/&]*@`)
)

// parseURL parses a database URL, a libpq key=value string or a Go MySQL DSN. Unlike net/url, it accepts a list of
// hosts with ports. An error never includes credentials, and the address that comes with it has only its scheme set.
func parseURL(s string) (address, error) {
	var a address
	if err := a.parse(trimURL(s)); err != nil {
		return address{scheme: a.scheme}, err
	}
	if err := a.check(); err != nil {
		return address{scheme: a.scheme}, err
	}
	return a, nil
}

// check applies the rules that hold for every form of connection string.
func (a address) check() error {
	switch {
	case a.database == "":
		return errors.New("has no database name")
	case strayPassword.MatchString(unescapeLeniently(a.String())):
		return errors.New("has a password inside another value: start the parameters with ? and separate them with &")
	}
	return nil
}

var trailingBlankLines = regexp.MustCompile(`[\r\n]\s*$`)

// trimURL removes what surrounds a URL in a file. It keeps spaces at the end of the URL's own line, which can belong to
// a password.
func trimURL(s string) string {
	return trailingBlankLines.ReplaceAllString(strings.TrimLeft(s, "\ufeff \t\r\n"), "")
}

// parseLoginURL is parseURL for the URL of another login, such as the one for setup. OUTBOXD_SOURCE_PASSWORD does not
// apply to such a URL, so the error does not suggest it.
func parseLoginURL(s string) (address, error) {
	a, err := parseURL(s)
	if errors.Is(err, errURLChars) {
		err = errors.New(percentEncode)
	}
	return a, err
}

// parse recognizes the form of s and fills in a.
func (a *address) parse(s string) error {
	var prefix string // the scheme and ://
	d := otherDriver
	if m := urlScheme.FindStringSubmatch(s); m != nil {
		prefix = m[0]
		a.scheme, d = parseScheme(m[1])
	}
	// In a postgres:// URL, trailing spaces can be part of a password parameter, or of the database's name, from which
	// the connector's default name is derived.
	if a.scheme != "postgres" || d != nativeURL {
		s = strings.TrimSpace(s)
	}
	if isQuoted(s) {
		return errQuoted
	}

	if a.scheme != "" {
		rest := s[len(prefix):]
		if a.scheme != "postgres" && goDSN.MatchString(rest) { // golang-migrate's mysql://user@tcp(host)/database
			return a.parseGoDSN(rest, a.setUserinfo)
		}
		return a.parseAfterScheme(rest, d)
	}

	// s has no supported scheme. Try the forms that are not URLs.
	switch {
	case keywordStart.MatchString(s): // libpq's host=db dbname=shop
		return a.parseKeywords(s)
	case goDSN.MatchString(s): // relay@tcp(db:3306)/shop
		a.scheme = "mysql"
		return a.parseGoDSN(s, a.setLiteralUserinfo)
	case prefix != "":
		return errors.New("has an unsupported scheme")
	}
	return unknownForm(s)
}

var (
	// schemeWrappers precede the database's name in a scheme such as jdbc:aws-wrapper:postgresql.
	schemeWrappers = []string{"jdbc", "r2dbc", "pool", "vertx-reactive", "aws-wrapper", "p6spy", "otel"}
	// transportSuffix matches a suffix that, unlike a driver's name, changes how to connect.
	transportSuffix = regexp.MustCompile(`ssl|tls|srv|ssh|unix`)
)

// parseScheme returns postgres, mysql, mariadb, or "" for an unsupported scheme.
func parseScheme(text string) (string, dialect) {
	text = strings.ToLower(text)
	words := strings.Split(text, ":")
	d := otherDriver
	switch {
	case words[0] == "jdbc":
		d = jdbcURL
	case slices.Contains([]string{"postgres", "postgresql", "mysql", "mariadb"}, text):
		d = nativeURL
	}
	for len(words) > 1 && slices.Contains(schemeWrappers, words[0]) {
		words = words[1:]
	}

	name, driver, _ := strings.Cut(words[0], "+") // as in postgresql+asyncpg
	// Only JDBC has words after the name. They select a failover mode, as in jdbc:mysql:loadbalance.
	if transportSuffix.MatchString(driver) || (len(words) > 1 && d != jdbcURL) {
		return "", d
	}
	switch name {
	case "postgres", "postgresql", "pgsql", "psql", "postgis", "pgx", "pgx5":
		return "postgres", d
	case "mysql", "mysql2", "trilogy":
		return "mysql", d
	case "mariadb":
		return name, d
	}
	return "", d
}

// parseAfterScheme parses [user[:password]@]hosts/database[?parameters].
func (a *address) parseAfterScheme(s string, d dialect) error {
	if strings.Contains(s, " #") || strings.Contains(s, "\t#") {
		return errors.New("contains a comment; move it to its own line, or percent-encode a # that is part of the URL")
	}
	u, ok := dburl.Split(s)
	// In JDBC, a parameter's value may have a #.
	strayHash := strings.Contains(strings.TrimSuffix(s, u.Query), "#") || (d != jdbcURL && strings.Contains(u.Query, "#"))
	if !ok || strayHash || strings.ContainsAny(u.RawDatabase, "/@") {
		return errURLChars
	}
	a.user, a.password, a.hosts, a.path, a.database = u.RawUser, u.Password, u.Hosts, u.RawDatabase, u.Database
	if err := checkHosts(a.hosts); err != nil {
		if strings.Contains(u.Query, "@") && d != jdbcURL { // the ? is part of the password
			return errURLChars
		}
		return err
	}

	if a.scheme != "postgres" && a.database == "" {
		// check reports the missing name. The query may be a piece of a password, so no error may quote it.
		return nil
	}
	params, err := parseQuery(u.Query, d)
	switch {
	case err != nil:
		return err
	case a.scheme == "postgres":
		return a.setPostgresParameters(params, d)
	}
	return a.setMySQLParameters(params, d)
}

// setUserinfo parses a percent-encoded user[:password].
func (a *address) setUserinfo(userinfo string) error {
	user, password, _ := strings.Cut(userinfo, ":")
	_, errUser := url.PathUnescape(user)
	password, errPassword := url.PathUnescape(password)
	if errUser != nil || errPassword != nil {
		return errURLChars
	}
	a.user = user
	a.password = password
	return nil
}

// setLiteralUserinfo parses a user[:password] that is not percent-encoded.
func (a *address) setLiteralUserinfo(userinfo string) error {
	user, password, _ := strings.Cut(userinfo, ":")
	a.user = escape(user)
	a.password = password
	return nil
}

func checkHosts(hosts string) error {
	if hosts == "" {
		return nil
	}
	for h := range strings.SplitSeq(hosts, ",") {
		if _, _, err := splitHostPort(h); err != nil {
			return err
		}
	}
	return nil
}

// splitHostPort parses host, host:port, [v6] or [v6]:port. The port is "" if absent.
func splitHostPort(s string) (host, port string, err error) {
	bad := errors.New("has a host that is not host[:port]")
	var hasPort bool
	if bracketed, ok := strings.CutPrefix(s, "["); ok {
		inside, after, closed := strings.Cut(bracketed, "]")
		host = inside
		port, hasPort = strings.CutPrefix(after, ":")
		if !closed || (after != "" && !hasPort) {
			return "", "", bad
		}
	} else {
		host, port, hasPort = strings.Cut(s, ":")
	}

	if host == "" || strings.ContainsAny(host, " \t/@\"?#") {
		return "", "", bad
	}
	if hasPort && !isPort(port) {
		return "", "", bad
	}
	return host, port, nil
}

func isPort(s string) bool {
	n, err := strconv.ParseUint(s, 10, 16)
	return err == nil && n > 0
}

// String returns the URL for the driver. It omits the password but keeps sslpassword.
func (a address) String() string { return a.text(false) }

// masked returns the URL with each password replaced by ***.
func (a address) masked() string { return a.text(true) }

func (a address) text(masked bool) string {
	userinfo := a.user
	if masked && a.password != "" {
		userinfo += ":***"
	}
	if userinfo != "" {
		userinfo += "@"
	}
	query := strings.Join(a.query, "&")
	if masked {
		query = keyPassword.ReplaceAllString(query, "sslpassword=***")
	}
	if query != "" {
		query = "?" + query
	}
	return a.scheme + "://" + userinfo + a.hosts + "/" + a.path + query
}

// keyPassword matches the passphrase of a client key. It stays in the URL because that is the only way to pass it to
// the driver.
var keyPassword = regexp.MustCompile(`\bsslpassword=[^&]*`)

// userName returns the decoded user. As in libpq, a parameter overrides the one before the @.
func (a address) userName() string {
	user := a.user
	for _, p := range a.query {
		if isUserParameter(p) {
			_, user, _ = strings.Cut(p, "=")
		}
	}
	return unescapeLeniently(user)
}

func isUserParameter(p string) bool { return strings.HasPrefix(p, "user=") }

// sameConnection reports whether a and b have the same hosts and, apart from the user, the same parameters.
func (a address) sameConnection(b address) bool {
	parameters := func(a address) []string { return slices.DeleteFunc(slices.Clone(a.query), isUserParameter) }
	return a.hosts == b.hosts && a.schema == b.schema && slices.Equal(parameters(a), parameters(b))
}

// replaceParameter removes the parameters that start with prefix, which is "name=", and appends one with the value.
func (a *address) replaceParameter(prefix, value string) {
	a.query = slices.DeleteFunc(a.query, func(p string) bool { return strings.HasPrefix(p, prefix) })
	a.query = append(a.query, prefix+value)
}
