package kafkaconn

import (
	"errors"
	"strings"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/boundedfile"
	"github.com/outboxd/outboxd/sink/kafka/connection"
)

// Resource types for Grant, as flags of kafka-acls.sh.
const (
	Topic           = "--topic"
	TransactionalID = "--transactional-id"
)

// Denied reports whether err is caused by a missing ACL.
func Denied(err error) bool {
	return errors.Is(err, sarama.ErrTopicAuthorizationFailed) || errors.Is(err, sarama.ErrClusterAuthorizationFailed) || errors.Is(err, sarama.ErrTransactionalIDAuthorizationFailed)
}

// Grant returns the shell command that allows outboxd's principal the space-separated operations,
// such as "Read Write", on a resource. A name that ends in * is a prefix.
func (c Cluster) Grant(operations, resource, name string) string {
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

// principal returns the user that the brokers' authorizer sees, unless they have mapping rules.
func (c Cluster) principal() string {
	switch {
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
