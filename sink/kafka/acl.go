package kafka

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/preflight"
)

// ACLCommands returns the shell commands that grant the minimal ACLs for publishing.
func ACLCommands(cfg Config) []string {
	operations := "Write"
	if cfg.CreateTopics {
		operations += " Create"
	}
	commands := []string{cfg.cluster().Grant(operations, kafkaconn.Topic, cfg.TopicPrefix+"*")}
	if cfg.cluster().UsesIAM() {
		commands = append(commands, kafkaconn.IAMClusterGrant)
	}
	if cfg.TransactionalID != "" {
		commands = append(commands, cfg.cluster().Grant("Write", kafkaconn.TransactionalID, cfg.TransactionalID))
	}
	return commands
}

// CheckACLs reports, under the check ID id, whether the principal is allowed the operations on a topic: "Read", "Write"
// or "Read Write". It passes if the broker does not say.
func CheckACLs(ctx context.Context, cfg Config, id, topic, operations string) preflight.Result {
	permissions, err := cfg.cluster().Permissions(ctx, topic)
	if err != nil {
		return preflight.Failed(id, err)
	}
	r := preflight.Result{ID: id, Status: preflight.OK}
	missing := permissions[topic].Missing(operations)
	switch {
	case !permissions[topic].Reported:
		r.Found = fmt.Sprintf("the broker does not report the allowed operations on topic %q", topic)
	case len(missing) == 0:
		r.Found = fmt.Sprintf("%s on topic %q is allowed", strings.Join(strings.Fields(operations), " and "), topic)
	default:
		r.Status = preflight.Fail
		r.Found = fmt.Sprintf("the ACL to %s topic %q is missing", strings.Join(missing, " and "), topic)
		r.Fix = []string{cfg.cluster().GrantFix(strings.Join(missing, " "), kafkaconn.Topic, topic).String()}
	}
	return r
}

// writeFix returns the fix that allows writing to a topic. Write implies Describe.
func (c Config) writeFix(topic string) string {
	return c.cluster().GrantFix("Write", kafkaconn.Topic, topic).String()
}

func (c Config) transactionalIDFix() string {
	return c.cluster().GrantFix("Write", kafkaconn.TransactionalID, c.TransactionalID).String()
}

// fatal returns the *fault.Error for an error that prevents all publishing.
func (c Config) fatal(err error) error {
	// Event Hubs has its own error code for an unsupported codec.
	eventHubsCodec := errors.Is(err, sarama.ErrUnsupportedForMessageFormat) && c.cluster().EventHubs()
	switch {
	case errors.Is(err, sarama.ErrTransactionalIDAuthorizationFailed):
		return fault.Config(fault.CodeGrantMissing, c.transactionalIDFix(),
			err, "the Write ACL on transactional ID %q is missing", c.TransactionalID)
	case eventHubsCodec, errors.Is(err, sarama.ErrUnsupportedCompressionType):
		return fault.Config(fault.CodeAccessDenied, "Set OUTBOXD_KAFKA_COMPRESSION=none.",
			err, "the brokers do not accept records with compression %s", c.Compression)
	case errors.Is(err, sarama.ErrClusterAuthorizationFailed) && c.cluster().UsesIAM():
		return fault.Config(fault.CodeGrantMissing, kafkaconn.IAMClusterGrant,
			err, "the IAM policy does not allow idempotent writes")
	case errors.Is(err, sarama.ErrClusterAuthorizationFailed):
		return fault.Config(fault.CodeGrantMissing, c.writeFix(c.TopicPrefix+"*"),
			err, "the Write ACL on topics is missing or, before Kafka 3.0, IdempotentWrite on the cluster")
	}
	return fault.Config(fault.CodeAccessDenied,
		"Check Kafka's error for the cause: a cluster ACL, authentication, or a broker that is too old for this client.",
		err, "Kafka rejects all requests from this producer")
}
