package kafkaconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
)

const (
	// warmInterval leaves a connection over half of maxPoolIdle in which to be taken.
	warmInterval = 4 * time.Second
	// warmPerBroker is what a takeover can need of one broker at once: a connection each for the checkpoint topic, for
	// the sink's bootstrap and its metadata, and for the events.
	warmPerBroker = 4
	// maxWarm limits the connections to all brokers together.
	maxWarm = 16
)

// KeepWarm keeps connections to the brokers ready for other clients until ctx ends, and for some seconds longer. It
// requests nothing but API versions and the brokers' addresses. After each round it calls report, with nil if a
// bootstrap broker has responded. It returns at once unless ReuseConnections is in effect.
func (c Cluster) KeepWarm(ctx context.Context, report func(error)) {
	if c.shared().currentPool() == nil {
		return
	}
	var advertised []string
	for {
		next := time.Now().Add(warmInterval)
		found, err := c.warmAll(ctx, advertised)
		if ctx.Err() != nil {
			return
		}
		report(err)
		switch {
		case fault.As(err) != nil && found == nil:
			next = time.Now().Add(rejectedLoginDelay)
		case advertised == nil && found != nil: // the first round knew only the bootstrap brokers
			next = time.Now()
		}
		if found != nil {
			advertised = found
		}
		if retry.Sleep(ctx, time.Until(next)) != nil {
			return
		}
	}
}

// warmAll warms the bootstrap brokers and the advertised ones, and returns the addresses that are advertised now. It
// fails if no bootstrap broker has responded. Any other error is harmless: a client that finds no connection opens its own.
func (c Cluster) warmAll(ctx context.Context, advertised []string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, warmInterval) // so that a silent broker does not let the others go cold
	defer cancel()
	conf := c.SaramaConfig(ctx)

	addresses := slices.Clone(c.Brokers)
	for _, address := range advertised {
		if !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	addresses = addresses[:min(len(addresses), maxWarm)]

	found := make([][]string, len(addresses))
	errs := make([]error, len(addresses))
	var warming sync.WaitGroup
	for i, address := range addresses {
		warming.Go(func() { found[i], errs[i] = warm(conf, address, min(warmPerBroker, maxWarm/len(addresses))) })
	}
	warming.Wait()

	advertised = slices.Compact(slices.Sorted(slices.Values(slices.Concat(found...))))
	bootstrap := min(len(c.Brokers), maxWarm)
	if len(slices.Concat(found[:bootstrap]...)) > 0 {
		return advertised, nil
	}
	err := errors.Join(errs[:bootstrap]...)
	if ctx.Err() != nil && fault.As(err) == nil { // the errors only say that the connections were closed
		return advertised, fmt.Errorf("no response from %s within %s", strings.Join(c.Brokers, ", "), warmInterval)
	}
	return advertised, cmp.Or[error](err, sarama.ErrBrokerNotAvailable) // one that has just started lists none
}

// warm leaves count recently used connections to one broker in the pool, and returns the addresses that it advertises.
// It dials one connection at a time, because Amazon MSK limits their rate.
func warm(conf *sarama.Config, address string, count int) (advertised []string, err error) {
	if p := dialerOf(conf).pool; p != nil {
		p.discardOld(address, 2*warmInterval) // or they could expire before the next round replaces them
	}
	var brokers []*sarama.Broker
	var requests sync.WaitGroup
	for range count {
		var b *sarama.Broker
		b, err = Connect(conf, address)
		if err != nil {
			break
		}
		brokers = append(brokers, b)
		requests.Go(func() { _, _ = b.ApiVersions(&sarama.ApiVersionsRequest{}) }) // in the version of DialProduce
	}
	requests.Wait()
	if len(brokers) == 0 {
		return nil, err
	}

	for _, b := range brokers[1:] {
		_ = b.Close()
	}
	defer brokers[0].Close() //nolint:errcheck // no request is pending
	advertised, listErr := AdvertisedAddresses(brokers[0])
	return advertised, errors.Join(err, listErr)
}
