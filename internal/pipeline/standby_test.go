package pipeline

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/contract/capability"
)

// scriptedCheck is a Config.CheckStandby that takes a second.
type scriptedCheck struct {
	mu    sync.Mutex
	err   error
	calls int
}

func (c *scriptedCheck) check(context.Context) error {
	time.Sleep(time.Second)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls++
	return c.err
}

// answer returns err for ten minutes, and counts the calls in that time.
func (c *scriptedCheck) answer(err error) int {
	c.mu.Lock()
	c.err, c.calls = err, 0
	c.mu.Unlock()
	time.Sleep(10 * time.Minute)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.calls
}

// startStandby starts an engine beside another instance. A takeover would add the given tables.
func (r *rig) startStandby(added ...string) *scriptedCheck {
	check := &scriptedCheck{}
	r.configure = func(c *Config) {
		c.CheckStandby = check.check
		c.Inspect = func(context.Context) (capability.TableChanges, error) {
			return capability.TableChanges{Added: added}, nil
		}
	}
	r.source.LoseLease(true)
	r.start()
	return check
}

func (r *rig) expectTakeoverErr(label string, want error) {
	r.t.Helper()
	if s := r.engine.Status(); s.State != Standby || !errors.Is(s.TakeoverErr, want) {
		r.t.Errorf("%s: %s with %v, want a standby with %v", label, s.State, s.TakeoverErr, want)
	}
}

var errNoGrant = fault.Config(fault.CodeSetupNeeded, "GRANT SELECT", nil, "the role may not read the table")

func TestStandbyIsCheckedUntilItPasses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		core, warnings := observer.New(zap.WarnLevel)
		r.log = zap.New(core)
		check := r.startStandby()
		r.expectTakeoverErr("at first", errNotChecked)
		check.answer(errNoGrant)
		r.expectTakeoverErr("without the grant", errNoGrant)
		expect.Equal(t, "warnings", warnings.Len(), 1)
		check.answer(nil)
		r.expectTakeoverErr("after the fix", nil)
		expect.Equal(t, "checks after a success", check.answer(errNoGrant), 0)

		// It has been active since, and may have given way because it failed.
		r.source.FreeLease()
		time.Sleep(time.Minute)
		expect.Equal(t, "state", r.state(), Active)
		r.source.LoseLease(true)
		check.answer(errNoGrant)
		r.expectTakeoverErr("as a standby again", errNoGrant)
		if err := r.shutDown(); err != nil {
			t.Error(err)
		}
	})
}

func TestStandbyWithNewTableIsCheckedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		check := r.startStandby("shop.more")
		if calls := check.answer(nil); calls > 12 {
			t.Errorf("%d checks of a second in ten minutes, want at most 2%% of the time", calls)
		}
		check.answer(errors.New("no broker"))
		r.expectTakeoverErr("during an outage", nil)
		hasRows := fault.Config(fault.CodeSetupNeeded, "set OUTBOXD_START", nil, "the table has rows")
		check.answer(hasRows)
		r.expectTakeoverErr("after an insert", hasRows)
		if err := r.shutDown(); err != nil {
			t.Error(err)
		}
	})
}
