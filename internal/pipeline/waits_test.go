package pipeline

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink"
)

// observeWaits returns a function that lists what the engine has logged of its waits. It must precede start.
func (r *rig) observeWaits() func() []observer.LoggedEntry {
	core, lines := observer.New(zap.InfoLevel)
	r.log = zap.New(core)
	return func() []observer.LoggedEntry { return lines.FilterFieldKey("waited").All() }
}

func (r *rig) expectWait(label, want string) {
	r.t.Helper()
	got := ""
	if wait := r.engine.Status().Wait; wait != nil {
		got = wait.For
	}
	expect.Equal(r.t, label, got, want)
}

func TestLongWaitIsReportedOnce(t *testing.T) {
	t.Parallel()
	// Each function starts the engine, and makes it wait for a minute.
	for want, begin := range map[string]func(*rig){
		waitOpenStream: func(r *rig) {
			r.watchSource(nil).openTime = time.Minute
			r.start()
		},
		waitOpenSink: func(r *rig) { // in several attempts
			until := time.Now().Add(time.Minute)
			r.watchSource(func(c *Config) {
				open := c.OpenSink
				c.OpenSink = func(ctx context.Context) (sink.Sink, error) {
					if time.Now().After(until) {
						return open(ctx)
					}
					time.Sleep(10 * time.Second)
					return nil, errors.New("timeout")
				}
			})
			r.start()
		},
		waitSink: func(r *rig) {
			r.start()
			r.sink().Hold()
			r.insert("a")
			time.AfterFunc(time.Minute, r.sink().ReleaseAll)
		},
		waitSave: func(r *rig) {
			r.start()
			r.store.HoldSaves()
			r.insert("a")
			time.AfterFunc(time.Minute, r.store.ReleaseSaves)
		},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				lines := r.observeWaits()
				begin(r)
				go r.engine.LogWaits(t.Context())
				time.Sleep(4 * time.Second)
				r.expectWait("after 4 s", "")
				time.Sleep(3 * time.Second)
				r.expectWait("after 7 s", want)
				time.Sleep(2 * time.Minute)
				r.expectWait("afterwards", "")
				require.Equal(t, "lines", len(lines()), 1)
				expect.Equal(t, "line", lines()[0].Message, "waiting for "+want)
				require.NoError(t, "stop", r.shutDown())
			})
		})
	}
}

func TestHealthyEngineReportsNoWait(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.source.LoseLease(true)
		lines := r.observeWaits()
		r.start()
		go r.engine.LogWaits(t.Context())
		time.Sleep(time.Minute)
		r.source.FreeLease()
		time.Sleep(time.Minute)
		r.insert("a")
		time.Sleep(time.Minute)
		require.NoError(t, "pause", r.pause())
		time.Sleep(time.Minute)
		expect.Equal(t, "lines", len(lines()), 0)
		require.NoError(t, "stop", r.shutDown())
	})
}
