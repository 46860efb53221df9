package pipeline

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
)

// A check may read a whole table that is to be added, so the pause after it is a multiple of the time that it took.
const (
	pauseFactorAfterFailure = 4
	pauseFactorAfterSuccess = 50
)

// warnAfter is how long a server must fail to respond before a standby warns of it. A restart of a broker or a lost
// connection usually takes less.
const warnAfter = 10 * time.Second

var errNotChecked = errors.New("its settings have not been checked yet")

// standbyCheck finds out whether a standby could publish if it took over, so that a rollout does not replace a working
// instance with one that cannot, and so that a holder of the lease gives way only to one that can.
//
// The check is repeated until it passes. After that it is repeated only while a table waits to be added, because the
// application may write to that table at any time. A standbyCheck is safe for concurrent use.
type standbyCheck struct {
	check func(context.Context) error // nil: every standby passes, and makes no offer
	log   *zap.Logger

	mu        sync.Mutex
	enabled   bool // the engine is a standby
	postponed bool // a command has borrowed the lease
	err       error
	notBefore time.Time

	// The last report of Config.KeepWarm. It decides the offer, but not the result.
	reachesKafka bool
	kafkaErr     error

	doubtSince time.Time // zero while doubt returns nil
	warned     bool      // and has not logged the end of the problem since
}

// enable makes a check due, unless the engine was a standby already.
//
// The check compares this instance with an active one, and so waits while the lease is borrowed. The instance that has
// lent it needs none.
func (c *standbyCheck) enable(borrowed, wasLastActive bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.postponed = borrowed
	if c.check == nil || c.enabled {
		return
	}
	c.enabled = true
	c.err = errNotChecked
	if borrowed && wasLastActive {
		c.err = nil
	}
	c.notBefore = time.Time{}
	c.reachesKafka = false
	c.kafkaErr = nil
	c.doubtSince = time.Time{}
	c.warned = false
}

// disable discards the result.
func (c *standbyCheck) disable() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.enabled = false
	c.err = nil
}

// result returns why the standby is not known to be able to take over, or nil.
func (c *standbyCheck) result() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// noteBrokers receives the reports of Config.KeepWarm.
func (c *standbyCheck) noteBrokers(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reachesKafka = err == nil
	c.kafkaErr = err
	c.logDoubt()
}

// blocked reports whether the standby's check has failed, or Kafka has been away for long enough to warn.
func (c *standbyCheck) blocked() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	failed := c.err != nil && !errors.Is(c.err, errNotChecked)
	return c.enabled && (c.warned || failed)
}

// mayPublish reports whether the standby reaches Kafka, and its check has found no fault. The check need not have passed:
// it cannot before a first start, and after a slow failure it is not repeated for minutes.
func (c *standbyCheck) mayPublish() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.enabled && c.reachesKafka && fault.As(c.err) == nil
}

// runIfDue is called after each inspection of a series. addsTables says whether a takeover would add a table.
func (c *standbyCheck) runIfDue(series context.Context, addsTables bool) {
	began := time.Now()
	c.mu.Lock()
	due := c.enabled && !c.postponed && (c.err != nil || addsTables) && !began.Before(c.notBefore)
	c.mu.Unlock()
	if !due {
		return
	}
	err := c.check(series)

	c.mu.Lock()
	defer c.mu.Unlock()
	if series.Err() != nil { // the engine has changed its state, or another instance is active
		return
	}
	if c.err != nil || fault.As(err) != nil { // an outage does not undo a success
		c.logFault(err)
		c.err = err
		c.logDoubt()
	}
	pause := pauseFactorAfterSuccess * time.Since(began)
	if c.err != nil {
		pause = pauseFactorAfterFailure * time.Since(began)
	}
	c.notBefore = time.Now().Add(pause)
}

// logFault logs err if it is a new fault. c.mu is held.
func (c *standbyCheck) logFault(err error) {
	previous, f := fault.As(c.err), fault.As(err)
	if f != nil && (previous == nil || previous.Summary() != f.Summary()) {
		c.log.Warn("not ready: this standby could not publish if it took over", display.Fields(f)...)
		c.warned = true
	}
}

// logDoubt warns once of a doubt that has lasted, and logs the end of any problem that was warned of. c.mu is held.
func (c *standbyCheck) logDoubt() {
	doubt := c.doubt()
	switch {
	case doubt == nil:
		c.doubtSince = time.Time{}
	case c.doubtSince.IsZero():
		c.doubtSince = time.Now()
	case !c.warned && time.Since(c.doubtSince) >= warnAfter:
		c.log.Warn("this standby may not be able to take over", zap.Error(doubt), zap.Stringer("fix",
			fault.Run("Check this instance's settings, and its connections to the servers:", "outboxd check")))
		c.warned = true
	}
	if c.warned && c.err == nil && doubt == nil {
		c.log.Info("this standby can take over now")
		c.warned = false
	}
}

// doubt returns the error of a server that the standby needs, or nil. A checkpoint that does not exist yet is none,
// because the holder of the lease is about to save it. c.mu is held.
func (c *standbyCheck) doubt() error {
	switch {
	case c.kafkaErr != nil:
		return c.kafkaErr
	case errors.Is(c.err, errNotChecked), errors.Is(c.err, checkpoint.ErrNone):
		return nil
	}
	return c.err
}
