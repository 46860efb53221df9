package debezium

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file translates the Kafka producer options of a Debezium connector and its Connect worker to outboxd's settings.
//
// An option is Debezium's or Kafka Connect's. The translator's take methods read one and record it as handled, whereas
// peek only reads it. The worker's options have workerPrefix before their names.
//
// A setting is a variable of outboxd. set writes one, given its name without OUTBOXD_, its value, and the options that
// it comes from.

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

// importProducer imports the Kafka producer options.
func (tr *translator) importProducer() {
	tr.importBrokers()
	tr.importSecurity(tr.securityClient())

	tr.importMaxMessageBytes()

	// The codec is always written, because the connector's consumers may be unable to read outboxd's default.
	codec := tr.clientOption(producer, "compression.type")
	tr.set("KAFKA_COMPRESSION", tr.takeChoice(codec, "none", "gzip", "snappy", "lz4", "zstd"), codec)

	tr.listProducerChanges()
	tr.checkProducerPlugins()
	tr.importDelivery()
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

// importBrokers imports the bootstrap servers.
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
		} else {
			tr.reject(option, "runs "+class+", which may change records: if consumers do not depend on it, pass "+setFlag(option, ""))
		}
	}
}

const defaultPartitioner = "org.apache.kafka.clients.producer.internals.DefaultPartitioner"

// importDelivery imports the delivery guarantee. A worker with exactly-once support uses it for every connector.
func (tr *translator) importDelivery() {
	const (
		option       = "exactly.once.support"
		workerOption = workerPrefix + "exactly.once.source.support"
	)
	required := tr.takeChoice(option, "requested", "required") == "required"
	enabled := tr.takeChoice(workerOption, "disabled", "preparing", "enabled") == "enabled"
	workerUnknown := !tr.hasWorker && !tr.server // Debezium Server has no worker

	switch {
	case enabled || required:
		tr.set("DELIVERY", "exactly-once", option, workerOption)
		tr.warn("transactional.id",
			"becomes the value of OUTBOXD_NAME: if the brokers use ACLs, grant Write on that id")
	case workerUnknown && !tr.has(workerOption):
		const reason = "depends on the worker's configuration, so outboxd delivers at least once: pass --worker-config, or set OUTBOXD_DELIVERY=exactly-once"
		tr.warn(option, reason)
		if tr.has(option) {
			tr.ignore(option, reason)
		}
	}
}
