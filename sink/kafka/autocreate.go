package kafka

import (
	"context"
	"strconv"

	"github.com/IBM/sarama"
)

// BrokersAutoCreate reports whether a broker has auto.create.topics.enable=true. It reports
// false if the setting cannot be read, which requires DescribeConfigs on the cluster.
func BrokersAutoCreate(ctx context.Context, cfg Config) bool {
	const name = "auto.create.topics.enable"
	client, err := sarama.NewClient(cfg.Brokers, cfg.lookup(ctx))
	if err != nil {
		return false
	}
	defer client.Close() //nolint:errcheck // nothing is pending
	// The request only discovers the brokers; naming no topic would list them all.
	_ = client.RefreshMetadata("outboxd.check")
	b := client.LeastLoadedBroker()
	if b == nil {
		return false
	}
	resource := &sarama.ConfigResource{Type: sarama.BrokerResource, Name: strconv.Itoa(int(b.ID())), ConfigNames: []string{name}}
	return describeConfigs(b, client.Config(), resource)[name] == "true"
}
