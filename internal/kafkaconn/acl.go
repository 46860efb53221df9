package kafkaconn

import (
	"errors"
	"strings"

	"github.com/IBM/sarama"
)

// Resources that rights are given on, as kafka-acls.sh names them.
const (
	Topic           = "--topic"
	TransactionalID = "--transactional-id"
)

// Denied reports whether a broker refused for want of a right.
func Denied(err error) bool {
	return errors.Is(err, sarama.ErrTopicAuthorizationFailed) || errors.Is(err, sarama.ErrClusterAuthorizationFailed) || errors.Is(err, sarama.ErrTransactionalIDAuthorizationFailed)
}

// Grant is the command by which an administrator gives us rights, separated by
// spaces ("Read Write"), on a resource: Topic or TransactionalID and its name. A
// name that ends in * stands for all that begin so.
func (c Config) Grant(operations, resource, name string) string {
	b := []string{"--add", "--allow-principal", "User:" + c.principal()}
	for operation := range strings.FieldsSeq(operations) {
		b = append(b, "--operation", operation)
	}
	prefix, prefixed := strings.CutSuffix(name, "*")
	switch {
	case !prefixed:
		b = append(b, resource, name)
	case prefix == "":
		b = append(b, resource, "*")
	default:
		b = append(b, resource, prefix, "--resource-pattern-type", "prefixed")
	}
	return c.Command("kafka-acls.sh", b...)
}

// principal is who we are to the brokers' authorizer, if they make nothing else of it.
func (c Config) principal() string {
	switch {
	case c.SASL != nil && c.SASL.Mechanism == OAuthBearer:
		return "SUBJECT-OF-THE-TOKEN"
	case c.SASL != nil:
		return c.SASL.Username
	}
	if subject := subject(c.TLS); subject != "" {
		return subject
	}
	return "ANONYMOUS"
}
