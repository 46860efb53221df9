package kafkaconn

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
)

const (
	silentAfter   = time.Second            // a dial or a response that takes longer makes its connection silent
	probeInterval = 500 * time.Millisecond // while a connection is silent
	probeLinger   = 10 * time.Second       // how long the probe keeps its connection after the last silence
	rememberFor   = time.Minute            // how long a broker is avoided or spared
)

// watch ends waits for a broker that is frozen or cut off, which would otherwise last until a read timeout. There is
// one for each connector. It does nothing until a connection is silent.
//
// Silence alone proves little: the broker may be slow, enforce a quota, or wait for a replica. So the watch probes. It
// asks any broker, the responder, which brokers the cluster has, and closes a silent connection in three cases:
//
//   - The cluster no longer lists the broker. It leads nothing then.
//   - Any broker can answer the request, and the responder has just shown that it would.
//   - A Produce request is still unanswered well after another broker has left. Before a leader appends to a
//     transaction it asks the coordinator, and it waits for a frozen one until its own request.timeout.ms.
//
// Closing is always safe. To the caller it is a lost connection, after which every request is either repeated
// idempotently or reported as failed.
type watch struct {
	bootstrap []string

	mu         sync.Mutex
	activities map[*activity]struct{}
	known      []string             // the brokers in the producer's metadata
	listed     []string             // the brokers according to the last probe; nil while none is running
	departedAt time.Time            // when a broker was last seen to leave
	responder  string               // the broker that responded while another was silent, unless it has failed since
	avoided    map[string]time.Time // since when a silent broker is the last choice
	spared     map[string]time.Time // since when an avoided broker is known to respond; see judge
	stopProbe  context.CancelFunc   // nil while no probe is running
}

func newWatch(bootstrap []string) *watch {
	return &watch{
		bootstrap:  bootstrap,
		activities: map[*activity]struct{}{},
		avoided:    map[string]time.Time{},
		spared:     map[string]time.Time{},
	}
}

// UseForMetadata declares that the client's own connections carry no request that needs a particular leader. They are
// then moved away from a silent broker even while the cluster lists it. sarama's client would wait for that broker, and
// hold up all its other lookups meanwhile.
func UseForMetadata(client sarama.Client) { dialerOf(client.Config()).metadataOnly.Store(true) }

// RememberBrokers lets the watch probe the brokers that the client knows, in addition to the bootstrap brokers.
func RememberBrokers(client sarama.Client) {
	addresses := addressesOf(client.Brokers())
	w := dialerOf(client.Config()).watch
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(addresses) > 0 {
		w.known = addresses
	}
}

func addressesOf(brokers []*sarama.Broker) []string {
	addresses := make([]string, len(brokers))
	for i, b := range brokers {
		addresses[i] = b.Addr()
	}
	slices.Sort(addresses)
	return addresses
}

func (w *watch) add(a *activity) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.activities[a] = struct{}{}
}

func (w *watch) remove(a *activity) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.activities, a)
	if len(w.activities) == 0 {
		w.endProbe()
	}
}

// startProbe starts the probe with the connection settings of c, unless it is running or there is only one broker.
func (w *watch) startProbe(c Cluster) {
	w.mu.Lock()
	defer w.mu.Unlock()
	alone := len(w.bootstrap) < 2 && len(w.known) < 2
	if w.stopProbe != nil || alone || len(w.activities) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	w.stopProbe = cancel
	go w.probe(ctx, c)
}

// endProbe stops the probe if it is running. w.mu is held.
func (w *watch) endProbe() {
	if w.stopProbe != nil {
		w.stopProbe()
	}
	w.stopProbe = nil
	w.listed = nil
}

// probe requests the list of brokers for as long as a connection is silent, and acts on it. It runs until ctx ends.
func (w *watch) probe(ctx context.Context, c Cluster) {
	conf := c.SaramaConfig(ctx)
	conf.Net.ReadTimeout = monitorTimeout
	dialerOf(conf).unwatched = true
	prober := anyBroker{conf: conf}
	defer prober.close()

	lastSilence := time.Now()
	for {
		delay := probeInterval
		asked := time.Now()
		if candidates := w.candidates(asked); candidates != nil {
			lastSilence = asked
			listed, err := ask(&prober, candidates, listBrokers)
			if err == nil {
				w.judge(prober.kept.address, listed, asked)
			} else if fault.As(err) != nil {
				delay = rejectedLoginDelay
			}
		} else if asked.Sub(lastSilence) > probeLinger {
			w.mu.Lock()
			if ctx.Err() == nil { // otherwise w.stopProbe belongs to a later probe
				w.endProbe()
			}
			w.mu.Unlock()
		}
		if retry.Sleep(ctx, delay) != nil {
			return
		}
	}
}

func listBrokers(b *sarama.Broker) ([]string, error) {
	listed, err := AdvertisedAddresses(b)
	if err == nil && len(listed) == 0 { // it has only just started
		return nil, sarama.ErrBrokerNotAvailable
	}
	return listed, err
}

// candidates returns the brokers to probe, or nil if no connection is silent. Brokers with a silent connection come
// last but are included, because a single frozen replica delays the Produce requests of every leader.
func (w *watch) candidates(now time.Time) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	silent := map[string]bool{}
	for a := range w.activities {
		if _, ok := a.silence(now); ok {
			silent[a.address] = true
		}
	}
	if len(silent) == 0 {
		return nil
	}
	return moveLast(slices.Concat(w.bootstrap, w.listed, w.known), func(address string) bool { return silent[address] })
}

// judge acts on the list of brokers from a probe that began at asked.
func (w *watch) judge(responder string, listed []string, asked time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.noteListing(responder, listed)

	gone := map[string]bool{}
	for a := range w.activities {
		isListed := slices.Contains(listed, a.address)
		a.wasListed = a.wasListed || isListed
		wait, silent := a.silence(asked)
		if !silent {
			continue
		}
		// A bootstrap address need not be one that the brokers advertise, so its absence means nothing by itself. And
		// if a broker responds although it is not listed, the responder is out of date or on another listener. That broker
		// is spared, or it could never complete a slow request.
		hasLeft := !isListed && a.toAdvertisedAddress() && a.address != responder && !isRecent(w.spared[a.address])
		switch {
		case hasLeft:
			gone[a.address] = true
		case a.mayAskAnother(wait.api) && w.hasAlternative(a.address):
			w.avoided[a.address] = time.Now()
			a.abort(&silentError{a.address, "broker " + responder + " does"})
		case wait.api == apiProduce && wait.since.Before(w.departedAt) && asked.Sub(w.departedAt) >= silentAfter:
			a.abort(&silentError{a.address, "may be waiting for a broker that has left the cluster"})
		}
	}

	for a := range w.activities {
		if gone[a.address] { // also its idle connections, each of which would cost another wait
			w.avoided[a.address] = time.Now()
			w.departedAt = time.Now()
			a.abort(&silentError{a.address, "the cluster no longer lists it"})
		}
	}
}

// noteListing records the result of a probe. w.mu is held.
func (w *watch) noteListing(responder string, listed []string) {
	if slices.ContainsFunc(w.listed, func(address string) bool { return !slices.Contains(listed, address) }) {
		w.departedAt = time.Now()
	}
	w.listed = listed
	w.responder = responder
	delete(w.avoided, responder)
	maps.DeleteFunc(w.spared, func(address string, _ time.Time) bool { return slices.Contains(listed, address) })
}

// hasAlternative reports whether a sarama client that gives up on address can reach a broker that responds. Until it
// has metadata, it knows only the bootstrap addresses. w.mu is held.
func (w *watch) hasAlternative(address string) bool {
	if w.responder == "" || w.responder == address {
		return false
	}
	return slices.Contains(w.bootstrap, w.responder) || !slices.Contains(w.bootstrap, address)
}

// refusal returns an error if a sarama client should choose another broker than the one at address.
func (w *watch) refusal(address string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if isRecent(w.avoided[address]) && w.hasAlternative(address) {
		return &silentError{address, "broker " + w.responder + " does"}
	}
	return nil
}

// order returns the addresses without repetitions, and with those of avoided brokers last.
func (w *watch) order(addresses []string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return moveLast(addresses, func(address string) bool { return isRecent(w.avoided[address]) })
}

// noteOvertaken records that responder has responded before the broker at address, which was asked earlier.
func (w *watch) noteOvertaken(address, responder string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.avoided[address] = time.Now()
	w.responder = responder
}

// noteResponse records the first response on a new connection.
func (w *watch) noteResponse(address string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, ok := w.avoided[address]; ok {
		delete(w.avoided, address)
		w.spared[address] = time.Now()
	}
}

// noteFailure records that a connection has failed. Without a responder, no broker is refused.
func (w *watch) noteFailure(address string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.responder == address {
		w.responder = ""
	}
}

func isRecent(t time.Time) bool { return time.Since(t) < rememberFor }

// moveLast returns the addresses without repetitions, and with those for which isLast reports true at the end.
func moveLast(addresses []string, isLast func(string) bool) []string {
	var first, last []string
	for i, address := range addresses {
		switch {
		case slices.Contains(addresses[:i], address):
		case isLast(address):
			last = append(last, address)
		default:
			first = append(first, address)
		}
	}
	return append(first, last...)
}

// silentError is why the watch has closed or refused a connection.
type silentError struct{ address, evidence string }

func (e *silentError) Error() string {
	return fmt.Sprintf("broker %s does not respond, and %s", e.address, e.evidence)
}

// Unwrap makes the error count as a lost connection, for sarama and for the status.
func (e *silentError) Unwrap() error { return &net.OpError{Op: "read", Net: "tcp", Err: net.ErrClosed} }
