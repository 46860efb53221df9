package kafkaconn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"github.com/IBM/sarama"
)

// askNextAfter is how long a request that any broker can answer waits for one before it also goes to the next.
const askNextAfter = 500 * time.Millisecond

// AskAny returns the result of request from the first bootstrap broker that answers it, or the errors of all of them.
// request may run concurrently, and its error counts as no answer. conf must come from SaramaConfig.
func AskAny[T any](conf *sarama.Config, request func(*sarama.Broker) (T, error)) (T, error) {
	brokers := anyBroker{conf: conf}
	defer brokers.close()
	return ask(&brokers, dialerOf(conf).Brokers, request)
}

// Connect returns an established connection to the broker at address.
func Connect(conf *sarama.Config, address string) (*sarama.Broker, error) {
	if d, ok := conf.Net.Proxy.Dialer.(*dialer); ok {
		conf = withRoute(conf, route{dialer: d, purpose: forAddress})
	}
	b := sarama.NewBroker(address)
	err := b.Open(conf)
	if err == nil {
		var connected bool
		connected, err = b.Connected() // waits for the dial, which Open has only started
		if connected {
			return b, nil
		}
	}
	if errors.As(err, new(*AdvertisedError)) || errors.As(err, new(*silentError)) { // they name the address
		return nil, err
	}
	return nil, fmt.Errorf("connect to broker %s: %w", address, err)
}

// route is a dialer for connections that sarama's client does not choose.
type route struct {
	dialer  *dialer
	purpose purpose
	wanted  context.Context //nolint:containedctx // if not nil, its end closes the connections
}

// toLeader returns a dialer for an address that the brokers advertise.
func toLeader(conf *sarama.Config) route { return route{dialer: dialerOf(conf), purpose: forLeader} }

// Dial returns a connection that is ready for requests.
func (r route) Dial(_, address string) (net.Conn, error) {
	if r.wanted != nil && r.wanted.Err() != nil {
		return nil, net.ErrClosed
	}
	a := newActivity(r.dialer, address, r.purpose)
	if r.wanted != nil {
		context.AfterFunc(r.wanted, func() { a.abort(nil) })
	}
	return r.dialer.dial(a)
}

func withRoute(conf *sarama.Config, r route) *sarama.Config {
	routed := *conf
	routed.Net.Proxy.Dialer = r
	return &routed
}

// anyBroker sends requests that every broker can answer; see ask. It is not safe for concurrent use.
type anyBroker struct {
	conf *sarama.Config
	kept *candidate // the broker that answered last, or nil
}

func (a *anyBroker) close() {
	if a.kept != nil {
		a.kept.close()
		a.kept = nil
	}
}

// candidate is a broker that ask tries.
type candidate struct {
	address string
	conf    *sarama.Config
	giveUp  context.CancelFunc // ends its dial or request; safe from any goroutine
	broker  *sarama.Broker     // nil while it is not connected
}

func newCandidate(conf *sarama.Config, address string) *candidate {
	wanted, giveUp := context.WithCancel(context.Background())
	r := route{dialer: dialerOf(conf), purpose: forAddress, wanted: wanted}
	return &candidate{address: address, conf: withRoute(conf, r), giveUp: giveUp}
}

func (c *candidate) close() {
	if c.broker != nil {
		_ = c.broker.Close()
		c.broker = nil
	}
}

// answer is the outcome of a request to one candidate.
type answer[T any] struct {
	from   *candidate
	result T
	err    error
}

// ask returns the first successful result of request, or the errors of all brokers in the order of their addresses. It
// begins with the broker that answered last time, and adds the next whenever one fails or askNextAfter passes. Earlier
// brokers can still win, so a slow cluster is never reported as down. request may run concurrently.
func ask[T any](a *anyBroker, addresses []string, request func(*sarama.Broker) (T, error)) (T, error) {
	w := dialerOf(a.conf).watch
	kept := a.kept
	a.kept = nil
	order := w.order(addresses)
	if kept != nil {
		order = moveLast(append(order, kept.address), func(address string) bool { return address != kept.address })
	}

	answers := make(chan answer[T])
	decided := make(chan struct{})
	defer close(decided)
	var pending []*candidate
	errs := map[string]error{}
	for len(order)+len(pending) > 0 {
		var askNext <-chan time.Time
		if len(order) > 0 {
			c := kept
			if c == nil {
				c = newCandidate(a.conf, order[0])
			}
			kept, order, pending = nil, order[1:], append(pending, c)
			go func() {
				result, err := askOne(c, request)
				select {
				case answers <- answer[T]{c, result, err}:
				case <-decided:
					c.close()
				}
			}()
			askNext = time.After(askNextAfter)
		}

		select {
		case <-askNext:
		case got := <-answers:
			i := slices.Index(pending, got.from)
			pending = slices.Delete(pending, i, i+1)
			if got.err != nil {
				errs[got.from.address] = got.err
				continue
			}
			for _, c := range pending[:i] {
				w.noteOvertaken(c.address, got.from.address)
			}
			for _, c := range pending {
				c.giveUp()
			}
			a.kept = got.from
			return got.result, nil
		}
	}

	var all []error
	for _, address := range addresses {
		all = append(all, errs[address])
		delete(errs, address) // it may be repeated
	}
	var none T
	return none, errors.Join(all...)
}

// askOne sends the request to c, and leaves c connected if it succeeds.
func askOne[T any](c *candidate, request func(*sarama.Broker) (T, error)) (result T, err error) {
	reused := c.broker != nil
	if !reused {
		c.broker, err = Connect(c.conf, c.address)
		if err != nil {
			return result, err
		}
	}
	result, err = request(c.broker)
	if err == nil {
		return result, nil
	}
	c.close()
	if reused && !errors.Is(err, os.ErrDeadlineExceeded) { // the broker may accept a new connection
		return askOne(c, request)
	}
	return result, fmt.Errorf("broker %s does not respond: %w", c.address, err)
}
