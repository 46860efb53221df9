package kafkaconn

import (
	"errors"
	"fmt"

	"github.com/IBM/sarama"
)

// ConnectAny returns a connection to the first broker that responds, or the errors of all of them.
func (c Cluster) ConnectAny(conf *sarama.Config) (*sarama.Broker, error) {
	var errs []error
	for _, address := range c.Brokers {
		b, err := Connect(conf, address)
		if err == nil {
			return b, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// Connect returns an established connection to the broker at address.
func Connect(conf *sarama.Config, address string) (*sarama.Broker, error) {
	b := sarama.NewBroker(address)
	err := b.Open(conf)
	if err == nil {
		var connected bool
		connected, err = b.Connected() // waits for the dial, which Open has only started
		if connected {
			return b, nil
		}
	}
	if errors.As(err, new(*AdvertisedError)) { // it names the address
		return nil, err
	}
	return nil, fmt.Errorf("connect to broker %s: %w", address, err)
}
