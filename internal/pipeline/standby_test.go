package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
)

// scriptedCheck is a Config.CheckStandby that takes a second.
type scriptedCheck struct {
	mu    sync.Mutex
	err   error
	calls int

	kafkaErr atomic.Pointer[error]
}

func (c *scriptedCheck) keepWarm(ctx context.Context, report func(error)) {
	for ; ctx.Err() == nil; _ = retry.Sleep(ctx, 4*time.Second) {
		report(*cmp.Or(c.kafkaErr.Load(), new(error)))
	}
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
	return r.startStandbyWith(&scriptedCheck{}, added...)
}

func (r *rig) startStandbyWith(check *scriptedCheck, added ...string) *scriptedCheck {
	r.configure = func(c *Config) {
		c.CheckStandby, c.KeepWarm = check.check, check.keepWarm
		c.Inspect = func(context.Context) (database.TableChanges, error) {
			check.mu.Lock()
			defer check.mu.Unlock()
			if errors.Is(check.err, checkpoint.ErrNone) {
				return database.TableChanges{}, check.err
			}
			return database.TableChanges{Added: added}, nil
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
	if want != nil && !errors.Is(want, errNotChecked) {
		expect.Equal(r.t, label+": it cannot take over", r.engine.Status().CannotTakeOver, true)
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
		expect.Equal(t, "blocked after the fix", r.engine.Status().CannotTakeOver, false)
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

func TestStandbyOffersAndWarns(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		checkErr, kafkaErr error
		offer              database.Signal
		warnings           int
	}{
		"healthy":                     {offer: database.CanContinue},
		"before the first start":      {checkErr: fmt.Errorf("read: %w", checkpoint.ErrNone), offer: database.ReachesKafka},
		"without the registry":        {checkErr: errors.New("the registry does not respond"), offer: database.CanContinue, warnings: 1},
		"with a fault":                {checkErr: errNoGrant, warnings: 1},
		"with a wrong port":           {checkErr: errNoBroker, kafkaErr: errNoBroker, warnings: 1},
		"cut off after it has passed": {kafkaErr: errNoBroker, warnings: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				core, log := observer.New(zap.InfoLevel)
				r.log = zap.New(core)
				check := r.startStandbyWith(&scriptedCheck{err: c.checkErr})
				check.kafkaErr.Store(&c.kafkaErr)
				check.answer(c.checkErr)
				expect.Equal(t, "offer", r.engine.Offer(), c.offer)
				r.expectTakeoverErr("readiness", c.checkErr)

				check.kafkaErr.Store(nil)
				check.answer(nil)
				expect.Equal(t, "offer after the repair", r.engine.Offer(), database.CanContinue)
				expect.Equal(t, "warnings", log.FilterLevelExact(zap.WarnLevel).Len(), c.warnings)
				expect.Equal(t, "ends of a warning", log.FilterMessage("this standby can take over now").Len(), c.warnings)
				require.NoError(t, "stop", r.shutDown())
			})
		})
	}
}

func TestStandbyDoesNotWarnOfBriefOutages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		core, warnings := observer.New(zap.WarnLevel)
		r.log = zap.New(core)
		check := r.startStandby()
		for range 10 {
			check.kafkaErr.Store(&errNoBroker)
			time.Sleep(9 * time.Second)
			check.kafkaErr.Store(nil)
			time.Sleep(5 * time.Second)
		}
		expect.Equal(t, "warnings", warnings.Len(), 0)
		require.NoError(t, "stop", r.shutDown())
	})
}
