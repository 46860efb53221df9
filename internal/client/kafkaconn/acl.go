package kafkaconn

import (
	"errors"
	"fmt"
	"strings"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/sink/kafka/connection"
)

// Resource types for Grant, as flags of kafka-acls.sh.
const (
	Topic           = "--topic"
	TransactionalID = "--transactional-id"
)

// Denied reports whether err is caused by a missing ACL.
func Denied(err error) bool {
	return errors.Is(err, sarama.ErrTopicAuthorizationFailed) ||
		errors.Is(err, sarama.ErrClusterAuthorizationFailed) ||
		errors.Is(err, sarama.ErrTransactionalIDAuthorizationFailed)
}

// Grant returns the shell command that allows outboxd's principal the space-separated operations,
// such as "Read Write", on a resource. A name that ends in * is a prefix. For a service that does not
// use ACLs, it returns an instruction instead.
func (c Cluster) Grant(operations, resource, name string) string {
	switch {
	case c.UsesIAM():
		return iamGrant(operations, resource, name)
	case c.EventHubs():
		return eventHubsGrant(operations, name)
	}
	args := []string{"--add", "--allow-principal", "User:" + c.principal()}
	for operation := range strings.FieldsSeq(operations) {
		args = append(args, "--operation", operation)
	}
	if prefix, ok := strings.CutSuffix(name, "*"); ok && prefix != "" {
		args = append(args, resource, prefix, "--resource-pattern-type", "prefixed")
	} else {
		args = append(args, resource, name)
	}
	return c.Command("kafka-acls.sh", args...)
}

// iamActions are the IAM actions that correspond to the operations on a topic. Each also needs DescribeTopic.
var iamActions = map[string]string{"Read": "ReadData", "Write": "WriteData", "Create": "CreateTopic", "DescribeConfigs": "DescribeTopicDynamicConfiguration"}

// IAMClusterGrant is the instruction for the IAM actions that a producer needs on the cluster.
const IAMClusterGrant = "In the IAM policy, allow kafka-cluster:Connect, kafka-cluster:WriteDataIdempotently on arn:aws:kafka:REGION:ACCOUNT:cluster/CLUSTER/UUID"

func iamGrant(operations, resource, name string) string {
	actions := []string{"DescribeTransactionalId", "AlterTransactionalId"}
	if resource == Topic {
		actions = []string{"DescribeTopic"}
		for operation := range strings.FieldsSeq(operations) {
			if action, ok := iamActions[operation]; ok {
				actions = append(actions, action)
			}
		}
	}
	return fmt.Sprintf("In the IAM policy, allow kafka-cluster:%s on arn:aws:kafka:REGION:ACCOUNT:%s/CLUSTER/UUID/%s",
		strings.Join(actions, ", kafka-cluster:"), strings.TrimPrefix(resource, "--"), name)
}

func eventHubsGrant(operations, name string) string {
	claims, role := "Manage", "Data Owner"
	switch operations {
	case "Write":
		claims, role = "Send", "Data Sender"
	case "Read":
		claims, role = "Listen", "Data Receiver"
	case "Read Write":
		claims, role = "Send and Listen", "Data Sender and Data Receiver"
	}
	return fmt.Sprintf("For event hub %s, use a shared access policy with %s, or assign Azure Event Hubs %s", name, claims, role)
}

// principal returns the user that the brokers' authorizer sees, unless they have mapping rules.
func (c Cluster) principal() string {
	switch {
	case c.confluentCloud(): // the user name is an API key, which is not a principal
		return "SERVICE-ACCOUNT-OR-POOL-ID"
	case c.SASL != nil && c.SASL.Mechanism == connection.OAuthBearer:
		return "SUBJECT-OF-THE-TOKEN"
	case c.SASL != nil:
		return c.SASL.Username
	case c.TLS != nil && c.TLS.CertFile != "":
		if cert, err := boundedfile.KeyPair(c.TLS.CertFile, c.TLS.KeyFile); err == nil && cert.Leaf != nil {
			if name := principalName(cert.Leaf.RawSubject); name != "" {
				return name
			}
		}
	}
	return "ANONYMOUS"
}
