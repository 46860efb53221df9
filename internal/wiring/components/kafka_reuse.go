package components

import "github.com/outboxd/outboxd/internal/config"

// ShareKafkaIdentity gives one identity to the Kafka clients that are built from c and its copies from now on. Only such
// clients can reuse each other's connections.
func ShareKafkaIdentity(c *config.Config) {
	if c.Kafka.Shared == nil {
		c.Kafka.Shared = new(security(c))
	}
}

// ReuseKafkaConnections calls ShareKafkaIdentity, and makes those clients reuse each other's connections until release
// is called.
func ReuseKafkaConnections(c *config.Config) (release func()) {
	ShareKafkaIdentity(c)
	return KafkaConn(c).ReuseConnections()
}
