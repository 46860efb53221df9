package wiring

import (
	"context"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/client/awsauth"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/deadletter"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Cluster returns the brokers' addresses and security settings.
func (p *Parts) Cluster() kafkaconn.Cluster {
	return kafkaconn.Cluster{Brokers: p.Kafka.Brokers, Security: p.security}
}

func (p *Parts) newSecurity() kafkaconn.Security {
	out := kafkaconn.Security{SASL: p.sasl(), ClientID: p.Kafka.ClientID, Shared: kafkaconn.NewShared(p.Kafka.Brokers)}
	if s := &p.Kafka.Security; s.TLS {
		out.TLS = &kafkaconn.TLS{CAFile: s.CAFile, CertFile: s.CertFile, KeyFile: s.KeyFile, ServerName: s.ServerName}
	}
	return out
}

// sasl returns nil if no mechanism is configured.
func (p *Parts) sasl() *kafkaconn.SASL {
	settings := &p.Kafka.Security
	if settings.Mechanism == "" {
		return nil
	}
	out := &kafkaconn.SASL{
		Mechanism:      settings.Mechanism,
		Username:       settings.Username,
		Password:       settings.Password,
		PasswordFix:    settings.PasswordFix,
		Extensions:     settings.OAuth.Extensions,
		AllowPlaintext: settings.AllowPlaintext,
	}
	switch settings.Mechanism {
	case config.MSKIAM:
		out.Mechanism = kafkaconn.OAuthBearer
		out.Tokens = awsauth.MSKTokens{Signer: p.signer, Brokers: p.Kafka.Brokers}
		out.AWSIAM = true
	case kafkaconn.OAuthBearer:
		if oauth := &settings.OAuth; oauth.TokenFile != "" {
			out.Tokens = kafkaconn.TokenFile(oauth.TokenFile)
		} else {
			out.Tokens = &kafkaconn.ClientCredentials{
				URL:    oauth.TokenURL,
				ID:     oauth.ClientID,
				Secret: oauth.ClientSecret,
				Scope:  oauth.Scope,
			}
		}
	}
	return out
}

// SinkConfig returns the settings of the Kafka sink.
func (p *Parts) SinkConfig() kafka.Config {
	transactionalID := ""
	if p.Delivery == config.ExactlyOnce {
		transactionalID = p.Name
	}
	return kafka.Config{
		Brokers:  p.Kafka.Brokers,
		Security: p.security,

		Compression:     p.Kafka.Compression,
		Partitioner:     p.Kafka.Partitioner,
		Linger:          p.Kafka.Linger,
		BatchBytes:      p.Kafka.BatchBytes,
		MaxMessageBytes: p.Kafka.MaxMessageBytes,

		TransactionalID:    transactionalID,
		TransactionTimeout: p.Transaction.Timeout,

		TopicPrefix:      topicPrefix(p.Config),
		CreateTopics:     p.Kafka.CreateTopics,
		TopicPartitions:  int32(p.Kafka.TopicPartitions),
		TopicReplication: int16(p.Kafka.TopicReplication),
		CheckpointTopic:  p.Checkpoint.Topic,

		RejectAfter:           p.Kafka.RejectAfter,
		ParkRejected:          p.Parks(),
		DeadLetterTopic:       p.DeadLetterTopic,
		CreateDeadLetterTopic: p.AutoSetup,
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
func (p *Parts) NewDeadLetters() *deadletter.Log {
	return deadletter.New(deadletter.Config{
		Conn:            p.Cluster(),
		Topic:           p.DeadLetterTopic,
		Name:            p.Name,
		MaxBytes:        p.Kafka.MaxMessageBytes,
		TimestampColumn: p.Columns.Timestamp != "",
		Limit: func(ctx context.Context) int {
			t, err := kafka.Inspect(ctx, p.SinkConfig(), p.DeadLetterTopic)
			if err != nil { // the topic's size limit is unknown; the write that follows reports the error
				return 0
			}
			return t.MaxBytes
		},
		Validate: func(ctx context.Context) error {
			// If the topic cannot be inspected, the write that follows reports that.
			t, _ := kafka.Inspect(ctx, p.SinkConfig(), p.DeadLetterTopic)
			if r := kafka.CheckDeadLetterRetention(p.SinkConfig(), t); r.Status == preflight.StatusFail {
				return fault.New(fault.CodeServerSetting, fault.ExitConfig, nil, "cannot park an event: "+r.Found,
					fault.Risk("Publishing waits and nothing is skipped."), r.Fix.Advice())
			}
			return nil
		},
	})
}

// NewRegistry returns the client of the Schema Registry.
func (p *Parts) NewRegistry() *schemaregistry.Client {
	r := &p.Registry
	return &schemaregistry.Client{
		URLs:        r.URLs,
		Credentials: r.Credentials,
		CAFile:      r.CAFile,
		CertFile:    r.CertFile,
		KeyFile:     r.KeyFile,
	}
}

// NewEncodingRouter returns a router that fetches its schemas from the Schema Registry.
func (p *Parts) NewEncodingRouter(o schemaregistry.Options) (routing.EncodingRouter, error) {
	return routing.NewEncodingRouter(p.Config, schemaregistry.NewCache(p.NewRegistry(), o))
}

// Today is routing.Today with the configured cluster.
func (p *Parts) Today() evidence.Today {
	today := routing.Today(p.Config, p.Cluster().ID)
	today.OffsetsUntrusted = p.Cluster().EventHubs()
	return today
}

// Topics returns the access to the event topics for a comparison with the rows.
func (p *Parts) Topics() collect.Topics {
	return collect.NewTopics(p.SinkConfig(), p.NewRegistry, routing.EventResources(p.Config))
}
