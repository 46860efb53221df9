package debezium

import (
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strings"
)

// plainTable matches a literal schema.table name, as opposed to a pattern.
var plainTable = regexp.MustCompile(`^[A-Za-z0-9_$-]+\.[A-Za-z0-9_$-]+$`)

// tables returns the connector's outbox tables. routed reports whether a table goes through the router.
func (i *Import) tables(routed func(table string) bool) (tables []string) {
	option := "table.include.list"
	if i.options[option] == "" && i.options["table.whitelist"] != "" { // before Debezium 1.3
		option = "table.whitelist"
	}
	for t := range strings.SplitSeq(i.take(option, ""), ",") {
		switch t = strings.ReplaceAll(strings.TrimSpace(t), `\.`, "."); {
		case !plainTable.MatchString(t):
			i.reject(option, fmt.Sprintf("%q is a pattern or has no schema: list each outbox table in OUTBOXD_TABLES", t))
		case !routed(t):
			i.reject(option, fmt.Sprintf("changes to %s do not go through the router: remove it, and keep a separate connector for it with its own slot or server ID", t))
		default:
			tables = append(tables, t)
		}
	}
	return tables
}

func (i *Import) importSource(tables []string) {
	if i.options["database.hostname"] == "" {
		i.reject("database.hostname", "is required")
	}
	host, database, port := i.take("database.hostname", ""), i.take("database.dbname", ""), "3306"
	if i.Kind == "postgres" {
		port = "5432"
	} else if database == "" && len(tables) > 0 {
		database, _, _ = strings.Cut(tables[0], ".")
	}
	u := url.URL{Scheme: i.Kind, Host: net.JoinHostPort(host, i.take("database.port", port)), Path: "/" + database}
	q := url.Values{}
	if i.Kind == "postgres" {
		for _, p := range []string{"sslmode", "sslrootcert", "sslcert", "sslkey"} {
			if v := i.take("database."+p, ""); v != "" {
				q.Set(p, v)
			}
		}
	} else if mode := i.take("database.ssl.mode", ""); mode != "" {
		q.Set("ssl-mode", strings.ToUpper(mode))
	}
	u.RawQuery = q.Encode()
	i.set("SOURCE_URL", u.String())
	i.set("SOURCE_USER", i.takeCredential("database.user"))
	i.set("SOURCE_PASSWORD", i.takeCredential("database.password"))
	if i.Kind != "postgres" {
		i.set("TABLES", strings.Join(tables, ","))
		i.set("MYSQL_SERVER_ID", i.take("database.server.id", ""))
		i.set("START", "resume")
		return
	}
	for n, t := range tables {
		if schema, name, _ := strings.Cut(t, "."); strings.ToLower(t) != t {
			tables[n] = fmt.Sprintf("%q.%q", schema, name)
		}
	}
	i.set("TABLES", strings.Join(tables, ","))
	i.importSlot()
}

func (i *Import) importSlot() {
	if plugin := i.take("plugin.name", "decoderbufs"); plugin != "pgoutput" {
		// The slot and publication cannot be reused, so outboxd derives new names.
		for _, option := range []string{"slot.name", "publication.name"} {
			i.take(option, "")
		}
		i.reject("plugin.name", fmt.Sprintf("is %s (Debezium's default is decoderbufs), but outboxd reads only pgoutput and needs a new slot: pause writes to the outbox, let Debezium catch up, stop it, and run `outboxd setup --start now` with the env file that --out writes; then resume writes and start `outboxd run`", plugin))
		return
	}
	i.DriverAdvancesSlot = i.options["lsn.flush.mode"] == "connector_and_driver"
	i.set("POSTGRES_SLOT", i.take("slot.name", "debezium"))
	i.set("POSTGRES_PUBLICATION", i.take("publication.name", "dbz_publication"))
	if i.takeBool("slot.failover", false) {
		i.set("POSTGRES_FAILOVER_SLOT", "true")
	}
}

// takeCredential is like take, for a credential. A reference is not an error, because the credential can be supplied separately.
func (i *Import) takeCredential(option string) string {
	if i.isReference[option] {
		i.ignore(option, "is a reference, which outboxd does not resolve: set OUTBOXD_SOURCE_USER, and OUTBOXD_SOURCE_PASSWORD or OUTBOXD_SOURCE_PASSWORD_FILE")
		return ""
	}
	return i.take(option, "")
}

// importProducer imports the Kafka producer options.
func (i *Import) importProducer() {
	brokers := ""
	for _, option := range []string{"producer.override.bootstrap.servers", "schema.history.internal.kafka.bootstrap.servers", "database.history.kafka.bootstrap.servers"} {
		if brokers == "" && !i.isReference[option] {
			brokers = i.take(option, "")
		}
	}
	if i.set("KAFKA_BROKERS", brokers); brokers == "" {
		i.ignore("bootstrap.servers", "is set on the worker, not in this file: set OUTBOXD_KAFKA_BROKERS")
	}
	i.set("KAFKA_MAX_MESSAGE_BYTES", i.take("producer.override.max.request.size", ""))
	i.set("KAFKA_COMPRESSION", i.take("producer.override.compression.type", ""))
	switch i.take("exactly.once.support", "") {
	case "required":
		i.set("DELIVERY", "exactly-once")
	case "requested":
		i.ignore("exactly.once.support", "depends on the worker's configuration: to enable it, set OUTBOXD_DELIVERY=exactly-once")
	}
}
