package debezium

import "strings"

// importTopicCreation imports Kafka Connect's topic.creation options. outboxd creates all
// topics alike, so it creates none if the partition count depends on the topic.
func (i *Import) importTopicCreation() {
	const (
		prefix      = "topic.creation."
		partitions  = prefix + "default.partitions"
		replication = prefix + "default.replication.factor"
		groups      = prefix + "groups"
	)
	i.used[prefix+"enable"] = true
	if i.has(prefix+"enable") && !i.overridden[prefix+"enable"] {
		i.ignoreAndWarn(prefix+"enable", "is a worker's option, so it has no effect in the connector's configuration")
	}
	configured := i.has(partitions) || i.has(replication)
	if i.server || !configured || !i.takeBool(worker+prefix+"enable", true) {
		i.warnGeneral("new topics are not created", prefix+"*",
			"outboxd does not rely on the brokers' auto.create.topics.enable: create new topics in advance, or set OUTBOXD_KAFKA_CREATE_TOPICS=true")
		return
	}
	count := i.take(partitions, "-1")
	for _, group := range i.takeList(groups) {
		if i.take(prefix+group+".partitions", count) != count {
			i.markUsed(prefix)
			i.warn(groups, "gives the topics of group "+group+" another partition count, which outboxd cannot do, so it creates no topics: create new ones in advance")
			return
		}
	}
	i.set("KAFKA_CREATE_TOPICS", "true", partitions)
	i.set("KAFKA_TOPIC_PARTITIONS", count, partitions)
	i.copyOption("KAFKA_TOPIC_REPLICATION", replication, "")
	for _, option := range i.withPrefix(prefix) {
		if i.used[option] || strings.HasSuffix(option, ".include") || strings.HasSuffix(option, ".exclude") {
			i.used[option] = true
		} else {
			i.ignoreAndWarn(option, "does not apply to the topics that outboxd creates, which get the default group's partition count and replication factor and otherwise the brokers' defaults")
		}
	}
}
