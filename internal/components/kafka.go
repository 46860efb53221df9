package components

import (
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/sink/kafka"
)

// KafkaConn says where the brokers are, and how they are spoken to.
func KafkaConn(c *config.Config) kafkaconn.Config {
	return kafkaconn.Config{Brokers: c.Kafka.Brokers, Security: security(c)}
}

// security says how brokers are spoken to.
func security(c *config.Config) kafkaconn.Security {
	var out kafkaconn.Security
	s := &c.Kafka.Security
	if s.TLS {
		out.TLS = &kafkaconn.TLS{CAFile: s.CAFile, CertFile: s.CertFile, KeyFile: s.KeyFile, ServerName: s.ServerName}
	}
	if s.Mechanism == "" {
		return out
	}
	out.SASL = &kafkaconn.SASL{
		Mechanism: s.Mechanism, Username: s.Username, Password: s.Password,
		Extensions: s.OAuth.Extensions, AllowPlaintext: s.AllowPlaintext,
	}
	switch {
	case s.Mechanism != kafkaconn.OAuthBearer:
	case s.OAuth.TokenFile != "":
		out.SASL.Tokens = kafkaconn.TokenFile(s.OAuth.TokenFile)
	default:
		out.SASL.Tokens = &kafkaconn.ClientCredentials{URL: s.OAuth.TokenURL, ID: s.OAuth.ClientID, Secret: s.OAuth.ClientSecret, Scope: s.OAuth.Scope}
	}
	return out
}

// CertificateExpiry tells when the certificate that we show to Kafka runs out; ok
// is false when there is none.
func CertificateExpiry(c *config.Config) func() (at time.Time, ok bool) {
	return security(c).TLS.Expiry
}

// topicPrefix is what the topics of all events begin with, as far as it is known.
func topicPrefix(c *config.Config) string {
	if c.Route != (config.Route{}) {
		return ""
	}
	prefix, _, _ := strings.Cut(c.Topic, "{")
	return prefix
}

func Kafka(c *config.Config) kafka.Config {
	id := ""
	if c.Delivery == config.ExactlyOnce {
		id = c.Name
	}
	return kafka.Config{
		TransactionalID: id, TopicPrefix: topicPrefix(c), TransactionTimeout: c.Transaction.Timeout,
		Brokers: c.Kafka.Brokers, Security: security(c), Compression: c.Kafka.Compression, Linger: c.Kafka.Linger, BatchBytes: c.Kafka.BatchBytes,
		MaxMessageBytes: c.Kafka.MaxMessageBytes, RejectAfter: c.Kafka.RejectAfter, DeadLetterTopic: c.DeadLetterTopic, CreateTopics: c.Kafka.CreateTopics,
		TopicPartitions: int32(c.Kafka.TopicPartitions), TopicReplication: int16(c.Kafka.TopicReplication), CheckpointTopic: c.Checkpoint.Topic,
	}
}
