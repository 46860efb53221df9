package kafkaconn

import (
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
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

// Grant returns the shell command that allows outboxd's principal the space-separated operations, such as "Read Write",
// on a resource. A name that ends in * is a prefix. For MSK's IAM policies and Azure Event Hubs, which do not use ACLs,
// it returns an instruction instead.
func (c Cluster) Grant(operations, resource, name string) string {
	return c.grants(operations, resource, []string{name})[0]
}

// GrantAll is Grant for any number of topics, in as few commands as possible.
func (c Cluster) GrantAll(operations string, topics ...string) []string {
	return c.grants(operations, Topic, topics)
}

// AnyTopic is the name, as for Grant, of the topics whose names have no fixed beginning.
const AnyTopic = "*"

// GrantFix is Grant for one or more resources, as the fix of a fault. With Write on a topic it grants DescribeConfigs, as
// `outboxd setup` does, so that an administrator is asked only once.
//
// An ACL on AnyTopic would cover the whole cluster, so the fix asks for the topics' names instead.
func (c Cluster) GrantFix(operations, resource string, names ...string) fault.Advice {
	if resource == Topic && slices.Contains(names, AnyTopic) {
		return fault.Run("Replace TOPICS by a list of the event topics, and grant the ACLs that this prints:",
			"outboxd setup --dry-run --topics TOPICS")
	}
	if resource == Topic {
		operations = strings.Replace(operations, "Write", "Write DescribeConfigs", 1)
	}
	grants := c.grants(operations, resource, names)
	switch {
	case c.UsesIAM(), c.EventHubs():
		return fault.Do("%s.", strings.Join(grants, ". "))
	case c.TLS != nil, c.SASL != nil:
		return fault.Run("To allow it, add a Kafka administrator's --command-config and run:", strings.Join(grants, " && "))
	}
	return fault.Run("To allow it, run:", strings.Join(grants, " && "))
}

// grants returns the commands or instructions that allow the operations on all of names.
func (c Cluster) grants(operations, resource string, names []string) (grants []string) {
	// The arguments that name the resources. One command cannot have both literal names and prefixes.
	var literal, prefixed []string
	for _, name := range names {
		prefix, isPrefix := strings.CutSuffix(name, "*")
		switch {
		case c.UsesIAM():
			grants = append(grants, iamGrant(operations, resource, name))
		case c.EventHubs():
			grants = append(grants, eventHubsGrant(operations, name))
		case isPrefix && prefix != "":
			prefixed = append(prefixed, resource, prefix)
		default:
			literal = append(literal, resource, name)
		}
	}
	if len(literal) > 0 {
		grants = append(grants, c.aclCommand(operations, literal))
	}
	if len(prefixed) > 0 {
		grants = append(grants, c.aclCommand(operations, append(prefixed, "--resource-pattern-type", "prefixed")))
	}
	return grants
}

func (c Cluster) aclCommand(operations string, resources []string) string {
	args := []string{"--add", "--allow-principal", "User:" + c.principal()}
	for operation := range strings.FieldsSeq(operations) {
		args = append(args, "--operation", operation)
	}
	return c.Command("kafka-acls.sh", append(args, resources...)...)
}

// Covers reports whether an ACL on name, as for Grant, applies to a topic.
func Covers(name, topic string) bool {
	prefix, isPrefix := strings.CutSuffix(name, "*")
	return name == topic || (isPrefix && strings.HasPrefix(topic, prefix))
}

// readFault returns the fault for a topic that may not be read.
func (c Cluster) readFault(topic string, err error) error {
	return fault.New(fault.CodeGrantMissing, fault.ExitConfig, err, fmt.Sprintf("the ACL to read topic %q is missing", topic),
		c.GrantFix("Read", Topic, topic))
}

// iamActions are the IAM actions that correspond to the operations on a topic. Each also needs DescribeTopic.
var iamActions = map[string]string{
	"Read":            "ReadData",
	"Write":           "WriteData",
	"Create":          "CreateTopic",
	"DescribeConfigs": "DescribeTopicDynamicConfiguration",
}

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
	claims := "Manage"
	role := "Data Owner"
	switch strings.Replace(operations, " DescribeConfigs", "", 1) { // the service has no such right
	case "Write":
		claims = "Send"
		role = "Data Sender"
	case "Read":
		claims = "Listen"
		role = "Data Receiver"
	case "Read Write":
		claims = "Send and Listen"
		role = "Data Sender and Data Receiver"
	}
	return fmt.Sprintf("For event hub %s, use a shared access policy with %s, or assign Azure Event Hubs %s",
		name, claims, role)
}

// principal returns the user that the brokers' authorizer sees, unless they have mapping rules.
func (c Cluster) principal() string {
	switch {
	case c.confluentCloud(): // the user name is an API key, which is not a principal
		return "SERVICE-ACCOUNT-OR-POOL-ID"
	case c.SASL != nil && c.SASL.Mechanism == OAuthBearer:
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

// nameAttribute is one part of a subject, such as CN=outboxd.
type nameAttribute struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// nameAttributeSET is a relative distinguished name. encoding/asn1 decodes a slice as an ASN.1 SET if the name of
// its type ends in SET.
type nameAttributeSET []nameAttribute

// attributeKeywords are the attribute types that RFC 2253 has names for.
var attributeKeywords = map[string]string{
	"2.5.4.3":                    "CN",
	"2.5.4.6":                    "C",
	"2.5.4.7":                    "L",
	"2.5.4.8":                    "ST",
	"2.5.4.9":                    "STREET",
	"2.5.4.10":                   "O",
	"2.5.4.11":                   "OU",
	"0.9.2342.19200300.100.1.1":  "UID",
	"0.9.2342.19200300.100.1.25": "DC",
}

// principalName formats the DER subject of a client certificate as a broker does: RFC 2253, in the reverse of the
// certificate's order. pkix.Name would impose its own order. It returns "" for invalid DER.
func principalName(subject []byte) string {
	var sets []nameAttributeSET
	if _, err := asn1.Unmarshal(subject, &sets); err != nil {
		return ""
	}
	var names []string
	for _, set := range slices.Backward(sets) {
		parts := make([]string, len(set))
		for i, a := range set {
			parts[i] = a.format()
		}
		names = append(names, strings.Join(parts, "+"))
	}
	return strings.Join(names, ",")
}

// format returns TYPE=VALUE. The value of an unknown type, or one that is not a string, is written in hexadecimal.
func (a nameAttribute) format() string {
	keyword, named := attributeKeywords[a.Type.String()]
	if !named {
		return fmt.Sprintf("%s=#%x", a.Type, a.Value.FullBytes)
	}
	var value string
	if _, err := asn1.Unmarshal(a.Value.FullBytes, &value); err != nil {
		return fmt.Sprintf("%s=#%x", keyword, a.Value.FullBytes)
	}

	// Special characters are escaped, and so are the spaces outside value[start:end].
	start := len(value) - len(strings.TrimLeft(value, " "))
	end := len(strings.TrimRight(value, " "))
	var escaped strings.Builder
	for i, r := range value {
		if i < start || i >= end || strings.ContainsRune(`,=+<>#;"\`, r) {
			escaped.WriteByte('\\')
		}
		escaped.WriteRune(r)
	}
	return keyword + "=" + escaped.String()
}
