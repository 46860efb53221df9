package debezium

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/outboxd/outboxd/internal/config"
)

// An optionGroup gives one reason for all options that start with one of its prefixes.
type optionGroup struct {
	prefixes string // separated by spaces
	reason   string
}

// reasonFor returns the reason of the first group that matches option, or "".
func reasonFor(groups []optionGroup, option string) string {
	for _, g := range groups {
		if hasAnyPrefix(option, g.prefixes) {
			return g.reason
		}
	}
	return ""
}

// unsupported lists the options that change what is published or how the database is accessed.
var unsupported = []optionGroup{
	{
		"converters post.processors column.mask. column.truncate.",
		"modifies columns before routing, but outboxd publishes the stored values",
	},
	{
		"table.exclude.list table.blacklist",
		"exclusion lists are not supported: list each outbox table in OUTBOXD_TABLES",
	},
	{
		"message.prefix.include.list",
		"captures logical decoding messages: to publish them as events, set OUTBOXD_POSTGRES_MESSAGE_PREFIX",
	},
	{
		"database.connection.factory.class",
		"uses custom authentication: outboxd supports passwords and client certificates",
	},
	{"database.sslpassword", "the client key has a passphrase: provide a key without one"},
	{"database.sslfactory", "is a Java class: use sslmode, sslrootcert, sslcert and sslkey in OUTBOXD_SOURCE_URL"},
	{
		"database.ssl.keystore database.ssl.truststore",
		"is a Java key store: pass PEM files as ssl-ca, ssl-cert and ssl-key in OUTBOXD_SOURCE_URL",
	},
	{
		"quarkus.datasource.",
		"is a Quarkus datasource: use debezium.source.database.hostname, .port, .user, .password and .dbname instead",
	},
}

// unneeded lists the options that outboxd can safely ignore. Longer prefixes come before shorter ones that overlap.
var unneeded = []optionGroup{
	{"table.whitelist", "table.include.list takes precedence"},
	{"database.server.name", "topic.prefix replaced it"},
	{"tasks.max task.id", "outboxd also reads the log with a single task"},
	{"config.action.reload connector.plugin. executor.", "applies only to Kafka Connect"},
	{"key.converter. value.converter. header.converter.", "is not needed to produce the same output"},
	{
		"snapshot.",
		"the import resumes from the connector's position; for an initial snapshot, set OUTBOXD_START=snapshot",
	},
	{"incremental.snapshot. legacy.snapshot. streaming.delay.ms", "the import resumes from the connector's position"},
	{"schema.history. database.history. include.schema.", "outboxd keeps no schema history"},
	{"ddl. table.ignore.builtin resolve.create.table.", "outboxd does not parse DDL"},
	{"include.query", "outboxd does not read SQL statements"},
	{
		"database.include.list database.exclude.list database.whitelist database.blacklist schema.include.list schema.exclude.list schema.whitelist schema.blacklist guardrail.",
		"OUTBOXD_TABLES selects the tables",
	},
	{
		"column.include.list column.exclude.list column.whitelist column.blacklist include.unknown.datatypes",
		"outboxd uses only the columns that a record needs",
	},
	{"message.key.columns", "the router sets the key"},
	{"message.prefix.exclude.list", "outboxd ignores logical decoding messages by default"},
	{"heartbeat. topic.heartbeat.", "outboxd advances its position automatically while the table is idle"},
	{"topic.creation.", "see OUTBOXD_KAFKA_CREATE_TOPICS, _TOPIC_PARTITIONS and _TOPIC_REPLICATION"},
	{"topic.", "the router sets the topic"},
	{
		"tombstones.on.delete skipped.operations skip.messages.without.change",
		"outboxd does not publish updates, deletes or truncations",
	},
	{"publication.autocreate.mode publish.via.partition.root", "the existing publication is reused"},
	{"replica.identity.", "inserts need no replica identity"},
	{"slot. create.slot.", "outboxd keeps the slot and waits until it is available"},
	{"lsn.flush. flush.lsn.source", "outboxd confirms the LSN of its saved checkpoint"},
	{"status.update.interval.ms", "outboxd uses its own interval"},
	{"xmin.fetch.interval.ms", "applies only to Debezium's offsets"},
	{"offset. offsets.", "the position is stored in OUTBOXD_CHECKPOINT"},
	{"log.position.", "outboxd validates its position before reading"},
	{"gtid.", "outboxd reads all of the server's transactions"},
	{
		"max.batch.size max.queue.size queue.provider. memory.management.",
		"see OUTBOXD_BUFFER_EVENTS and OUTBOXD_BUFFER_BYTES",
	},
	{"poll.", "outboxd does not poll"},
	{"query.fetch.size min.row.count.", "outboxd does not query the tables while streaming"},
	{"errors.", "OUTBOXD_ON_REJECT handles events that cannot be published; transient errors are retried indefinitely"},
	{"retriable. custom.retriable.exception", "transient errors are retried indefinitely"},
	{"event. inconsistent.schema.handling.mode", "a decoding error always stops outboxd"},
	{"producer.override.", "is not needed; see OUTBOXD_KAFKA_LINGER and OUTBOXD_KAFKA_BATCH_BYTES"},
	{"admin.override. consumer.override.", "outboxd uses the producer's settings for all its Kafka connections"},
	{"driver.", "outboxd uses a different driver"},
	{"connect. connection. use.nongraceful.disconnect", "outboxd uses its own timeouts"},
	{"database. binlog.", "outboxd uses its own session settings"},
	{"provide.transaction.metadata transaction.metadata.factory", "outboxd publishes no transaction topic"},
	{"signal.", "outboxd uses commands instead of signals; `outboxd help` lists them"},
	{"notification.", "outboxd sends no notifications; see /status and the log"},
	{"openlineage.", "outboxd does not report lineage; see /metrics"},
	{"field.name.adjustment.mode schema.name.adjustment.mode sanitize.field.names", "outboxd does not adjust names"},
	{"custom.sanitize.pattern", "outboxd does not log secrets or payloads"},
	{"money.fraction.digits enable.time.adjuster", "outboxd uses the server's text format"},
	{"unavailable.value.placeholder", "inserts include every value"},
	{"sourceinfo.struct.maker source.struct.version", "routed records have no source struct"},
	{"statistics. custom.metric.tags advanced.metrics.enable", "see /metrics"},
	{"read.only", "outboxd does not write to the tables while streaming"},
	{"schema.refresh.mode", "outboxd uses the table metadata in the log"},
	{"predicates", "outboxd publishes no heartbeats, so there is nothing to filter"},
	{"transaction.boundary", "see OUTBOXD_TRANSACTION_INTERVAL"},
	{"internal. test.", "is internal to Debezium"},
	{"multi.partition.mode", "applies to another database"},
	{"debezium.", "applies only to Debezium Server"},
	{"quarkus.", "applies only to Quarkus"},
}

// driverSecurity matches the JDBC drivers' options for encrypting the connection and authenticating the server.
var driverSecurity = regexp.MustCompile(`^(?:database|driver)\.(?i:.*(?:ssl|tls|certificate)|gssEncMode|channelBinding|requireAuth)`)

// classifyRemaining reports each of the connector's options that no step has used: it is refused, ignored with a
// reason, or unknown. routers has the option prefix of each router.
func (tr *translator) classifyRemaining(routers []string) {
	if sink := tr.take("debezium.sink.type", "kafka"); sink != "kafka" {
		tr.rejectf("debezium.sink.type", "is %s, but outboxd publishes to Kafka", sink)
	}
	for _, option := range tr.withPrefix("") {
		// An option that the operator has overridden is stored twice: for the connector, and for the worker. It is
		// enough that one of the two was used.
		usedForWorker := tr.overridden[option] && tr.used[workerPrefix+option]
		if tr.used[option] || usedForWorker {
			continue
		}
		if strings.HasPrefix(option, workerPrefix) || isComment(option) {
			continue
		}

		refusal := reasonFor(unsupported, option)
		reason := reasonFor(unneeded, option)
		// The options under database.history. configure the clients of the schema history topic, not the database's.
		securesDatabase := driverSecurity.MatchString(option) && !strings.HasPrefix(option, "database.history.")
		switch {
		case refusal != "":
			tr.reject(option, refusal)
		case securesDatabase:
			tr.ignoreAndWarn(option, "is not imported: check the TLS mode in OUTBOXD_SOURCE_URL, which by default uses TLS only if the server offers it")
		case reason != "" && !isMisspelled(option): // a prefix such as "database." also matches a misspelled option
			tr.ignore(option, reason)
		default:
			tr.warnUnknown(option, routers)
		}
	}
}

// isComment reports whether an option is a comment in JSON, such as "//" or "_comment".
func isComment(option string) bool {
	return strings.IndexFunc(option, unicode.IsLetter) != 0 || strings.HasPrefix(option, "comment")
}

// maxTypoEdits is the largest edit distance at which a name counts as a misspelling of another.
const maxTypoEdits = 2

// The options that a misspelled one is compared with.
var (
	routerOptions = strings.Fields(`type predicate negate
		table.field.event.id table.field.event.key table.field.event.payload table.field.event.timestamp
		table.field.event.schema.version table.fields.additional.placement table.field.additional.missing
		table.expand.json.payload table.op.invalid.behavior table.json.payload.null.behavior
		route.by.field route.topic.regex route.topic.replacement route.tombstone.on.empty.payload
		tracing.span.context.field`)
	connectorOptions = strings.Fields(`database.hostname database.port database.user database.password
		database.dbname database.server.id database.server.name topic.prefix
		plugin.name slot.name slot.failover slot.drop.on.stop publication.name publication.autocreate.mode
		table.include.list schema.include.list schema.exclude.list database.include.list database.exclude.list
		key.converter value.converter header.converter key.converter.schemas.enable value.converter.schemas.enable
		transforms exactly.once.support extended.headers.enabled errors.tolerance snapshot.mode tasks.max
		tombstones.on.delete heartbeat.interval.ms
		topic.creation.default.partitions topic.creation.default.replication.factor
		decimal.handling.mode binary.handling.mode time.precision.mode`)
)

// isMisspelled reports whether option is close to, but not, an option that the import depends on.
func isMisspelled(option string) bool {
	_, edits := config.Nearest(option, connectorOptions)
	return edits > 0 && edits <= maxTypoEdits
}

// warnUnknown reports an option that Debezium does not have, and therefore ignores.
// routers are the prefixes of the routers' options; there is at least one.
func (tr *translator) warnUnknown(option string, routers []string) {
	for _, router := range routers {
		if name, ok := strings.CutPrefix(option, router); ok {
			tr.ignoreAndWarn(option, "is not known to the router, which ignores it"+suggest(name, routerOptions))
			return
		}
	}
	switch {
	case strings.HasPrefix(option, "transforms."):
		tr.ignoreAndWarn(option, "has no effect, because transforms does not list its transformation")
	case slices.Contains(routerOptions, option):
		tr.ignoreAndWarn(option,
			"is not known to the connector, which ignores it; the router's option is "+routers[0]+option)
	case hasAnyPrefix(option, "producer. bootstrap.servers security.protocol sasl. ssl."):
		tr.ignoreAndWarn(option, "is not known to the connector, which ignores it; the option for its producer is "+producerOverride+strings.TrimPrefix(option, "producer."))
	default:
		tr.ignoreAndWarn(option, "is not known to Debezium 3.6, which ignores it"+suggest(option, connectorOptions))
	}
}

// suggest names the option that name is a typo of, or else the nearest of those that share the most words with it.
// It returns "" for a name that resembles none.
func suggest(name string, options []string) string {
	nearest, edits := config.Nearest(name, options)
	if edits > maxTypoEdits {
		related := sharingMostWords(name, options)
		if len(related) == 0 {
			return ""
		}
		nearest, _ = config.Nearest(name, related)
		nearest = cmp.Or(nearest, related[0])
	}
	if nearest == "" {
		return ""
	}
	return "; the nearest option is " + nearest
}

// sharingMostWords returns the options that have the most dot-separated words in common with name, and at least one.
func sharingMostWords(name string, options []string) (best []string) {
	words := strings.Split(name, ".")
	most := 1
	for _, option := range options {
		shared := 0
		for word := range strings.SplitSeq(option, ".") {
			if slices.Contains(words, word) {
				shared++
			}
		}
		if shared > most {
			best = nil
			most = shared
		}
		if shared == most {
			best = append(best, option)
		}
	}
	return best
}
