package kafkaconn

import (
	"context"
	"slices"

	"github.com/IBM/sarama"
)

// Coordinator is the connection to the coordinator of a transactional ID. It is not safe for concurrent use.
//
// sarama's client is not used for this. It sleeps for up to four seconds when there is no coordinator, and a slow
// request on one of its connections holds up all metadata requests.
type Coordinator struct {
	client sarama.Client
	id     string
	broker *sarama.Broker // nil until it is found
	detach func() bool
}

// NewCoordinator returns a coordinator whose connection lasts no longer than the client's. It does not connect.
func NewCoordinator(client sarama.Client, transactionalID string) *Coordinator {
	return &Coordinator{client: client, id: transactionalID}
}

// Broker returns the connection. If there is none, it looks the coordinator up and connects.
func (c *Coordinator) Broker() (*sarama.Broker, error) {
	if c.broker != nil {
		return c.broker, nil
	}
	conf := c.client.Config()
	d := dialerOf(conf)
	finder := anyBroker{conf: conf}
	addresses := slices.Concat(d.Brokers, addressesOf(c.client.Brokers()))
	found, err := ask(&finder, addresses, func(b *sarama.Broker) (*sarama.FindCoordinatorResponse, error) {
		return b.FindCoordinator(&sarama.FindCoordinatorRequest{
			Version:         2,
			CoordinatorKey:  c.id,
			CoordinatorType: sarama.CoordinatorTransaction,
		})
	})
	finder.close()
	if err != nil {
		return nil, err
	}
	if found.Err != sarama.ErrNoError {
		return nil, found.Err
	}
	if found.Coordinator == nil {
		return nil, sarama.ErrConsumerCoordinatorNotAvailable
	}

	b, err := Connect(withRoute(conf, toLeader(conf)), found.Coordinator.Addr())
	if err != nil {
		return nil, err
	}
	c.broker = b
	c.detach = context.AfterFunc(d.lifetime, func() { _ = b.Close() })
	return b, nil
}

// Forget closes the connection, so that Broker looks the coordinator up again.
func (c *Coordinator) Forget() {
	if c.broker != nil {
		c.detach()
		_ = c.broker.Close()
		c.broker = nil
	}
}
