package pipeline

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/database"
)

// startOn starts an instance that signs its saves, and leaves it idle for a minute.
func (r *rig) startOn(host string) {
	r.configure = func(c *Config) { c.Instance = checkpoint.Instance{Host: host, Address: ":8080"} }
	r.start()
	time.Sleep(time.Minute)
}

func TestTakeoverSavesItsNameOnce(t *testing.T) {
	for name, paused := range map[string]bool{"idle": false, "paused": true} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, r *rig) {
				r.startOn("first")
				if paused {
					require.NoError(t, "pause", r.pause())
				}
				require.NoError(t, "stop", r.shutDown())
				before := r.store.Saves()

				r.startOn("second")
				saves := r.store.Saves()[len(before):]
				require.Equal(t, "saves", len(saves), 1)
				expect.Equal(t, "saved by", saves[0].SavedBy(), checkpoint.Instance{Host: "second", Address: ":8080", Session: "1"})
				expect.Equal(t, "it is still paused", saves[0].Paused != nil, paused)
				expect.Equal(t, "it keeps the time of the last save", saves[0].SavedAt.Equal(before[len(before)-1].SavedAt), paused)
				require.NoError(t, "stop", r.shutDown())
			})
		})
	}
}

func TestStandbyNamesTheHolderOnceThatHasSigned(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		var saver atomic.Pointer[checkpoint.Instance]
		var inspections atomic.Int32
		saver.Store(&checkpoint.Instance{Host: "crashed", Session: "9"})
		r.configure = func(c *Config) {
			c.Instance = checkpoint.Instance{Host: "standby"}
			c.Inspect = func(context.Context) (database.TableChanges, error) {
				inspections.Add(1)
				r.engine.NoteSaver(*saver.Load())
				return database.TableChanges{}, nil
			}
		}
		r.source.LoseLease(true)
		r.start()
		time.Sleep(time.Second)
		expect.Contains(t, "refusal before the holder has saved", r.pause().Error(), "this instance is a standby")
		expect.Equal(t, "the active instance before it has saved", r.engine.Status().Active, nil)

		saver.Store(&checkpoint.Instance{Host: "web-2", Session: "2"})
		time.Sleep(maxInspectionDelay)
		expect.Contains(t, "refusal", r.pause().Error(), "the active one is on web-2")
		expect.Contains(t, "refusal of a list", r.engine.RequireCheckpoint().Error(), "the active one is on web-2")

		inspections.Store(0)
		time.Sleep(2 * reinspectionInterval)
		expect.Equal(t, "later inspections", inspections.Load(), 2)
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestOnlyTheHolderIsNamed(t *testing.T) {
	t.Parallel()
	type names = checkpoint.Instance
	const holder = "the instance at localhost (database session 12)"
	self := names{Host: "web-1", Address: ":8080"}
	for name, c := range map[string]struct {
		saver  names
		holder string
		want   string
	}{
		"another host":                {names{Host: "web-2", Address: ":8080", Session: "12"}, holder, "on web-2: outboxd"},
		"another node of a cluster":   {names{Host: "web-2", Address: ":8080", Session: "12"}, "the instance (database session 12 on db-2:3306)", "on web-2: outboxd"},
		"the same host":               {names{Host: "web-1", Address: "127.0.0.1:8081", Session: "12"}, holder, "on web-1: OUTBOXD_HTTP_ADDR=127.0.0.1:8081 outboxd"},
		"an address beyond that host": {names{Host: "web-1", Address: "elsewhere:8081", Session: "12"}, holder, "on web-1, with that instance's OUTBOXD_HTTP_ADDR: outboxd"},
		"a former holder":             {names{Host: "web-2", Address: ":8080", Session: "1"}, holder, ""},
		"an unsigned save":            {names{}, holder, ""},
		"its own reused session id":   {names{Host: "web-1", Address: ":8080", Session: "12"}, holder, ""},
	} {
		got := ""
		if a := findActive(self, c.saver, c.holder); a != nil {
			got = a.Place() + ": " + a.Command("outboxd")
		}
		expect.Equal(t, name, got, c.want)
	}
}
