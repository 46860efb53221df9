package pipeline

import (
	"context"
	"fmt"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/database"
)

func TestHolderDrainsAndSavesBeforeItLendsTheLease(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		other := r.pair()
		r.startWithEventInFlight()
		other.during(2*time.Second, nil, database.Borrowing)
		expect.Equal(t, "state with an event in flight", r.state(), Draining)
		expect.Equal(t, "the status says why", r.engine.Status().Lending, true)

		r.sink().ReleaseAll()
		time.Sleep(time.Minute)
		expect.Equal(t, "state", r.state(), Standby)
		expect.Equal(t, "holder", r.engine.Status().Holder, database.Borrower)
		expect.Equal(t, "saved position", r.savedPosition(), "fake:2")
		other.locked(func() { expect.Equal(t, "open sinks when it stood by", fmt.Sprint(other.lent), "[0]") })

		r.insert("a")
		other.during(time.Minute, nil, database.NoSignal)
		expect.Equal(t, "state afterwards", r.state(), Active)
		r.expectDelivered("afterwards", 1, 2, 3)
		expect.Equal(t, "warnings", other.log.FilterLevelExact(zap.WarnLevel).Len(), 0)
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestHolderLendsTheLeaseAlthoughItCannotDrain(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		other := r.pair()
		r.startWithEventInFlight()
		other.during(2*time.Minute, nil, database.Borrowing)
		expect.Equal(t, "state", r.state(), Standby)
		expect.Equal(t, "saved position", r.savedPosition(), "fake:1")
		expect.Equal(t, "warnings about the drain", other.log.FilterMessage(msgUnacknowledged).Len(), 1)
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestPausedHolderLendsTheLeaseAndStaysPaused(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		other := r.pair()
		r.start()
		time.Sleep(time.Second)
		require.NoError(t, "pause", r.pause())
		other.during(time.Minute, nil, database.Borrowing)
		expect.Equal(t, "state while it is lent", r.state(), Standby)
		other.during(time.Minute, nil, database.NoSignal)
		expect.Equal(t, "state afterwards", r.state(), Paused)
		require.NoError(t, "stop", r.shutDown())
	})
}

// A check that compared the instance with the command would find fault with whatever the command is repairing.
func TestLenderStaysReadyForARolloutWithoutACheck(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		other := r.pair()
		pair := r.configure
		r.configure = func(c *Config) {
			pair(c)
			c.Inspect = func(context.Context) (database.TableChanges, error) { return database.TableChanges{}, nil }
			c.CheckStandby = func(context.Context) error { return checkpoint.ErrOpen }
		}
		r.start()
		time.Sleep(time.Second)
		other.during(time.Minute, nil, database.Borrowing)
		status := r.engine.Status()
		expect.Equal(t, "state", status.State, Standby)
		expect.Equal(t, "why it could not take over", status.TakeoverErr, nil)
		expect.Equal(t, "blocked", status.CannotTakeOver, false)
		require.NoError(t, "stop", r.shutDown())
	})
}
