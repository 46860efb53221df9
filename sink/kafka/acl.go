package kafka

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// CheckACLs reports, under the check ID id, whether the principal is allowed the operations on a topic: "Read", "Write"
// or "Read Write". It passes if the broker does not say.
func CheckACLs(ctx context.Context, cfg Config, id, topic, operations string) preflight.Result {
	permissions, err := cfg.Cluster().Permissions(ctx, topic)
	if err != nil {
		return preflight.Failed(id, err)
	}
	missing := permissions[topic].Missing(operations)
	switch {
	case !permissions[topic].Reported:
		return preflight.Caveat(id, fmt.Sprintf("the broker does not report the allowed operations on topic %q", topic))
	case len(missing) == 0:
		allowed := strings.Join(strings.Fields(operations), " and ")
		return preflight.OK(id, fmt.Sprintf("%s on topic %q is allowed", allowed, topic))
	}
	return preflight.Fail(id, fmt.Sprintf("the ACL to %s topic %q is missing", strings.Join(missing, " and "), topic),
		cfg.Cluster().GrantFix(strings.Join(missing, " "), kafkaconn.Topic, topic))
}

// writeFix returns the fix that allows writing to a topic. Write implies Describe.
func (c Config) writeFix(topic string) fault.Advice {
	return c.Cluster().GrantFix("Write", kafkaconn.Topic, topic)
}

func (c Config) transactionalIDFix() fault.Advice {
	return c.Cluster().GrantFix("Write", kafkaconn.TransactionalID, c.TransactionalID)
}

// fatal returns the *fault.Error for an error that prevents all publishing.
func (c Config) fatal(err error) error {
	// Event Hubs has its own error code for an unsupported codec.
	eventHubsCodec := errors.Is(err, sarama.ErrUnsupportedForMessageFormat) && c.Cluster().EventHubs()
	switch {
	case errors.Is(err, sarama.ErrTransactionalIDAuthorizationFailed):
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, err,
			fmt.Sprintf("the Write ACL on transactional ID %q is missing", c.TransactionalID), c.transactionalIDFix())
	case eventHubsCodec, errors.Is(err, sarama.ErrUnsupportedCompressionType):
		return fault.Config(fault.CodeAccessDenied, "Set OUTBOXD_KAFKA_COMPRESSION=none.",
			err, "the brokers do not accept records with compression %s", c.Compression)
	case errors.Is(err, sarama.ErrClusterAuthorizationFailed) && c.Cluster().UsesIAM():
		return fault.Config(fault.CodeGrantMissing, kafkaconn.IAMClusterGrant+".",
			err, "the IAM policy does not allow idempotent writes")
	case errors.Is(err, sarama.ErrClusterAuthorizationFailed):
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, err,
			"the Write ACL on topics is missing or, before Kafka 3.0, IdempotentWrite on the cluster",
			c.writeFix(c.TopicPrefix+"*"))
	}
	return fault.Config(fault.CodeAccessDenied,
		"Check Kafka's error for the cause: a cluster ACL, authentication, or a broker that is too old for this client.",
		err, "Kafka rejects all requests from this producer")
}
