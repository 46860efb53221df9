package pipeline

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/finding"
)

// A check may read a whole table that is to be added, so the pause after it is a multiple of the time that it took.
const (
	pauseFactorAfterFailure = 4
	pauseFactorAfterSuccess = 50
)

var errNotChecked = errors.New("its settings have not been checked yet")

// standbyCheck finds out whether a standby could publish if it took over, so that a rollout does not replace a working
// instance with one that cannot.
//
// The check is repeated until it passes. After that it is repeated only while a table waits to be added, because the
// application may write to that table at any time. A standbyCheck is safe for concurrent use.
type standbyCheck struct {
	check func(context.Context) error // nil: every standby passes
	log   *zap.Logger

	mu        sync.Mutex
	enabled   bool // the engine is a standby
	err       error
	notBefore time.Time
}

// enable makes a check due, unless the engine was a standby already.
func (c *standbyCheck) enable() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.check == nil || c.enabled {
		return
	}
	c.enabled = true
	c.err = errNotChecked
	c.notBefore = time.Time{}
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

// runIfDue is called after each inspection of a series. addsTables says whether a takeover would add a table.
func (c *standbyCheck) runIfDue(series context.Context, addsTables bool) {
	began := time.Now()
	c.mu.Lock()
	due := c.enabled && (c.err != nil || addsTables) && !began.Before(c.notBefore)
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
		c.logChange(err)
		c.err = err
	}
	pause := pauseFactorAfterSuccess * time.Since(began)
	if c.err != nil {
		pause = pauseFactorAfterFailure * time.Since(began)
	}
	c.notBefore = time.Now().Add(pause)
}

// logChange logs err if it is a new fault, or the end of one. c.mu is held.
func (c *standbyCheck) logChange(err error) {
	previous, f := fault.As(c.err), fault.As(err)
	switch {
	case f != nil && (previous == nil || previous.Found != f.Found):
		c.log.Warn("not ready: this standby could not publish if it took over", finding.Fields(f)...)
	case err == nil && previous != nil:
		c.log.Info("this standby can take over now")
	}
}
