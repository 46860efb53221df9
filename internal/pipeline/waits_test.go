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

// logWaits returns the lines that Engine.LogWaits writes until the test ends.
func (r *rig) logWaits() *observer.ObservedLogs {
	core, lines := observer.New(zap.InfoLevel)
	go r.engine.LogWaits(r.t.Context(), zap.New(core))
	return lines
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
				begin(r)
				lines := r.logWaits()
				time.Sleep(4 * time.Second)
				r.expectWait("after 4 s", "")
				time.Sleep(3 * time.Second)
				r.expectWait("after 7 s", want)
				time.Sleep(2 * time.Minute)
				r.expectWait("afterwards", "")
				require.Equal(t, "lines", lines.Len(), 1)
				expect.Equal(t, "line", lines.All()[0].Message, "waiting for "+want)
				require.NoError(t, "stop", r.shutDown())
			})
		})
	}
}

func TestHealthyEngineReportsNoWait(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.source.LoseLease(true)
		r.start()
		lines := r.logWaits()
		time.Sleep(time.Minute)
		r.source.FreeLease()
		time.Sleep(time.Minute)
		r.insert("a")
		time.Sleep(time.Minute)
		require.NoError(t, "pause", r.pause())
		time.Sleep(time.Minute)
		expect.Equal(t, "lines", lines.Len(), 0)
		require.NoError(t, "stop", r.shutDown())
	})
}
