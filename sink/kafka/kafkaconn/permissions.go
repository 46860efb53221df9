package kafkaconn

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

// ProbeTopic is named in requests that need a topic but must not affect one. It need not exist.
const ProbeTopic = "outboxd.check"

const (
	probeTimeout      = 8 * time.Second
	maxExaminedTopics = 200 // of those that share a prefix
)

// operationBits are the positions of operations in a topic's authorized operations (KIP-430).
var operationBits = map[string]int{"Read": 3, "Write": 4, "Describe": 8, "DescribeConfigs": 10}

// Permissions is what the principal may do with a topic. Kafka reports that even if the topic does not exist.
type Permissions struct {
	Reported bool  // false: the broker does not say
	allowed  int32 // a bit set; see operationBits
}

// Missing returns those of the space-separated operations that are known to be denied.
func (p Permissions) Missing(operations string) []string {
	return slices.DeleteFunc(strings.Fields(operations), func(operation string) bool {
		return !p.Reported || p.allowed&(1<<operationBits[operation]) != 0
	})
}

// allow reports whether none of the operations is known to be denied.
func (p Permissions) allow(operations string) bool { return len(p.Missing(operations)) == 0 }

func permissionsOf(t *sarama.TopicMetadata, version int16) Permissions {
	if errors.Is(t.Err, sarama.ErrTopicAuthorizationFailed) {
		return Permissions{Reported: true} // nothing is allowed
	}
	// The field exists from version 8 of Metadata, and MinInt32 means that it is not set.
	if version < 8 || t.TopicAuthorizedOperations == math.MinInt32 {
		return Permissions{}
	}
	// The broker has just described the topic, so Describe is allowed. If that bit is missing, the broker does not fill
	// in the field.
	p := Permissions{Reported: true, allowed: t.TopicAuthorizedOperations}
	p.Reported = p.allow("Describe")
	return p
}

// Permissions returns what the principal may do with each of the topics.
func (c Cluster) Permissions(ctx context.Context, topics ...string) (map[string]Permissions, error) {
	conf := c.SaramaConfig(ctx)
	conf.Net.ReadTimeout = probeTimeout
	response, err := AskAny(conf, func(b *sarama.Broker) (*sarama.MetadataResponse, error) {
		return b.GetMetadata(&sarama.MetadataRequest{Version: 8, Topics: topics, IncludeTopicAuthorizedOperations: true})
	})
	if err != nil {
		return nil, err
	}
	all := map[string]Permissions{}
	for _, t := range response.Topics {
		all[t.Name] = permissionsOf(t, response.Version)
	}
	return all, nil
}

// CreationDenied reports whether the principal lacks the ACL to create a topic. It has the controller validate a
// request, which creates nothing. A topic's Permissions cannot answer this, because an ACL on the cluster suffices too.
func (c Cluster) CreationDenied(ctx context.Context, topic string) bool {
	denied := false
	_ = c.withClient(ctx, func(client sarama.Client) error { // other checks report an unreachable broker
		controller, err := client.Controller()
		if err == nil {
			_, err = CreateTopic(controller, c.Adapt(TopicSpec{Name: topic}), true) // only validates
		}
		denied = Denied(err)
		return nil
	})
	return denied
}

// Shortfall is a set of operations that the principal is denied on some topics.
type Shortfall struct {
	Operations []string
	Names      []string // as for Grant
	// Certain is false if the connector may never use the topics that are affected.
	Certain bool
}

// String describes the shortfall as a clause.
func (s *Shortfall) String() string {
	topics := fmt.Sprintf("topic %q", s.Names[0])
	switch {
	case s.Names[0] == AnyTopic:
		topics = "the event topics"
	case strings.HasSuffix(s.Names[0], "*"):
		topics = fmt.Sprintf("the topics %q", s.Names[0])
	}
	if len(s.Names) > 1 {
		topics += fmt.Sprintf(" and %d more", len(s.Names)-1)
	}
	return fmt.Sprintf("the ACL for %s on %s is missing", strings.Join(s.Operations, " and "), topics)
}

// FindShortfall returns those of the space-separated operations that the principal is denied on the topic name, or nil.
// A name that ends in * is a prefix. The topics that ignore selects are not examined, even if they have that prefix.
func (c Cluster) FindShortfall(ctx context.Context, operations, name string, ignore func(topic string) bool) (*Shortfall, error) {
	probe := ProbeName(name)
	var existing []string
	if prefix, ok := strings.CutSuffix(name, "*"); ok {
		counts, err := c.PartitionCounts(ctx)
		if err != nil {
			return nil, err
		}
		existing = slices.DeleteFunc(slices.Sorted(maps.Keys(counts)), func(topic string) bool {
			return !strings.HasPrefix(topic, prefix) || ignore(topic)
		})
		existing = existing[:min(len(existing), maxExaminedTopics)]
	}
	permissions, err := c.Permissions(ctx, append([]string{probe}, existing...)...)
	if err != nil {
		return nil, err
	}
	return shortfall(operations, name, existing, permissions), nil
}

// ProbeName returns name, or for a prefix the name of a topic that only an ACL on that prefix would cover.
func ProbeName(name string) string {
	return strings.Replace(name, "*", "outboxd-check", 1)
}

// shortfall computes FindShortfall's result. permissions covers ProbeName(name) and, if name is a prefix, the existing
// topics that have it.
//
// Suppose that name is "orders.*", and the operations are Write and DescribeConfigs:
//
//   - An ACL on the prefix allows both. Nothing is missing.
//   - One on the prefix allows only Write. DescribeConfigs is reported for the prefix.
//   - There is none on the prefix, but "orders.eu" allows Write. The administrator evidently grants ACLs topic by
//     topic, so only what the writable topics lack is reported. Topics that do not exist yet cannot be examined.
//   - No topic allows Write. Both are reported for the prefix, but not as certain.
func shortfall(operations, name string, existing []string, permissions map[string]Permissions) *Shortfall {
	onName := permissions[ProbeName(name)] // what the ACLs on the topic, or on the whole prefix, allow
	s := &Shortfall{Operations: onName.Missing(operations), Names: []string{name}}
	if len(s.Operations) == 0 {
		return nil
	}
	if !strings.HasSuffix(name, "*") {
		s.Certain = true
		return s
	}

	var writable []string // the existing topics that allow Write
	var lacking []string  // those of them that deny one of the operations
	for _, topic := range existing {
		if !permissions[topic].allow("Write") {
			continue
		}
		writable = append(writable, topic)
		if !permissions[topic].allow(operations) {
			lacking = append(lacking, topic)
		}
	}

	// A writable topic that lacks nothing may be the only one that the connector uses.
	allWritableLack := len(lacking) == len(writable)
	switch {
	case onName.allow("Write"): // the prefix lacks only other operations
		s.Certain = allWritableLack
	case len(lacking) > 0: // ACLs are granted topic by topic: report only these topics, and what they lack
		s.Names = lacking
		s.Operations = slices.DeleteFunc(s.Operations, func(operation string) bool {
			denies := func(topic string) bool { return !permissions[topic].allow(operation) }
			return !slices.ContainsFunc(lacking, denies)
		})
		s.Certain = allWritableLack
	case len(writable) > 0: // ACLs are granted topic by topic, and the writable topics lack nothing
		return nil
	}
	return s
}
