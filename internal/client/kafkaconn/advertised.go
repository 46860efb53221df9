package kafkaconn

import (
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/IBM/sarama"
)

// AdvertisedError is a failure to connect to an address that the brokers advertise, as opposed to one that the user has
// configured. It counts as temporary, because the address may be right and its broker merely down.
type AdvertisedError struct {
	Address string
	Err     error
}

func (e *AdvertisedError) Error() string {
	return fmt.Sprintf("cannot reach %s, an address from the brokers' advertised.listeners: %v", e.Address, e.Err)
}

func (e *AdvertisedError) Unwrap() error { return e.Err }

// Advice says what to do about the error.
func (e *AdvertisedError) Advice() string {
	return fmt.Sprintf("Kafka has told outboxd to connect to %s. "+
		"If that broker is running, set its advertised.listeners to an address that this host can reach, or connect through a listener that advertises one.", e.Address)
}

// attribute returns an *AdvertisedError if err is a failure to open a connection to an address that is not a bootstrap
// address, and otherwise err.
func (c Cluster) attribute(address string, err error) error {
	failure, _ := errors.AsType[*net.OpError](err)
	dialFailed := failure != nil && failure.Op == "dial"
	if !dialFailed || slices.Contains(c.Brokers, address) {
		return err
	}
	return &AdvertisedError{Address: address, Err: err}
}

// AdvertisedAddresses returns the addresses of the cluster's live brokers, according to one of them.
func AdvertisedAddresses(b *sarama.Broker) ([]string, error) {
	// A request without a topic would return every topic of the cluster, so this one names a topic that need not exist.
	metadata, err := b.GetMetadata(&sarama.MetadataRequest{Version: 4, Topics: []string{ProbeTopic}})
	if err != nil {
		return nil, fmt.Errorf("request the brokers' addresses: %w", err)
	}
	var addresses []string
	for _, broker := range metadata.Brokers {
		addresses = append(addresses, broker.Addr())
	}
	slices.Sort(addresses)
	return addresses, nil
}
