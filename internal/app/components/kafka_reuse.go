package components

import "github.com/outboxd/outboxd/internal/config"

// ReuseKafkaConnections makes the Kafka clients that are built from c and its later copies reuse each other's
// connections, until release is called. It changes c, unless it has been called for c before.
func ReuseKafkaConnections(c *config.Config) (release func()) {
	if c.Kafka.Shared == nil {
		c.Kafka.Shared = new(security(c))
	}
	return KafkaConn(c).ReuseConnections()
}
