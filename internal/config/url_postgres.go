package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// postgresClientParameters tune libpq or pgJDBC. They affect neither security nor the choice of server, so they are
// dropped.
const postgresClientParameters = `
	keepalives keepalives_idle keepalives_interval keepalives_count fallback_application_name sslcompression
	load_balance_hosts uselibpqcompat binary_parameters assumeMinServerVersion autosave binaryTransfer
	cancelSignalTimeout cleanupSavepoints defaultRowFetchSize escapeSyntaxCallMode hostRecheckSeconds loggerFile
	loggerLevel loginTimeout logServerErrorDetail logUnclosedConnections preferQueryMode
	preparedStatementCacheQueries preparedStatementCacheSizeMiB prepareThreshold readOnly readOnlyMode
	receiveBufferSize reWriteBatchedInserts sendBufferSize sslResponseTimeout stringtype
	autoReconnect characterEncoding serverTimezone useUnicode` // the last line is MySQL's, which pgJDBC ignores

// isPostgresClientSetting reports whether p only tunes the application's driver or its connection pool.
func (p parameter) isPostgresClientSetting() bool {
	return p.isOneOf(poolParameters) || p.isOneOf(postgresClientParameters)
}

var (
	// postgresSSLModes has libpq's name for each tlsLevel.
	postgresSSLModes = [...]string{tlsDisabled: "disable", tlsAllowed: "allow", tlsPreferred: "prefer",
		tlsRequired: "require", tlsVerifyCA: "verify-ca", tlsVerifyIdentity: "verify-full"}

	// libpqNames maps other drivers' parameters, in lower case, to libpq's.
	libpqNames = map[string]string{
		"applicationname": "application_name", "channelbinding": "channel_binding", "connecttimeout": "connect_timeout",
		"sslcert": "sslcert", "sslkey": "sslkey", "sslrootcert": "sslrootcert", "sslpassword": "sslpassword",
		"sslnegotiation": "sslnegotiation", "user": "user", "username": "user",
	}

	// secretParameter matches a name that is no server setting, and whose value must not be displayed.
	secretParameter = regexp.MustCompile(`(?i)^[^.]*(password|passwd|\bpass|pwd|secret|token|api_?key)$`)
)

// setPostgresParameters translates other drivers' parameters to libpq's. It keeps those that it does not know,
// because they may be server settings. If one is not, the server refuses the connection and names it.
func (a *address) setPostgresParameters(params []parameter, d dialect) error {
	var tls tlsRequest
	for i := range params {
		if err := a.setPostgresParameter(params, i, d, &tls); err != nil {
			return err
		}
	}

	level, err := tls.level()
	if err != nil {
		return err
	}
	if level != tls.mode { // another parameter, such as ssl=true, demands more than sslmode does
		a.replaceParameter("sslmode=", postgresSSLModes[level])
	}
	if a.hosts == "" && !hasParameter(params, "host hostaddr") {
		return errNoHost
	}
	return nil
}

// setPostgresParameter applies params[i]. The meaning of some parameters depends on which others are present.
func (a *address) setPostgresParameter(params []parameter, i int, d dialect, tls *tlsRequest) error {
	p := params[i]
	if libpqName := libpqNames[strings.ToLower(p.name)]; libpqName != "" && libpqName != p.name {
		p = newParameter(libpqName, p.value)
	}
	name := strings.ToLower(p.name)
	has := func(names string) bool { return hasParameter(params, names) }

	// Prisma, whose URLs have sslaccept, calls the CA sslcert. A client certificate would come with a key.
	prismaWithoutKey := has("sslaccept") && !has("sslkey sslrootcert")
	// pgJDBC passes on no server settings, so an unknown name after the password is probably a piece of it.
	afterJDBCPassword := d == jdbcURL && followsPassword(params, i)

	switch {
	case name == "password":
		a.password = p.value
	case name == "user" && d != nativeURL:
		a.user = escape(p.value)
	case name == "schema":
		a.schema = p.value
	case name == "currentschema":
		a.schema = soleSchema(p.value)
	case name == "targetservertype":
		return a.setServerType(p)

	// Encryption.
	case p.isOneOf("sslmode"):
		return a.setSSLMode(tls, p)
	case p.text == "ssl=true" && d == nativeURL: // libpq's synonym of sslmode=require
		a.query = append(a.query, p.text)
	case p.isOneOf("ssl useSSL requiressl"):
		if tlsLevels[foldName(p.value)] != tlsUnspecified { // a mode, as in asyncpg's ssl=require
			return a.setSSLMode(tls, p)
		}
		if d == jdbcURL && !has("sslmode sslfactory") { // pgJDBC then verifies the server
			return tls.atLeastIf(tlsVerifyIdentity, p)
		}
		return tls.atLeastIf(tlsRequired, p)
	case name == "sslfactory":
		factoryDecides := has("ssl") && !has("sslmode")
		return checkSSLFactory(tls, p, factoryDecides)
	case name == "sslaccept":
		return tls.accept(p)
	case name == "sslcert" && prismaWithoutKey:
		a.query = append(a.query, newParameter("sslrootcert", p.value).text)
	case name == "gssencmode" && tlsLevels[foldName(p.value)] >= tlsRequired:
		return errors.New("requires GSSAPI encryption, which outboxd does not support; use sslmode=verify-full")

	// Any other parameter is dropped, refused because displaying it could reveal a secret, or passed on.
	case name == "gssencmode", p.isPostgresClientSetting():
		return nil
	case name != "sslpassword" && secretParameter.MatchString(name):
		return fmt.Errorf("has the unknown parameter %q", p.name)
	case afterJDBCPassword && !p.isOneOf(libpqKeywords):
		return errAfterPassword
	default:
		if p.name == "dbname" {
			a.database = p.value
		}
		a.query = append(a.query, p.text)
	}
	return nil
}

func (a *address) setSSLMode(tls *tlsRequest, p parameter) error {
	tls.mode = tlsLevels[foldName(p.value)]
	tls.modeBy = p.name
	if tls.mode == tlsUnspecified && p.value != "" {
		return fmt.Errorf("has an invalid sslmode; use one of %s", strings.Join(postgresSSLModes[tlsDisabled:], ", "))
	}
	a.query = append(a.query, "sslmode="+postgresSSLModes[tls.mode])
	return nil
}

// checkSSLFactory accepts the socket factories of pgJDBC that have an equivalent, and raises tls to the level that the
// factory demands. decides is set if the URL has ssl but no sslmode, so that the factory determines whether the server
// is verified.
func checkSSLFactory(tls *tlsRequest, p parameter, decides bool) error {
	switch strings.TrimPrefix(p.value, "org.postgresql.ssl.") {
	case "NonValidatingFactory": // demands nothing
	case "DefaultJavaSSLFactory":
		tls.atLeast(tlsVerifyCA, p)
		if decides {
			tls.atLeast(tlsVerifyIdentity, p)
		}
	case "LibPQFactory", "jdbc4.LibPQFactory":
		if decides {
			tls.atLeast(tlsVerifyIdentity, p)
		}
	default:
		return errors.New("has an sslfactory that only Java can use; replace it with sslmode and sslrootcert")
	}
	return nil
}

// setServerType translates pgJDBC's targetServerType.
func (a *address) setServerType(p parameter) error {
	switch strings.ToLower(p.value) {
	case "primary", "master":
		a.query = append(a.query, "target_session_attrs=primary")
	case "any", "preferprimary":
	default:
		return fmt.Errorf("has a %s that is not primary, but outboxd must read from the primary", p.name)
	}
	return nil
}

// soleSchema returns the schema of a search path that has exactly one, and otherwise "".
func soleSchema(searchPath string) string {
	name, _, rest, err := parseIdentifier(searchPath, identifierRulesFor(Source{}))
	if err != nil {
		return ""
	}
	if strings.TrimSpace(rest) != "" || name == "$user" { // the server replaces $user with the role's name
		return ""
	}
	return name
}
