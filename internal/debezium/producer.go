package debezium

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// producerOverride is the prefix of a connector's producer options.
const producerOverride = "producer.override."

// maxMessageBytes is the largest value of OUTBOXD_KAFKA_MAX_MESSAGE_BYTES.
const maxMessageBytes = 90 << 20

// A client is a Kafka client's configuration: option prefixes in order of precedence.
type client []string

// producer is the configuration of the connector's producer.
var producer = client{producerOverride, worker + "producer."}

// otherClients are the Kafka clients besides the producer, in the order in which their options stand in for its own.
var otherClients = []struct{ brokers, prefix string }{
	{worker + "bootstrap.servers", worker},
	{"schema.history.internal.kafka.bootstrap.servers", "schema.history.internal.producer."},
	{"database.history.kafka.bootstrap.servers", "database.history.producer."},
}

// clientOption returns the option that determines a property of c. An empty option hides those after it.
func (i *Import) clientOption(c client, property string) string {
	for _, prefix := range c {
		if _, ok := i.options[prefix+property]; ok {
			return prefix + property
		}
	}
	return c[0] + property
}

// importProducer imports the Kafka producer options.
func (i *Import) importProducer() {
	i.importBrokers()
	i.importSecurity(i.securityClient())
	size := i.clientOption(producer, "max.request.size")
	if n, err := strconv.Atoi(i.take(size, "")); err == nil && n > maxMessageBytes {
		i.set("KAFKA_MAX_MESSAGE_BYTES", strconv.Itoa(maxMessageBytes), size)
		i.warn(size, "is lowered to 90 MiB, the largest event that outboxd publishes")
	} else {
		i.copyOption("KAFKA_MAX_MESSAGE_BYTES", size, "")
	}
	if option := i.clientOption(producer, "compression.type"); i.has(option) {
		i.set("KAFKA_COMPRESSION", i.takeChoice(option, "none", "gzip", "snappy", "lz4", "zstd"), option)
	}
	i.checkProducerPlugins()
	i.importDelivery()
}

var listenerName = regexp.MustCompile(`^[\w.%-]*://`) // which the Java client ignores

// importBrokers imports the bootstrap servers.
func (i *Import) importBrokers() {
	option := i.clientOption(producer, "bootstrap.servers")
	for _, other := range otherClients {
		option = i.first(option, other.brokers)
	}
	if i.peek(option) == "" {
		i.deferSetting("KAFKA_BROKERS", "localhost:9092")
		if i.has(option) {
			i.ignoreAndWarn(option, "is a reference: set OUTBOXD_KAFKA_BROKERS")
		} else {
			i.ignoreAndWarn("bootstrap.servers", "is set on the worker, not in this file: set OUTBOXD_KAFKA_BROKERS")
		}
	} else {
		brokers := i.takeList(option)
		for n := range brokers {
			brokers[n] = listenerName.ReplaceAllString(brokers[n], "")
		}
		i.set("KAFKA_BROKERS", strings.Join(brokers, ","), option)
	}
}

// securityClient returns the configuration that holds the security settings for the producer's
// brokers: its own, followed by that of each other client that connects to the same brokers.
func (i *Import) securityClient() client {
	own := i.clientOption(producer, "bootstrap.servers")
	var brokers string // according to the files, because an override is another address of the same cluster
	if !i.overridden[own] {
		brokers = strings.TrimSpace(i.options[own])
	}
	c := slices.Clone(producer)
	for _, other := range otherClients {
		theirs := strings.TrimSpace(i.options[other.brokers])
		brokers = cmp.Or(brokers, theirs)
		if theirs == brokers {
			c = append(c, other.prefix)
		}
	}
	return c
}

// checkProducerPlugins refuses producer options that change records or their partitions.
func (i *Import) checkProducerPlugins() {
	const moves = "of the Java client's partitioners, outboxd has only the default, so aggregates would move to other partitions"
	if option := i.clientOption(producer, "partitioner.class"); i.take(option, defaultPartitioner) != defaultPartitioner {
		i.reject(option, moves)
	}
	if option := i.clientOption(producer, "partitioner.ignore.keys"); i.takeBool(option, false) {
		i.reject(option, moves)
	}
	option := i.clientOption(producer, "interceptor.classes")
	for _, class := range i.takeList(option) {
		if simpleClassName(class) == "MonitoringProducerInterceptor" {
			i.warn(option, "outboxd does not report to Confluent Control Center; see /metrics")
		} else {
			i.reject(option, "runs "+class+", which may change records: if consumers do not depend on it, pass "+setFlag(option, ""))
		}
	}
}

const defaultPartitioner = "org.apache.kafka.clients.producer.internals.DefaultPartitioner"

// importDelivery imports the delivery guarantee. A worker with exactly-once support uses it for every connector.
func (i *Import) importDelivery() {
	const option, workerOption = "exactly.once.support", worker + "exactly.once.source.support"
	required := i.takeChoice(option, "requested", "required") == "required"
	switch {
	case i.takeChoice(workerOption, "disabled", "preparing", "enabled") == "enabled" || required:
		i.set("DELIVERY", "exactly-once", option, workerOption)
	case !i.hasWorker && !i.server && !i.has(workerOption):
		const reason = "depends on the worker's configuration, so outboxd delivers at least once: pass --worker-config, or set OUTBOXD_DELIVERY=exactly-once"
		i.warn(option, reason)
		if i.has(option) {
			i.ignore(option, reason)
		}
	}
}
