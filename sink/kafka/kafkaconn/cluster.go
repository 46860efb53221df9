// Package kafkaconn is the Kafka client code that the sink, the checkpoint topic and the commands share. Most of it
// starts from a [Cluster]:
//
//   - Connecting. [Cluster.SaramaConfig] installs a dialer that performs TLS and SASL itself and hands sarama an
//     authenticated connection. That is what lets secrets be reread for every authentication, errors name their cause,
//     and an expiring SASL session be renewed on the same connection. Clients are cheap to create once
//     [Cluster.ReuseConnections] lets each take over the connections of earlier ones.
//   - Avoiding a silent broker. [AskAny] turns to the next broker when one is slow to answer, and a watch closes the
//     connections to a broker that the cluster has dropped.
//   - Writing and reading. A [ProduceConn] pipelines the sink's requests, a [Fetcher] sends single fetches, and
//     [Cluster.Read] reads the committed records of topics without a consumer group.
//   - Administration: creating topics from a [TopicSpec], reading their settings, and asking which operations the
//     principal is allowed without trying them.
//   - The commands and instructions that fixes print, such as [Cluster.Grant] and [Cluster.CreateCommand].
//
// Hosted services need other settings or other advice. They are recognized mostly by their host names.
package kafkaconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/IBM/sarama"
	"github.com/rcrowley/go-metrics"

	"github.com/outboxd/outboxd/fault"
)

// Software is outboxd's name among Kafka's clients, and its default client id.
const Software = "outboxd"

func clientID(s Security) string { return cmp.Or(s.ClientID, Software) }

// Cluster is a Kafka cluster, identified by its connection settings.
type Cluster struct {
	Brokers []string // bootstrap brokers as host:port; at least one
	Security
}

// Validate returns a *fault.Error if the broker list is invalid.
func (c Cluster) Validate() error {
	const variable = "OUTBOXD_KAFKA_BROKERS"
	if len(c.Brokers) == 0 {
		return fault.Config(fault.CodeConfig, "Set "+variable+" to host:port[,host:port].",
			nil, "%s is empty", variable)
	}
	for _, address := range c.Brokers {
		if !isHostPort(address) {
			return fault.Config(fault.CodeConfig, "Write each broker as host:port.",
				nil, "%s: %q is not host:port", variable, address)
		}
	}
	return nil
}

func isHostPort(address string) bool {
	host, port, err := net.SplitHostPort(address)
	return err == nil && host != "" && port != ""
}

// SaramaConfig returns a configuration whose connections last no longer than ctx. When ctx ends, they are closed,
// dialing fails and retries stop pausing. This is the only prompt way to shut down a client whose brokers are down,
// because its Close waits for them.
func (c Cluster) SaramaConfig(ctx context.Context) *sarama.Config {
	conf := sarama.NewConfig()
	conf.ClientID = clientID(c.Security)
	conf.MetricRegistry = nopRegistry{metrics.NewRegistry()}
	conf.Version = sarama.MaxVersion // each request is negotiated down to the broker's version
	if c.EventHubs() {
		conf.Version = sarama.V3_8_0_0 // later ones send ApiVersions 4, on which Event Hubs resets the connection
	}

	conf.Net.Proxy.Enable = true // sarama's only hook for a custom dialer
	conf.Net.Proxy.Dialer = newDialer(ctx, c)

	conf.Metadata.Full = false                   // request only the topics in use, so that others need no ACL
	conf.Metadata.AllowAutoTopicCreation = false // a lookup must not create a topic with the brokers' default settings
	conf.Metadata.Retry.BackoffFunc = func(int, int) time.Duration {
		if ctx.Err() != nil {
			return 0
		}
		return 100 * time.Millisecond
	}
	conf.Producer.Transaction.Retry.BackoffFunc = conf.Metadata.Retry.BackoffFunc // for InitProducerId
	return conf
}

// NewClient returns a client without connecting. conf must come from SaramaConfig, and must not be in use yet.
func (c Cluster) NewClient(conf *sarama.Config) (sarama.Client, error) {
	// For an Event Hubs host name, sarama lowers conf.Version to 1.0, and would then refuse to send the versions that
	// it negotiates. So the original value is restored.
	version := conf.Version
	client, err := sarama.NewClient(c.Brokers, conf)
	if conf.Version != version {
		conf.Version = version
	}
	return client, err
}

// withClient calls use with a temporary client. If use fails after ctx has ended, the error includes ctx's cause.
func (c Cluster) withClient(ctx context.Context, use func(sarama.Client) error) error {
	if err := c.Validate(); err != nil {
		return err
	}
	conf := c.SaramaConfig(ctx)
	conf.Net.ReadTimeout = readTimeout
	client, err := c.NewClient(conf)
	if err != nil {
		return fmt.Errorf("connect to the brokers: %w", err)
	}
	defer func() { _ = client.Close() }()
	if err := use(client); err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	return nil
}

// GateWrites restricts the connections that are opened with conf. They send no request once stopped is closed, and no
// Produce request while mayProduce reports false. conf must come from SaramaConfig, and must not be in use yet.
//
// Responses to earlier requests still arrive. sarama closes a connection after a failed write, so a forbidden write
// waits for the outstanding responses before it fails.
func GateWrites(conf *sarama.Config, stopped <-chan struct{}, mayProduce func() bool) {
	d := dialerOf(conf)
	d.stopped = stopped
	d.mayProduce = mayProduce
}

// clusterMetadata requests the cluster's id and its live brokers, without any topic.
func clusterMetadata(b *sarama.Broker) (*sarama.MetadataResponse, error) {
	return b.GetMetadata(&sarama.MetadataRequest{Version: 4, Topics: []string{}}) // nil would list them all
}

// AdvertisedAddresses returns the addresses of the cluster's live brokers, according to one of them.
func AdvertisedAddresses(b *sarama.Broker) ([]string, error) {
	metadata, err := clusterMetadata(b)
	if err != nil {
		return nil, fmt.Errorf("request the brokers' addresses: %w", err)
	}
	return addressesOf(metadata.Brokers), nil
}

// CodeError returns a response's error code as an error, or nil if it means success.
func CodeError(code sarama.KError) error {
	if code == sarama.ErrNoError {
		return nil
	}
	return code
}

// Unreachable reports whether err is a failure to get a response, rather than an error code in one.
func Unreachable(err error) bool {
	_, responded := errors.AsType[sarama.KError](err)
	return err != nil && !responded
}

// nopRegistry disables sarama's metrics. outboxd does not read them, and they cost memory per broker, topic and request
// type, and time per batch.
type nopRegistry struct{ metrics.Registry }

// GetOrRegister implements metrics.Registry.
func (r nopRegistry) GetOrRegister(name string, constructor any) any {
	switch constructor.(type) {
	case func() metrics.Meter:
		return metrics.NilMeter{}
	case func() metrics.Histogram:
		return metrics.NilHistogram{}
	case func() metrics.Counter:
		return metrics.NilCounter{}
	}
	return r.Registry.GetOrRegister(name, constructor)
}
