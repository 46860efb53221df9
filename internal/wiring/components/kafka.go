package components

import (
	"context"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/client/awsauth"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/internal/deadletter"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/connection"
)

// KafkaConn returns the brokers' addresses and security settings.
func KafkaConn(c *config.Config) kafkaconn.Cluster {
	return kafkaconn.Cluster{Brokers: c.Kafka.Brokers, Security: security(c)}
}

func security(c *config.Config) connection.Security {
	if c.Kafka.Shared != nil {
		return *c.Kafka.Shared
	}
	out := connection.Security{SASL: sasl(c)}
	if s := &c.Kafka.Security; s.TLS {
		out.TLS = &connection.TLS{CAFile: s.CAFile, CertFile: s.CertFile, KeyFile: s.KeyFile, ServerName: s.ServerName}
	}
	return out
}

// sasl returns nil if no mechanism is configured.
func sasl(c *config.Config) *connection.SASL {
	settings := &c.Kafka.Security
	if settings.Mechanism == "" {
		return nil
	}
	out := &connection.SASL{
		Mechanism:      settings.Mechanism,
		Username:       settings.Username,
		Password:       settings.Password,
		Advice:         &settings.PasswordFix,
		Extensions:     settings.OAuth.Extensions,
		AllowPlaintext: settings.AllowPlaintext,
	}
	switch settings.Mechanism {
	case config.MSKIAM:
		out.Mechanism = connection.OAuthBearer
		out.Tokens = awsauth.MSKTokens{Signer: c.AWS, Brokers: c.Kafka.Brokers}
		out.AWSIAM = true
	case connection.OAuthBearer:
		if oauth := &settings.OAuth; oauth.TokenFile != "" {
			out.Tokens = connection.TokenFile(oauth.TokenFile)
		} else {
			out.Tokens = &connection.ClientCredentials{
				URL:    oauth.TokenURL,
				ID:     oauth.ClientID,
				Secret: oauth.ClientSecret,
				Scope:  oauth.Scope,
			}
		}
	}
	return out
}

// CertificateExpiry returns a function that reports when the Kafka client certificate expires, if there is one.
func CertificateExpiry(c *config.Config) func() (at time.Time, ok bool) {
	return security(c).TLS.Expiry // the method accepts a nil TLS
}

// Kafka returns the settings of the Kafka sink.
func Kafka(c *config.Config) kafka.Config {
	transactionalID := ""
	if c.Delivery == config.ExactlyOnce {
		transactionalID = c.Name
	}
	return kafka.Config{
		Brokers:  c.Kafka.Brokers,
		Security: security(c),

		Compression:     c.Kafka.Compression,
		Partitioner:     c.Kafka.Partitioner,
		Linger:          c.Kafka.Linger,
		BatchBytes:      c.Kafka.BatchBytes,
		MaxMessageBytes: c.Kafka.MaxMessageBytes,

		TransactionalID:    transactionalID,
		TransactionTimeout: c.Transaction.Timeout,

		TopicPrefix:      topicPrefix(c),
		CreateTopics:     c.Kafka.CreateTopics,
		TopicPartitions:  int32(c.Kafka.TopicPartitions),
		TopicReplication: int16(c.Kafka.TopicReplication),
		CheckpointTopic:  c.Checkpoint.Topic,

		RejectAfter:           c.Kafka.RejectAfter,
		ParkRejected:          c.Parks(),
		DeadLetterTopic:       c.DeadLetterTopic,
		CreateDeadLetterTopic: c.AutoSetup,
	}
}

// topicPrefix returns the fixed prefix of all event topics, or "" if it is unknown.
func topicPrefix(c *config.Config) string {
	if c.Route != (config.Route{}) { // a regular expression derives the topics, instead of the template c.Topic
		return ""
	}
	prefix, _, _ := strings.Cut(c.Topic, "{")
	return prefix
}

// NewDeadLetters returns the dead-letter log. It is usable only if the sink is Kafka, and does not connect.
func NewDeadLetters(c *config.Config) *deadletter.Log {
	return deadletter.New(deadletter.Config{
		Conn:            KafkaConn(c),
		Topic:           c.DeadLetterTopic,
		Name:            c.Name,
		MaxBytes:        c.Kafka.MaxMessageBytes,
		TimestampColumn: c.Columns.Timestamp != "",
		Limit: func(ctx context.Context) int {
			t, err := kafka.Inspect(ctx, Kafka(c), c.DeadLetterTopic)
			if err != nil { // the topic's size limit is unknown; the write that follows reports the error
				return 0
			}
			return t.MaxBytes
		},
		Validate: func(ctx context.Context) error {
			// If the topic cannot be inspected, the write that follows reports that.
			t, _ := kafka.Inspect(ctx, Kafka(c), c.DeadLetterTopic)
			if r := kafka.CheckDeadLetterRetention(Kafka(c), t); r.Status == preflight.Fail {
				return message.Config(fault.CodeServerSetting, nil, "cannot park an event: "+r.Found,
					advice.Risk("Publishing waits and nothing is skipped."), finding.Fix(r))
			}
			return nil
		},
	})
}

// EventShortfalls returns the ACLs that the connector lacks on its event topics. operations is a list such as
// "Read Write".
func EventShortfalls(ctx context.Context, c *config.Config, operations string) ([]*kafkaconn.Shortfall, error) {
	var all []*kafkaconn.Shortfall
	for _, name := range routing.EventResources(c) {
		shortfall, err := EventShortfall(ctx, c, operations, name)
		if err != nil {
			return nil, err
		}
		if shortfall != nil {
			all = append(all, shortfall)
		}
	}
	return all, nil
}

// EventShortfall is EventShortfalls for one result of EventResource. It returns nil if nothing is missing.
func EventShortfall(ctx context.Context, c *config.Config, operations, name string) (*kafkaconn.Shortfall, error) {
	return KafkaConn(c).FindShortfall(ctx, operations, name, c.IsStateTopic)
}

// Registry returns the client of the Schema Registry.
func Registry(c *config.Config) *schemaregistry.Client {
	r := &c.Registry
	return &schemaregistry.Client{
		URLs:        r.URLs,
		Credentials: r.Credentials,
		CAFile:      r.CAFile,
		CertFile:    r.CertFile,
		KeyFile:     r.KeyFile,
	}
}

// NewEncodingRouter returns a router that fetches its schemas from the Schema Registry.
func NewEncodingRouter(c *config.Config, o schemaregistry.Options) (routing.EncodingRouter, error) {
	return routing.NewEncodingRouter(c, schemaregistry.NewCache(Registry(c), o))
}

// Today is routing.Today with the configured cluster.
func Today(c *config.Config) evidence.Today { return routing.Today(c, KafkaConn(c).ID) }
