package debezium

import (
	"cmp"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/internal/config"
)

// importSource imports the database connection and the tables.
func (tr *translator) importSource(tables []table) {
	tr.importURL(tables)

	const advice = "set OUTBOXD_SOURCE_USER, and OUTBOXD_SOURCE_PASSWORD or OUTBOXD_SOURCE_PASSWORD_FILE"
	tr.options["database.user"] = strings.TrimSpace(tr.options["database.user"])
	tr.importCredential("SOURCE_USER", "database.user", advice)
	tr.importCredential("SOURCE_PASSWORD", "database.password", advice)
	if !tr.has("database.user") {
		tr.deferSetting("SOURCE_USER", "user")
		tr.warnf("database.user", "is not set: %s", advice)
	}

	tr.importTables(tables)
	if tr.result.Kind == "postgres" {
		tr.importSlot()
		return
	}
	tr.copyOption("MYSQL_SERVER_ID", "database.server.id", "")
	tr.set("START", "resume")
}

// importURL sets OUTBOXD_SOURCE_URL.
func (tr *translator) importURL(tables []table) {
	if !tr.has("database.hostname") {
		tr.rejectf("database.hostname", "is required: pass %s", setFlag("database.hostname", "HOST"))
	}

	host := strings.Trim(tr.take("database.hostname", ""), "[]")
	database := tr.take("database.dbname", "")
	var port string
	var query url.Values
	from := []string{"database.hostname", "database.port", "database.dbname"} // the options that the URL comes from
	if tr.result.Kind == "postgres" {
		port = tr.take("database.port", "5432")
		query = tr.postgresTLS(&from)
	} else {
		port = tr.take("database.port", "3306")
		query = tr.mysqlTLS(&from)
		if database == "" && len(tables) > 0 {
			database, _, _ = strings.Cut(tables[0].name, ".")
		}
		// A pattern such as tenant_* cannot be the URL's database. That database then serves only to name the
		// connector, so any name will do.
		if strings.Contains(database, "*") {
			database = "tenants"
		}
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		tr.reject("database.port", "is not a port number")
	}

	if database == "" {
		tr.deferSetting("SOURCE_URL", tr.result.Kind+"://localhost/database")
		tr.warn("database.dbname", "is not set: pass it with --set, or set OUTBOXD_SOURCE_URL")
		return
	}

	u := url.URL{
		Scheme:   tr.result.Kind,
		Host:     net.JoinHostPort(host, port),
		Path:     "/" + database,
		RawQuery: query.Encode(),
	}
	text := u.String()
	if tr.anyUnresolved(from) { // u.String has percent-encoded the placeholders, so build the URL without that
		parameters, _ := url.QueryUnescape(u.RawQuery)
		text = strings.TrimSuffix(tr.result.Kind+"://"+host+":"+port+u.Path+"?"+parameters, "?")
	}
	tr.set("SOURCE_URL", text, from...)
}

// postgresTLS returns the URL's TLS parameters, and appends the options that they come from to *from.
func (tr *translator) postgresTLS(from *[]string) url.Values {
	query := url.Values{}
	for _, parameter := range []string{"sslmode", "sslrootcert", "sslcert", "sslkey"} {
		option := tr.first("database."+parameter, "driver."+parameter)
		if !tr.has(option) {
			continue
		}
		*from = append(*from, option)
		value := tr.take(option, "")
		switch {
		case tr.unresolved[option]: // a placeholder cannot be checked
		case parameter == "sslmode":
			value = tr.takeChoice(option, "prefer", "disable", "allow", "require", "verify-ca", "verify-full")
		case parameter == "sslkey" && !strings.HasSuffix(value, ".pem"):
			tr.warn(option, "outboxd reads PEM, while the JDBC driver reads DER: convert the key with `openssl pkey -inform DER -in FILE -out key.pem`")
		}
		query.Set(parameter, value)
	}
	return query
}

// mariaDBSSLModes maps the MariaDB connector's modes to MySQL's.
var mariaDBSSLModes = map[string]string{
	"disable":     "disabled",
	"trust":       "required",
	"verify-ca":   "verify_ca",
	"verify-full": "verify_identity",
}

// mysqlTLS is like postgresTLS.
func (tr *translator) mysqlTLS(from *[]string) url.Values {
	const option = "database.ssl.mode"
	if !tr.has(option) {
		return nil
	}
	*from = append(*from, option)
	mode := tr.take(option, "")
	if !tr.unresolved[option] {
		mode = tr.takeChoice(option,
			"preferred", "disabled", "required", "verify_ca", "verify_identity", // MySQL
			"disable", "trust", "verify-ca", "verify-full") // MariaDB
		mode = strings.ToUpper(cmp.Or(mariaDBSSLModes[mode], mode))
	}
	return url.Values{"ssl-mode": {mode}}
}

// importSlot imports the Postgres replication slot and publication.
func (tr *translator) importSlot() {
	if tr.takeBool("slot.drop.on.stop", false) {
		tr.reject("slot.drop.on.stop", "is true, so stopping the connector, the first step of the cutover, drops the slot and loses the position. "+
			"Reconfiguring the connector drops it too: pause writes to the outbox, let the connector catch up, set the option to false, and resume writes once it is running again")
	}

	tr.result.DriverAdvancesSlot = tr.is("lsn.flush.mode", "connector_and_driver")
	plugin := tr.takeChoice("plugin.name",
		"decoderbufs", "pgoutput", "wal2json", "wal2json_rds", "wal2json_streaming", "wal2json_rds_streaming")
	// outboxd takes over a slot that uses pgoutput. Another plugin needs a cutover, which is a move to a new slot. If
	// the option was refused, the plugin is unknown, and no cutover is planned.
	if plugin == "pgoutput" || tr.isRejected("plugin.name") {
		tr.copyOption("POSTGRES_SLOT", "slot.name", "debezium")
		tr.copyOption("POSTGRES_PUBLICATION", "publication.name", "dbz_publication")
	} else {
		tr.result.Cutover = &Cutover{Plugin: plugin, Slot: tr.take("slot.name", "debezium")}
		for _, s := range tr.result.Cutover.Settings(tr.outboxdName()) {
			tr.set(strings.TrimPrefix(s.Name, config.Prefix), s.Value, "plugin.name")
		}
		tr.recordUsed("publication.") // the warning below covers all options with this prefix
		tr.warnf("plugin.name", "is %s, but outboxd reads only pgoutput: the cutover goes through a new slot, which --prepare creates", plugin)
	}

	if tr.takeBool("slot.failover", false) {
		tr.set("POSTGRES_FAILOVER_SLOT", "true", "slot.failover")
	}
}
