package kafkaconn

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"
)

// purpose says who chose the address of a connection, which decides when the watch may close it.
type purpose int

const (
	forClient  purpose = iota // sarama's client, from the bootstrap addresses or its metadata
	forAddress                // a caller that wants this address, which may be a bootstrap address
	forLeader                 // a caller that wants a leader or coordinator, at the address that the brokers advertise
)

// The API keys of requests that any broker can answer, besides apiVersions.
const (
	apiMetadata        = 3
	apiInitProducerID  = 22 // unless it has a transactional ID
	apiDescribeConfigs = 32 // for a topic
)

// activity is what the watch knows about one connection, from the start of its dial.
type activity struct {
	dialer    *dialer
	address   string
	purpose   purpose
	lifetime  context.Context //nolint:containedctx // the connection is closed when it ends
	abort     context.CancelCauseFunc
	wasListed bool // a probe has listed the address; guarded by watch.mu

	mu        sync.Mutex
	wait      wait
	responded bool
	timer     *time.Timer // one for many requests; see checkSilence
	timerSet  bool
}

// wait is a period in which a connection expects data and receives none.
type wait struct {
	since time.Time // zero: nothing is expected
	api   int16     // of the last request
}

// newActivity returns the activity of a dial that begins now. It lasts until abort is called or the dialer's lifetime
// ends.
func newActivity(d *dialer, address string, p purpose) *activity {
	a := &activity{dialer: d, address: address, purpose: p}
	a.lifetime, a.abort = context.WithCancelCause(d.lifetime)
	if !d.unwatched {
		d.watch.add(a)
		context.AfterFunc(a.lifetime, func() { d.watch.remove(a) })
	}
	a.expect(apiVersions) // a dial counts as part of the first request
	return a
}

// expect notes that a request is being sent.
func (a *activity) expect(api int16) {
	if a.dialer.unwatched {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.wait.api = api
	if a.wait.since.IsZero() {
		a.wait.since = time.Now()
	}
	switch {
	case a.timer == nil:
		a.timer = time.AfterFunc(silentAfter, a.checkSilence)
	case !a.timerSet:
		a.timer.Reset(silentAfter)
	}
	a.timerSet = true
}

// connected notes that the dial has succeeded. The first response on a reused connection may come from memory, and then
// proves nothing.
func (a *activity) connected(reused bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.wait.since = time.Time{}
	a.responded = reused
}

// received notes that data has arrived. more reports whether further data is expected.
func (a *activity) received(now time.Time, more bool) {
	a.mu.Lock()
	a.wait.since = time.Time{}
	if more {
		a.wait.since = now
	}
	api := a.wait.api
	first := !a.responded
	a.responded = true
	a.mu.Unlock()

	if first {
		a.dialer.watch.noteResponse(a.address)
	}
	if api == apiMetadata && a.purpose == forClient {
		a.dialer.hasMetadata.Store(true)
	}
}

// failed notes that the dial or a read has failed with err, and returns the error to report.
func (a *activity) failed(err error) error {
	a.mu.Lock()
	a.wait.since = time.Time{} // nothing more will arrive
	a.mu.Unlock()
	if a.lifetime.Err() == nil {
		a.dialer.watch.noteFailure(a.address)
	}
	return cmp.Or(a.closedByWatch(), err)
}

// closedByWatch returns why the watch has closed the connection, or nil if it has not.
func (a *activity) closedByWatch() error {
	if silent, ok := errors.AsType[*silentError](context.Cause(a.lifetime)); ok {
		return silent
	}
	return nil
}

// checkSilence is the timer's callback. If nothing is expected, it leaves it to the next request to set the timer.
func (a *activity) checkSilence() {
	a.mu.Lock()
	left := silentAfter - time.Since(a.wait.since)
	a.timerSet = !a.wait.since.IsZero() && a.lifetime.Err() == nil
	silent := a.timerSet && left <= 0
	if silent {
		left = silentAfter
	}
	if a.timerSet {
		a.timer.Reset(left)
	}
	a.mu.Unlock()
	if silent {
		a.dialer.watch.startProbe(a.dialer.Cluster)
	}
}

// silence returns the current wait, and reports whether it had lasted for silentAfter by the given time.
func (a *activity) silence(at time.Time) (wait, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.wait, !a.wait.since.IsZero() && at.Sub(a.wait.since) >= silentAfter
}

// toAdvertisedAddress reports whether the address came from the cluster's metadata. watch.mu is held.
func (a *activity) toAdvertisedAddress() bool {
	return a.wasListed || a.purpose == forLeader || (a.purpose == forClient && a.dialer.hasMetadata.Load())
}

// mayAskAnother reports whether sarama's client would repeat the request with another broker if the connection failed.
func (a *activity) mayAskAnother(api int16) bool {
	if a.purpose != forClient || !a.dialer.anyBrokerWillDo() {
		return false
	}
	return api == apiVersions || api == apiMetadata || api == apiInitProducerID || api == apiDescribeConfigs
}
