package debezium

import "strings"

// importTopicCreation translates the options with which Kafka Connect creates a connector's topics:
//
//	topic.creation.default.partitions=6           OUTBOXD_KAFKA_CREATE_TOPICS=true, OUTBOXD_KAFKA_TOPIC_PARTITIONS=6
//	topic.creation.default.replication.factor=3   OUTBOXD_KAFKA_TOPIC_REPLICATION=3
//
// Kafka Connect can also give groups of topics their own settings. outboxd creates all topics alike, so it creates none
// if a group has another partition count.
//
// Every option must be accounted for in tr.used. The take methods return an option's value and record it there.
func (tr *translator) importTopicCreation() {
	const (
		prefix      = "topic.creation."
		partitions  = prefix + "default.partitions"
		replication = prefix + "default.replication.factor"
		groups      = prefix + "groups"
		enable      = prefix + "enable"
	)
	tr.used[enable] = true
	// The worker is the process that runs the connector, and has a configuration of its own.
	inConnectorConfig := tr.has(enable) && !tr.overridden[enable] // rather than in Input.Set
	if inConnectorConfig {
		tr.ignoreAndWarn(enable, "is a worker's option, so it has no effect in the connector's configuration")
	}

	// Kafka Connect creates topics if the connector has defaults for them, unless the worker disables that. Debezium
	// Server (tr.server) ignores these options.
	creates := false
	hasDefaults := tr.has(partitions) || tr.has(replication)
	if hasDefaults && !tr.server {
		const enabledByDefault = true
		creates = tr.takeBool(workerPrefix+enable, enabledByDefault)
	}
	if !creates {
		tr.warnGeneral("new topics are not created", prefix+"*",
			"outboxd does not rely on the brokers' auto.create.topics.enable: create new topics in advance, or set OUTBOXD_KAFKA_CREATE_TOPICS=true")
		return
	}

	count := tr.take(partitions, "-1") // -1 selects the brokers' default
	for _, group := range tr.takeList(groups) {
		if groupCount := tr.take(prefix+group+".partitions", count); groupCount != count {
			tr.recordUsed(prefix) // the one warning covers all topic.creation options
			tr.warn(groups, "gives the topics of group "+group+" another partition count, which outboxd cannot do, so it creates no topics: create new ones in advance")
			return
		}
	}

	// The last argument of set is the option from which the setting is derived.
	tr.set("KAFKA_CREATE_TOPICS", "true", partitions)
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
			tr.ignoreAndWarn(option,
				"does not apply to the topics that outboxd creates, which get the default group's partition count and replication factor and otherwise the brokers' defaults")
		}
	}
}
