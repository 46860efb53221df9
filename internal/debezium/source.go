package debezium

import (
	"cmp"
	"net"
	"net/url"
	"strconv"
	"strings"
)

// importSource imports the database connection and the tables.
func (i *Import) importSource(tables []table) {
	i.importURL(tables)
	const advice = "set OUTBOXD_SOURCE_USER, and OUTBOXD_SOURCE_PASSWORD or OUTBOXD_SOURCE_PASSWORD_FILE"
	i.options["database.user"] = strings.TrimSpace(i.options["database.user"])
	i.importCredential("SOURCE_USER", "database.user", advice)
	i.importCredential("SOURCE_PASSWORD", "database.password", advice)
	if !i.has("database.user") {
		i.deferSetting("SOURCE_USER", "user")
		i.warn("database.user", "is not set: "+advice)
	}
	i.importTables(tables)
	if i.Kind == "postgres" {
		i.importSlot()
		return
	}
	i.copyOption("MYSQL_SERVER_ID", "database.server.id", "")
	i.set("START", "resume")
}

func (i *Import) importURL(tables []table) {
	if !i.has("database.hostname") {
		i.reject("database.hostname", "is required: pass "+setFlag("database.hostname", "HOST"))
	}
	host, database := strings.Trim(i.take("database.hostname", ""), "[]"), i.take("database.dbname", "")
	var port string
	var query url.Values
	from := []string{"database.hostname", "database.port", "database.dbname"}
	if i.Kind == "postgres" {
		port, query = i.take("database.port", "5432"), i.postgresTLS(&from)
	} else {
		port, query = i.take("database.port", "3306"), i.mysqlTLS(&from)
		if database == "" && len(tables) > 0 {
			database, _, _ = strings.Cut(tables[0].name, ".")
		}
		if strings.Contains(database, "*") { // it only names the connector
			database = "tenants"
		}
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		i.reject("database.port", "is not a port number")
	}
	if database == "" {
		i.deferSetting("SOURCE_URL", i.Kind+"://localhost/database")
		i.warn("database.dbname", "is not set: pass it with --set, or set OUTBOXD_SOURCE_URL")
		return
	}
	u := url.URL{Scheme: i.Kind, Host: net.JoinHostPort(host, port), Path: "/" + database, RawQuery: query.Encode()}
	text := u.String()
	if i.anyUnresolved(from) { // keep the placeholders legible
		parameters, _ := url.QueryUnescape(u.RawQuery)
		text = strings.TrimSuffix(i.Kind+"://"+host+":"+port+u.Path+"?"+parameters, "?")
	}
	i.set("SOURCE_URL", text, from...)
}

// postgresTLS returns the URL's TLS parameters, and appends the options that they come from.
func (i *Import) postgresTLS(from *[]string) url.Values {
	query := url.Values{}
	for _, parameter := range []string{"sslmode", "sslrootcert", "sslcert", "sslkey"} {
		option := i.first("database."+parameter, "driver."+parameter)
		if !i.has(option) {
			continue
		}
		*from = append(*from, option)
		value := i.take(option, "")
		switch {
		case i.unresolved[option]:
		case parameter == "sslmode":
			value = i.takeChoice(option, "prefer", "disable", "allow", "require", "verify-ca", "verify-full")
		case parameter == "sslkey" && !strings.HasSuffix(value, ".pem"):
			i.warn(option, "outboxd reads PEM, while the JDBC driver reads DER: convert the key with `openssl pkey -inform DER -in FILE -out key.pem`")
		}
		query.Set(parameter, value)
	}
	return query
}

// mariaDBSSLModes maps the MariaDB connector's modes to MySQL's.
var mariaDBSSLModes = map[string]string{"disable": "disabled", "trust": "required", "verify-ca": "verify_ca", "verify-full": "verify_identity"}

// mysqlTLS is like postgresTLS.
func (i *Import) mysqlTLS(from *[]string) url.Values {
	const option = "database.ssl.mode"
	if !i.has(option) {
		return nil
	}
	*from = append(*from, option)
	mode := i.take(option, "")
	if !i.unresolved[option] {
		mode = i.takeChoice(option, "preferred", "disabled", "required", "verify_ca", "verify_identity", "disable", "trust", "verify-ca", "verify-full")
		mode = strings.ToUpper(cmp.Or(mariaDBSSLModes[mode], mode))
	}
	return url.Values{"ssl-mode": {mode}}
}
