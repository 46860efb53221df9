package debezium

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/internal/config"
)

// producerOverride is the prefix of a connector's producer options.
const producerOverride = "producer.override."

// maxMessageBytes is the largest value of OUTBOXD_KAFKA_MAX_MESSAGE_BYTES.
const maxMessageBytes = 90 << 20

// A client is a Kafka client's configuration: option prefixes in order of precedence. The producer's acks, for
// example, is the connector's producer.override.acks, or else the worker's producer.acks.
type client []string

// producer is the configuration of the connector's producer.
var producer = client{producerOverride, workerPrefix + "producer."}

// otherClients are the Kafka clients besides the producer. If the producer has no brokers or security settings of its
// own, it gets those of the first of these clients that has them.
var otherClients = []struct{ brokers, prefix string }{
	{workerPrefix + "bootstrap.servers", workerPrefix},
	{"schema.history.internal.kafka.bootstrap.servers", "schema.history.internal.producer."},
	{"database.history.kafka.bootstrap.servers", "database.history.producer."},
}

// clientOption returns the name of the option that determines a property of c: the first that is present, even with an
// empty value. If none is, it returns the name with c's first prefix.
func (tr *translator) clientOption(c client, property string) string {
	for _, prefix := range c {
		if _, ok := tr.options[prefix+property]; ok {
			return prefix + property
		}
	}
	return c[0] + property
}

func (tr *translator) importProducer() {
	tr.importBrokers()
	tr.importSecurity(tr.securityClient())

	tr.importClientID()
	tr.importMaxMessageBytes()

	// The codec is always written, because the connector's consumers may be unable to read outboxd's default.
	codec := tr.clientOption(producer, "compression.type")
	tr.set("KAFKA_COMPRESSION", tr.takeChoice(codec, "none", "gzip", "snappy", "lz4", "zstd"), codec)

	tr.listProducerChanges()
	tr.checkProducerPlugins()
	tr.importDelivery()
}

// listProducerChanges warns about the producer's settings, given or default, that outboxd has no variable to reproduce.
func (tr *translator) listProducerChanges() {
	if !tr.hasWorker && !tr.server {
		tr.warnGeneral("the worker's producer options are unknown", workerPrefix+"producer.*",
			"is assumed to have the defaults, such as compression.type=none and a max.request.size of 1 MiB: pass --worker-config if it does not")
	}

	// Kafka Connect turns idempotence off by default. Debezium Server keeps the Java client's default, which is on.
	idempotence := tr.clientOption(producer, "enable.idempotence")
	offByDefault := !tr.has(idempotence) && !tr.server
	if offByDefault || tr.is(idempotence, "false") {
		tr.warnGeneral("the producer is idempotent", idempotence,
			"is always true in outboxd: brokers before Kafka 3.0 may require the IdempotentWrite ACL")
	}

	tr.warnGeneral("the wait for a missing topic is limited", tr.clientOption(producer, "max.block.ms"),
		"no longer decides how long an event waits for a missing topic: after OUTBOXD_REJECT_AFTER, OUTBOXD_ON_REJECT applies")
	if option := tr.clientOption(producer, "acks"); tr.is(option, "0", "1") {
		tr.warn(option, "is always all in outboxd: events wait while a partition has fewer in-sync replicas than min.insync.replicas")
	}
	for _, codec := range []string{"gzip", "lz4", "zstd"} {
		if option := tr.clientOption(producer, "compression."+codec+".level"); tr.has(option) {
			tr.warn(option, "is not imported: outboxd compresses at a fixed level")
		}
	}
}

// importClientID imports a client id that is configured. Kafka Connect's default names one of its tasks.
func (tr *translator) importClientID() {
	switch option := tr.clientOption(producer, "client.id"); {
	case !tr.has(option):
		tr.warnGeneral("the client id changes", option,
			"becomes outboxd: if a quota or a dashboard names the connector's client id, set OUTBOXD_KAFKA_CLIENT_ID")
	case tr.peek(option) == "": // it has a placeholder
		tr.ignoreAndWarn(option, "is a reference: set OUTBOXD_KAFKA_CLIENT_ID")
	default:
		tr.copyOption("KAFKA_CLIENT_ID", option, "")
	}
}

// importMaxMessageBytes imports max.request.size, and lowers it to outboxd's limit if necessary.
func (tr *translator) importMaxMessageBytes() {
	option := tr.clientOption(producer, "max.request.size")
	size, err := strconv.Atoi(tr.take(option, ""))
	if err == nil && size > maxMessageBytes {
		tr.set("KAFKA_MAX_MESSAGE_BYTES", strconv.Itoa(maxMessageBytes), option)
		tr.warn(option, "is lowered to 90 MiB, the largest event that outboxd publishes")
		return
	}
	tr.copyOption("KAFKA_MAX_MESSAGE_BYTES", option, "")
}

// listenerName matches a scheme such as PLAINTEXT:// before a broker's address, which the Java client ignores.
var listenerName = regexp.MustCompile(`^[\w.%-]*://`)

func (tr *translator) importBrokers() {
	// Use the first option that has a value.
	option := tr.clientOption(producer, "bootstrap.servers")
	for _, other := range otherClients {
		option = tr.first(option, other.brokers)
	}
	if tr.peek(option) == "" { // it is missing, or has a placeholder such as ${BROKERS}
		const standIn = "localhost:9092" // lets validation pass until the operator sets the variable
		tr.deferSetting("KAFKA_BROKERS", standIn)
		if tr.has(option) {
			tr.ignoreAndWarn(option, "is a reference: set OUTBOXD_KAFKA_BROKERS")
		} else {
			tr.ignoreAndWarn("bootstrap.servers", "is set on the worker, not in this file: set OUTBOXD_KAFKA_BROKERS")
		}
		return
	}

	brokers := tr.takeList(option)
	for i := range brokers {
		brokers[i] = listenerName.ReplaceAllString(brokers[i], "")
	}
	tr.set("KAFKA_BROKERS", strings.Join(brokers, ","), option)
}

// securityClient returns where to look for the producer's TLS and SASL options: under its own prefixes, and then under
// those of each other client that connects to the same brokers.
//
// A connector's file often has no such options for the producer, but does for the schema history. If the history is
// kept on the same brokers, its options show how to connect to them. If it is on others, they must not be used.
func (tr *translator) securityClient() client {
	own := tr.clientOption(producer, "bootstrap.servers")
	// The clients are compared by their addresses in the files. An address that the operator has overridden for this
	// import is only another way to reach the same cluster, and would match none of them.
	var producerBrokers string
	if !tr.overridden[own] {
		producerBrokers = strings.TrimSpace(tr.options[own])
	}
	prefixes := slices.Clone(producer)
	for _, other := range otherClients {
		otherBrokers := strings.TrimSpace(tr.options[other.brokers])
		producerBrokers = cmp.Or(producerBrokers, otherBrokers) // without brokers of its own, it takes the first found
		if otherBrokers == producerBrokers {
			prefixes = append(prefixes, other.prefix)
		}
	}
	return prefixes
}

// checkProducerPlugins refuses producer options that change records or their partitions.
func (tr *translator) checkProducerPlugins() {
	const moves = "of the Java client's partitioners, outboxd has only the default, so aggregates would move to other partitions"
	option := tr.clientOption(producer, "partitioner.class")
	if class := tr.take(option, defaultPartitioner); class != defaultPartitioner {
		tr.reject(option, moves)
	}

	option = tr.clientOption(producer, "partitioner.ignore.keys")
	if tr.takeBool(option, false) {
		tr.reject(option, moves)
	}

	option = tr.clientOption(producer, "interceptor.classes")
	for _, class := range tr.takeList(option) {
		if simpleClassName(class) == "MonitoringProducerInterceptor" {
			tr.warn(option, "outboxd does not report to Confluent Control Center; see /metrics")
		} else if !tracingInterceptor.MatchString(class) { // importHeaders handles those
			tr.rejectf(option, "runs %s, which may change records: if consumers do not depend on it, pass %s", class, setFlag(option, ""))
		}
	}
}

// tracingInterceptor matches the classes that only add OpenTelemetry's trace context to a record's headers.
var tracingInterceptor = regexp.MustCompile(`\bio\.(debezium|opentelemetry)\.[\w.]*TracingProducerInterceptor\b`)

const defaultPartitioner = "org.apache.kafka.clients.producer.internals.DefaultPartitioner"

// importDelivery imports the delivery guarantee. A worker with exactly-once support uses it for every connector.
func (tr *translator) importDelivery() {
	const (
		option       = "exactly.once.support"
		workerOption = workerPrefix + "exactly.once.source.support"
	)
	required := tr.takeChoice(option, "requested", "required") == "required"
	enabled := tr.takeChoice(workerOption, "disabled", "preparing", "enabled") == "enabled"
	workerUnknown := !tr.hasWorker && !tr.server

	switch {
	case enabled || required:
		tr.set("DELIVERY", "exactly-once", option, workerOption)
		tr.warn("transactional.id", "becomes the value of OUTBOXD_NAME: if the brokers use ACLs, grant Write on that id")
	case workerUnknown && !tr.has(workerOption):
		const reason = "depends on the worker's configuration, so outboxd delivers at least once: pass --worker-config, or set OUTBOXD_DELIVERY=exactly-once"
		tr.warn(option, reason)
		if tr.has(option) {
			tr.ignore(option, reason)
		}
	}
}

// importTopicCreation translates the options with which Kafka Connect creates a connector's topics:
//
//	topic.creation.default.partitions=6           OUTBOXD_KAFKA_CREATE_TOPICS=true, OUTBOXD_KAFKA_TOPIC_PARTITIONS=6
//	topic.creation.default.replication.factor=3   OUTBOXD_KAFKA_TOPIC_REPLICATION=3
//
// Kafka Connect can also give groups of topics their own settings. outboxd creates all topics alike, so it creates none
// if a group has another partition count.
func (tr *translator) importTopicCreation() {
	const (
		prefix      = "topic.creation."
		partitions  = prefix + "default.partitions"
		replication = prefix + "default.replication.factor"
		groups      = prefix + "groups"
		enable      = prefix + "enable"
	)
	tr.used[enable] = true
	if tr.has(enable) && !tr.overridden[enable] {
		tr.ignoreAndWarn(enable, "is a worker's option, so it has no effect in the connector's configuration")
	}

	// Kafka Connect creates topics if the connector has defaults for them, unless the worker disables that. Debezium
	// Server ignores these options.
	hasDefaults := tr.has(partitions) || tr.has(replication)
	creates := hasDefaults && !tr.server && tr.takeBool(workerPrefix+enable, true)
	if !creates {
		tr.warnGeneral("new topics are not created", prefix+"*",
			"outboxd does not rely on the brokers' auto.create.topics.enable: create new topics in advance, or set OUTBOXD_KAFKA_CREATE_TOPICS=true")
		return
	}

	count := tr.take(partitions, "-1") // -1 selects the brokers' default
	for _, group := range tr.takeList(groups) {
		if groupCount := tr.take(prefix+group+".partitions", count); groupCount != count {
			tr.recordUsed(prefix) // the one warning covers all topic.creation options
			tr.warnf(groups, "gives the topics of group %s another partition count, which outboxd cannot do, so it creates no topics: create new ones in advance", group)
			return
		}
	}

	tr.set("KAFKA_CREATE_TOPICS", "true", partitions)
	// With this setting, a first start would ask whether a column with "topic" in its name replaces the default.
	isRouted := func(name string) bool { return strings.HasPrefix(name, config.Prefix+"TOPIC_ROUTE_") }
	if !slices.ContainsFunc(slices.Collect(maps.Keys(tr.result.origins)), isRouted) {
		tr.set("TOPIC", "outbox.event.{aggregate_type}", partitions)
	}
	tr.set("KAFKA_TOPIC_PARTITIONS", count, partitions)
	tr.copyOption("KAFKA_TOPIC_REPLICATION", replication, "")
	tr.warnOfOtherCreationOptions(prefix)
}

// warnOfOtherCreationOptions warns of the options with prefix that are still unused, except for those that only say
// which topics belong to a group.
func (tr *translator) warnOfOtherCreationOptions(prefix string) {
	for _, option := range tr.withPrefix(prefix) {
		selectsGroup := strings.HasSuffix(option, ".include") || strings.HasSuffix(option, ".exclude")
		if tr.used[option] || selectsGroup {
			tr.used[option] = true
		} else {
			tr.ignoreAndWarn(option, "does not apply to the topics that outboxd creates, which get the default group's partition count and replication factor and otherwise the brokers' defaults")
		}
	}
}
