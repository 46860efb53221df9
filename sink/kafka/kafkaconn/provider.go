package kafkaconn

import (
	"context"
	"net"
	"slices"
	"strings"

	"github.com/IBM/sarama"
)

// EventHubsRequestBytes is the largest request, with its size prefix, that is sent to Azure Event Hubs. The service
// closes the connection on a larger one, without a response.
const EventHubsRequestBytes = 1_046_528

// eventHubsUser is the user name whose password is an Event Hubs connection string.
const eventHubsUser = "$ConnectionString"

// EventHubs reports whether the brokers are Azure Event Hubs. It goes by the user and host names. The service's limits
// cannot be learned from a response, because it closes the connection on a request that exceeds them.
func (c Cluster) EventHubs() bool {
	return (c.SASL != nil && c.SASL.Username == eventHubsUser) ||
		c.inDomain(".servicebus.windows.net", ".servicebus.usgovcloudapi.net", ".servicebus.chinacloudapi.cn")
}

// autoMQSetting is a topic setting that only AutoMQ has.
const autoMQSetting = "automq.table.topic.enable"

// AutoMQ reports whether the brokers of a topic are AutoMQ, which keeps its records in object storage and gives every
// partition one replica. It goes by a setting that only AutoMQ's topics have, and so needs DescribeConfigs on the topic.
func (c Cluster) AutoMQ(ctx context.Context, topic string) (found bool) {
	_ = c.withClient(ctx, func(client sarama.Client) error { // a cluster that cannot be asked counts as Apache Kafka
		settings, err := TopicSettings(ctx, client, topic, autoMQSetting)
		_, found = settings[autoMQSetting]
		return err
	})
	return found
}

// UsesIAM reports whether an AWS IAM policy, rather than ACLs, authorizes the requests.
// Amazon MSK accepts OAUTHBEARER only for IAM. So any token for MSK counts as IAM, even if outboxd only reads it from
// a file, such as one that the program outboxd-msk-token writes.
func (c Cluster) UsesIAM() bool {
	if c.SASL == nil || c.SASL.Mechanism != OAuthBearer {
		return false
	}
	if c.SASL.AWSIAM {
		return true
	}
	return c.awsService("kafka") || c.awsService("kafka-serverless")
}

// forbidsTuning reports whether the brokers are Confluent Cloud, MSK Serverless or Redpanda Serverless, which allow
// only a few topic settings.
func (c Cluster) forbidsTuning() bool {
	return c.confluentCloud() || c.awsService("kafka-serverless") || c.inDomain(".mpx.prd.cloud.redpanda.com")
}

// awsService reports whether the brokers are endpoints of the named AWS service.
func (c Cluster) awsService(name string) bool {
	return c.inDomain(".amazonaws.com", ".amazonaws.com.cn") &&
		slices.ContainsFunc(c.hosts(), func(host string) bool { return strings.Contains(host, "."+name+".") })
}

func (c Cluster) confluentCloud() bool { return c.inDomain(".confluent.cloud") }

func (c Cluster) inDomain(suffixes ...string) bool {
	return slices.ContainsFunc(c.hosts(), func(host string) bool {
		return slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(host, suffix) })
	})
}

// hosts returns the brokers' host names in lower case, including the name expected in their certificates.
func (c Cluster) hosts() (names []string) {
	if c.TLS != nil {
		names = append(names, strings.ToLower(c.TLS.ServerName))
	}
	for _, address := range c.Brokers {
		host, _, _ := net.SplitHostPort(address) // Validate reports an invalid address
		names = append(names, strings.ToLower(strings.TrimSuffix(host, ".")))
	}
	return names
}

// Adapt returns the spec as these brokers accept it. Event Hubs has no default partition count or replication factor,
// and documents no setting but cleanup.policy.
func (c Cluster) Adapt(s TopicSpec) TopicSpec {
	if c.EventHubs() {
		s.Partitions = max(s.Partitions, 1)
		s.Replication = 1
		s.Preferred = nil
	}
	return s
}
