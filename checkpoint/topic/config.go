package topic

import "github.com/outboxd/outboxd/sink/kafka/kafkaconn"

// variable is the setting that selects this store. Errors name it.
const variable = "OUTBOXD_CHECKPOINT"

// Config locates the checkpoint. Conn, Topic and Name are required.
type Config struct {
	Conn  kafkaconn.Cluster
	Topic string
	Name  string // the connector's name; must not contain a slash
	// CreateTopic lets Save create the topic if it does not exist.
	// Otherwise Save fails with fault.CodeSetupNeeded.
	CreateTopic bool
	// Replication is the replication factor of a created topic. Below 1: the brokers' default.
	Replication int16
}

func (c Config) spec() kafkaconn.TopicSpec {
	return c.Conn.Adapt(kafkaconn.CheckpointTopic(c.Topic, c.Replication))
}

// Command returns the shell command that creates the topic as Create would.
func (c Config) Command() string { return c.Conn.CreateCommand(c.spec()) }

// alterCommand returns the shell command that applies one preferred setting to the existing topic.
func (c Config) alterCommand(setting string) string {
	preferred := kafkaconn.CheckpointTopic(c.Topic, c.Replication).Preferred
	return c.Conn.AlterCommand(c.Topic, setting+"="+preferred[setting])
}

// operations returns the ACL operations that the store needs on the topic.
func (c Config) operations() string {
	if c.CreateTopic {
		return "Read Write Create"
	}
	return "Read Write"
}
