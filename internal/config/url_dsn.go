package config

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
)

var (
	keywordStart = regexp.MustCompile(`^[A-Za-z_]+\s*=`)
	// keywordPair matches one setting of a libpq connection string. Its groups are the name, the space after the =, a
	// value in single quotes, and a value without quotes. In both forms a backslash escapes the next character.
	keywordPair = regexp.MustCompile(`(?s)^([A-Za-z_][\w.]*)\s*=(\s*)(?:'((?:[^'\\]|\\.)*)'|((?:[^\s'\\]|\\.)(?:[^\s\\]|\\.)*)|$)\s*`)
	backslash   = regexp.MustCompile(`(?s)\\(.)`)
	// semicolonForm matches the connection strings of ADO.NET, ODBC and PDO.
	semicolonForm = regexp.MustCompile(`(?i);\s*(host|server|port|database|dbname|user|username|user id|uid|password|pwd)\s*=`)

	// goDSN matches [user[:password]@]tcp(address)/database[?parameters].
	goDSN = regexp.MustCompile(`(?s)^(?:(.*)@)?(tcp[46]?|unix|)\(([^()]*)\)/([^?/]*)(?:\?(.*))?$`)

	errNotKeywords = errors.New("is not a list of key=value: put a value that has spaces in single quotes, and write a quote in it as \\'")
	errSemicolons  = errors.New("is a connection string with semicolons, as in .NET or PDO; write it as a URL")
)

// libpqKeywords may follow an unquoted password. Any other word there could be the rest of the password.
const libpqKeywords = `host hostaddr port dbname user passfile options application_name connect_timeout client_encoding
	target_session_attrs channel_binding require_auth service gssencmode search_path timezone
	sslmode sslcert sslkey sslrootcert sslpassword sslsni sslnegotiation sslcertmode`

// parseKeywords parses a libpq connection string such as "host=db dbname=shop".
func (a *address) parseKeywords(s string) error {
	settings, err := splitKeywords(s)
	if err != nil {
		return err
	}
	a.scheme = "postgres"

	// The host, the port and the database have their own places in a URL. The other settings become its parameters.
	var host, hostaddr, port string
	var params []parameter
	for _, p := range settings {
		switch strings.ToLower(p.name) {
		case "host":
			host = p.value
		case "hostaddr":
			hostaddr = p.value
		case "port":
			port = p.value
		case "dbname", "database":
			a.database = p.value
			a.path = escape(p.value)
		default:
			params = append(params, p)
		}
	}

	switch {
	case host != "" && hostaddr != "":
		return errors.New("has both host and hostaddr; keep one of them")
	case strings.Contains(a.database, "://"):
		return errors.New("has a URL as its dbname; use the URL alone")
	case strings.HasPrefix(host, "/"): // the directory of a socket
		params = append(params, newParameter("host", host))
		if port != "" {
			params = append(params, newParameter("port", port))
		}
	default:
		a.hosts, err = joinHosts(cmp.Or(host, hostaddr), port)
		if err != nil {
			return err
		}
	}
	return a.setPostgresParameters(params, otherDriver)
}

// splitKeywords returns the settings of a libpq connection string. It refuses text that was probably meant otherwise:
// in "password=my pass=word", a piece of the password would become a setting, and be displayed.
func splitKeywords(s string) ([]parameter, error) {
	var params []parameter
	afterBarePassword := false
	for s != "" {
		m := keywordPair.FindStringSubmatch(s)
		if m == nil {
			return nil, errNotKeywords
		}
		pair, name, space, quoted, bare := m[0], m[1], m[2], m[3], m[4] // pair includes the spaces that follow it
		s = s[len(pair):]

		if quoted != "" && strings.HasSuffix(pair, "'") && s != "" { // no space follows the quote, as in password='it's'
			return nil, errNotKeywords
		}

		p := newParameter(name, backslash.ReplaceAllString(quoted+bare, "$1")) // one of the two is empty
		isPassword := p.isOneOf("password sslpassword")
		endsInSeparator := !isPassword && strings.HasSuffix(bare, ";")
		known := p.isOneOf(libpqKeywords+" password") || p.isPostgresClientSetting()
		switch {
		case semicolonForm.MatchString(bare), endsInSeparator:
			return nil, errSemicolons
		case afterBarePassword && !known:
			return nil, errors.New("has an unknown key after the password: put the password in single quotes")
		case space != "" && keywordStart.MatchString(bare): // libpq would take the next setting as the value
			return nil, fmt.Errorf("has no value for %s; write %s='' or remove it", name, name)
		}
		params = append(params, p)
		afterBarePassword = isPassword && bare != ""
	}
	return params, nil
}

// joinHosts combines libpq's lists of hosts and ports. A single port applies to every host.
func joinHosts(hostList, portList string) (string, error) {
	if hostList == "" {
		return "", errNoHost
	}
	hosts := strings.Split(hostList, ",")
	ports := strings.Split(portList, ",")
	if len(ports) > 1 && len(ports) != len(hosts) {
		return "", fmt.Errorf("has %d ports for %d hosts", len(ports), len(hosts))
	}
	for i, host := range hosts {
		if strings.Count(host, ":") > 1 { // IPv6
			hosts[i] = "[" + host + "]"
		}
		if port := ports[i%len(ports)]; port != "" {
			hosts[i] += ":" + port
		}
	}
	joined := strings.Join(hosts, ",")
	return joined, checkHosts(joined)
}

// parseGoDSN parses a DSN of go-sql-driver/mysql, which must match goDSN. The caller supplies setUserinfo, because the
// user and password are percent-encoded only if the DSN follows a scheme.
func (a *address) parseGoDSN(s string, setUserinfo func(string) error) error {
	m := goDSN.FindStringSubmatch(s)
	userinfo, network, addr, database, query := m[1], m[2], m[3], m[4], m[5]

	if err := setUserinfo(userinfo); err != nil {
		return err
	}
	var err error
	a.database, err = url.PathUnescape(database)
	if err != nil {
		return errors.New("has a malformed database name")
	}
	a.path = escape(a.database)

	params, err := parseQuery(query, otherDriver)
	if err != nil {
		return err
	}
	if network == "unix" {
		params = append(params, newParameter("socket", addr))
	} else {
		a.hosts = addr
	}
	return cmp.Or(checkHosts(a.hosts), a.setMySQLParameters(params, otherDriver))
}

// unknownForm explains why s is in none of the forms that parseURL accepts.
func unknownForm(s string) error {
	switch {
	case semicolonForm.MatchString(s):
		return errSemicolons
	case strings.Contains(s, "@/"):
		return errors.New("is a Go MySQL DSN without an address; add tcp(host:port) after the @")
	case strings.HasPrefix(strings.ToLower(s), "jdbc:"):
		return errors.New("is a JDBC URL without //host")
	}
	return errors.New("is not a URL: it must start with postgres:// or mysql://")
}
