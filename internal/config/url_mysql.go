package config

import (
	"errors"
	"fmt"
	"strings"
)

// mysqlClientParameters tune Connector/J, Go's driver or a Python driver. They affect neither TLS nor the choice of
// server, so they are dropped. Sessions use UTC and utf8mb4 whatever the application's do.
const mysqlClientParameters = `
	serverTimezone connectionTimeZone forceConnectionTimeZoneToSession preserveInstants timezone time_zone loc
	useTimezone useLegacyDatetimeCode useJDBCCompliantTimezoneShift zeroDateTimeBehavior parseTime tinyInt1isBit
	yearIsDateType useUnicode characterEncoding characterSetResults connectionCollation collation utf8mb4
	binary_prefix allowPublicKeyRetrieval allowNativePasswords allowMultiQueries multiStatements multipleStatements
	allowLoadLocalInfile local_infile autoReconnect autoReconnectForPools failOverReadOnly maxReconnects
	connectTimeout timeout readTimeout writeTimeout cachePrepStmts prepStmtCacheSize prepStmtCacheSqlLimit
	useServerPrepStmts cacheResultSetMetadata cacheServerConfiguration rewriteBatchedStatements useBulkStmts
	useLocalSessionState elideSetAutoCommits maintainTimeStats useCursorFetch defaultFetchSize interpolateParams
	clientFoundRows useAffectedRows columnsWithAlias checkConnLiveness rejectReadOnly maxAllowedPacket
	useCompression compress createDatabaseIfNotExist nullCatalogMeansCurrent nullDatabaseMeansCurrent
	useInformationSchema useOldAliasMetadataBehavior jdbcCompliantTruncation sessionVariables sql_mode autocommit
	permitMysqlScheme connectionAttributes profileSQL logger`

var (
	// mysqlSSLModes has MySQL's name for each tlsLevel, or "" if it has none.
	mysqlSSLModes = [...]string{tlsDisabled: "DISABLED", tlsPreferred: "PREFERRED",
		tlsRequired: "REQUIRED", tlsVerifyCA: "VERIFY_CA", tlsVerifyIdentity: "VERIFY_IDENTITY"}

	// mysqlNames maps parameters, in the form that foldName returns, to those of source/mysql.
	mysqlNames = map[string]string{
		"sslmode":       "ssl-mode",
		"sslca":         "ssl-ca",
		"sslrootcert":   "ssl-ca",
		"serversslcert": "ssl-ca",
		"sslcert":       "ssl-cert",
		"sslkey":        "ssl-key",
		"socket":        "socket",
		"unixsocket":    "socket",
		"socketpath":    "socket",
		"localsocket":   "socket",
		"user":          "user",
		"username":      "user",
		"password":      "password",
	}
)

// setMySQLParameters translates other drivers' parameters to those that source/mysql supports. It opens no files.
func (a *address) setMySQLParameters(params []parameter, d dialect) error {
	tls := mysqlTLS{verifiesByDefault: d == jdbcURL && a.scheme == "mariadb"}
	given := map[string]string{} // values by the names of source/mysql
	for i, p := range params {
		name := mysqlName(p, params)
		if name != "user" && name != "password" && strings.Contains(p.text, "@") {
			return errURLChars // the text before the @ may be part of a password
		}
		if name == "" { // a TLS switch, a parameter to drop, or an unknown one
			if err := tls.set(p, followsPassword(params, i)); err != nil {
				return err
			}
			continue
		}

		if _, duplicate := given[name]; duplicate || (p.value == "" && name != "password") {
			return fmt.Errorf("has the parameter %s twice, or without a value", name)
		}
		if err := a.setMySQLParameter(name, p, &tls); err != nil {
			return err
		}
		given[name] = p.value
	}

	level, err := tls.resolve(given["ssl-ca"] != "")
	switch {
	case err != nil:
		return err
	case a.hosts == "" && given["socket"] == "":
		return errNoHost
	case (given["ssl-cert"] == "") != (given["ssl-key"] == ""):
		return errors.New("must set ssl-cert and ssl-key together")
	}
	// Express the outcome of all TLS switches as one ssl-mode, unless the URL has it already.
	if !strings.EqualFold(given["ssl-mode"], mysqlSSLModes[level]) {
		a.replaceParameter("ssl-mode=", mysqlSSLModes[level])
	}
	return nil
}

// mysqlName returns the name that source/mysql has for p, which is one of params, or "" if it has none.
func mysqlName(p parameter, params []parameter) string {
	name := mysqlNames[foldName(p.name)]
	// Prisma, whose URLs have sslaccept, calls the CA sslcert. A client certificate would come with a key.
	if name == "ssl-cert" && hasParameter(params, "sslaccept") && !hasParameter(params, "ssl-key") {
		return "ssl-ca"
	}
	return name
}

// setMySQLParameter applies a parameter that source/mysql knows by the given name.
func (a *address) setMySQLParameter(name string, p parameter, tls *mysqlTLS) error {
	const ambiguous = "is ambiguous: it has one %s before the @ and another as a parameter"
	switch name {
	case "user":
		if a.user != "" && unescapeLeniently(a.user) != p.value {
			return fmt.Errorf(ambiguous, name)
		}
		a.user = escape(p.value)
		return nil
	case "password":
		if a.password != "" && a.password != p.value {
			return fmt.Errorf(ambiguous, name)
		}
		a.password = p.value
		return nil
	case "ssl-mode":
		tls.mode = tlsLevels[foldName(p.value)]
		tls.modeBy = p.name
		if mysqlSSLModes[tls.mode] == "" {
			return errors.New("has an invalid ssl-mode; use one of DISABLED, PREFERRED, REQUIRED, VERIFY_CA, VERIFY_IDENTITY")
		}
	}
	// Every parameter but the credentials stays in the query, under its new name.
	_, encoded, _ := strings.Cut(p.text, "=")
	a.query = append(a.query, name+"="+encoded)
	return nil
}

// mysqlTLS collects the switches that drivers have in place of ssl-mode.
type mysqlTLS struct {
	tlsRequest
	verifiesByDefault bool   // useSSL=true verifies the server, as in MariaDB Connector/J
	trustServer       bool   // trustServerCertificate=true, which cancels verifiesByDefault
	offBy             string // the switch that turns TLS off
}

// set handles a parameter that source/mysql has no synonym for: it records a TLS switch, drops a harmless parameter,
// and refuses any other. If afterPassword is set, the name may be the rest of a password, so no error quotes an unknown
// one.
func (t *mysqlTLS) set(p parameter, afterPassword bool) (err error) {
	on, isBool := parseBool(p.value)
	off := isBool && !on
	switch {
	case p.isOneOf(poolParameters), p.isOneOf(mysqlClientParameters): // dropped
	case p.isOneOf("useSSL ssl tls") && off, p.isOneOf("ssl_disabled") && on:
		t.offBy = p.name
	case p.isOneOf("ssl_disabled"):
		_, err = p.boolean()
	case p.isOneOf("useSSL requireSSL"):
		err = t.atLeastIf(tlsRequired, p)
	case p.isOneOf("ssl tls"):
		err = t.setNamedMode(p, on)
	case p.isOneOf("verifyServerCertificate ssl_verify_cert"):
		err = t.atLeastIf(tlsVerifyCA, p)
	case p.isOneOf("ssl_verify_identity ssl_check_hostname sslverify"):
		err = t.atLeastIf(tlsVerifyIdentity, p)
	case p.isOneOf("trustServerCertificate"):
		t.trustServer, err = p.boolean()
	case p.isOneOf("sslaccept"):
		err = t.accept(p)
	case p.isOneOf("enabledTLSProtocols tlsVersions") && strings.Contains(p.value, "1.2"):
		// Dropped, because it allows TLS 1.2, which is outboxd's minimum.
	case afterPassword:
		err = errAfterPassword
	case strings.Contains(strings.ToLower(p.name), "store"):
		err = fmt.Errorf("has the parameter %q, but outboxd reads no Java key stores; export PEM files and set ssl-ca, ssl-cert and ssl-key", p.name)
	default:
		err = fmt.Errorf("has the unknown parameter %q; the parameters are ssl-mode, ssl-ca, ssl-cert, ssl-key and socket", p.name)
	}
	return err
}

// setNamedMode handles Go's tls and Node's ssl, which verify the server if they are true.
func (t *mysqlTLS) setNamedMode(p parameter, on bool) error {
	value := foldName(strings.ReplaceAll(p.value, " ", ""))
	switch {
	case on, value == `{"rejectunauthorized":true}`:
		t.atLeast(tlsVerifyIdentity, p)
	case value == `{"rejectunauthorized":false}`:
		t.atLeast(tlsRequired, p)
	case tlsLevels[value] >= tlsPreferred:
		t.atLeast(tlsLevels[value], p)
	default:
		return fmt.Errorf("has a %s parameter that refers to settings in the application; replace it with ssl-mode and ssl-ca", p.name)
	}
	return nil
}

// resolve returns the level that satisfies every parameter.
func (t *mysqlTLS) resolve(hasCA bool) (tlsLevel, error) {
	switch {
	case t.mode != tlsUnspecified:
		// In the drivers, an explicit ssl-mode overrides a switch that turns TLS off, and their defaults.
	case t.offBy != "":
		t.mode = tlsDisabled
		t.modeBy = t.offBy
	case t.minimum == tlsRequired && t.verifiesByDefault && !t.trustServer:
		t.minimum = tlsVerifyIdentity
	case t.minimum != tlsUnspecified && hasCA: // ssl-ca alone verifies the server, and a switch must not weaken that
		t.minimum = max(t.minimum, tlsVerifyCA)
	}
	return t.level()
}
