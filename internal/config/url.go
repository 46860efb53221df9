package config

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	postgresURLSyntax = "postgres://user@host[:port][,host[:port]]/database[?sslmode=…]"
	urlSyntax         = postgresURLSyntax + ", mysql://user@host[:port][,host[:port]]/database[?ssl-mode=…]"
)

// address is a parsed database URL.
type address struct {
	scheme   string
	user     string // as written, percent-encoded
	password string
	hosts    string
	path     string // as written
	query    []string
	database string
}

var errURLChars = errors.New("cannot be parsed: percent-encode % / ? # @ and : in the user and password, or set OUTBOXD_SOURCE_PASSWORD")

// parseURL parses a database URL. Unlike net/url, it accepts a list of hosts with
// ports. Errors never include credentials.
func parseURL(s string) (address, error) {
	var a address
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok {
		return a, errors.New("is not a URL")
	}
	a.scheme = strings.ToLower(scheme)
	switch a.scheme {
	case "postgres", "postgresql":
		a.scheme = "postgres"
	case "mysql", "mariadb":
	default:
		return a, errors.New("has an unsupported scheme")
	}
	if strings.Contains(rest, "#") {
		return a, errURLChars
	}
	rest, query, _ := strings.Cut(rest, "?")
	authority, path, _ := strings.Cut(rest, "/")
	a.path = path
	if at := strings.LastIndexByte(authority, '@'); at >= 0 {
		userinfo := authority[:at]
		a.hosts = authority[at+1:]
		user, password, _ := strings.Cut(userinfo, ":")
		var err error
		if _, err = url.PathUnescape(user); err != nil {
			return a, errURLChars
		}
		if a.password, err = url.PathUnescape(password); err != nil {
			return a, errURLChars
		}
		a.user = user
	} else {
		a.hosts = authority
	}
	if err := checkHosts(a.hosts); err != nil {
		return a, err
	}
	database, err := url.PathUnescape(path)
	if err != nil || strings.Contains(path, "/") || strings.Contains(path, "@") {
		return a, errURLChars
	}
	a.database = database
	if a.scheme == "postgres" {
		err = a.parsePostgresQuery(query)
	} else if a.database != "" {
		err = a.parseMySQLQuery(query)
	}
	if err == nil && a.database == "" {
		err = errors.New("has no database name")
	}
	return a, err
}

var sslModes = []string{"DISABLED", "PREFERRED", "REQUIRED", "VERIFY_CA", "VERIFY_IDENTITY"}

// parseMySQLQuery validates the parameters that source/mysql supports. It opens no files.
func (a *address) parseMySQLQuery(query string) error {
	if strings.Contains(query, "@") {
		return errURLChars // the text before the @ may be part of a password
	}
	given := map[string]string{}
	for p := range strings.SplitSeq(query, "&") {
		if p == "" {
			continue
		}
		name, value, ok := strings.Cut(p, "=")
		text, err := url.QueryUnescape(value)
		_, duplicate := given[name]
		switch {
		case !ok || err != nil:
			return errors.New("has a malformed parameter")
		case !slices.Contains([]string{"ssl-mode", "ssl-ca", "ssl-cert", "ssl-key", "socket"}, name):
			return fmt.Errorf("has the unknown parameter %q; the parameters are ssl-mode, ssl-ca, ssl-cert, ssl-key and socket", name)
		case duplicate || text == "":
			return fmt.Errorf("has the parameter %s twice, or without a value", name)
		case name == "ssl-mode" && !slices.Contains(sslModes, strings.ToUpper(text)):
			return fmt.Errorf("has an invalid ssl-mode; use one of %s", strings.Join(sslModes, ", "))
		}
		given[name] = text
		a.query = append(a.query, p)
	}
	switch {
	case a.hosts == "" && given["socket"] == "":
		return errors.New("has no host")
	case (given["ssl-cert"] == "") != (given["ssl-key"] == ""):
		return errors.New("must set ssl-cert and ssl-key together")
	}
	return nil
}

// parsePostgresQuery keeps the libpq parameters, moving a password to a.password.
func (a *address) parsePostgresQuery(query string) error {
	host := false
	for p := range strings.SplitSeq(query, "&") {
		if p == "" {
			continue
		}
		name, value, ok := strings.Cut(p, "=")
		text, err := url.QueryUnescape(value)
		if !ok || err != nil {
			return errors.New("has a malformed parameter")
		}
		switch name {
		case "password":
			a.password = text
			continue
		case "dbname":
			a.database = text
		case "host", "hostaddr":
			host = true
		}
		a.query = append(a.query, p)
	}
	if a.hosts == "" && !host {
		return errors.New("has no host")
	}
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
	host = s
	if strings.HasPrefix(s, "[") {
		end := strings.IndexByte(s, ']')
		if end < 0 {
			return "", "", bad
		}
		host, s = s[1:end], s[end+1:]
		if s != "" && s[0] != ':' {
			return "", "", bad
		}
	} else if i := strings.IndexByte(s, ':'); i >= 0 {
		host, s = s[:i], s[i:]
	} else {
		s = ""
	}
	if host == "" || strings.ContainsAny(host, " \t/@\"") {
		return "", "", bad
	}
	if s != "" {
		port = s[1:]
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return "", "", bad
		}
	}
	return host, port, nil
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

// keyPassword matches the passphrase of a client key. It stays in the URL because
// that is the only way to pass it to the driver.
var keyPassword = regexp.MustCompile(`\bsslpassword=[^&]*`)
