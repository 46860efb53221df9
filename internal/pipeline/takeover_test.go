package pipeline

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// watchedSource counts the requests to a source, and can fail or delay them.
type watchedSource struct {
	*sourcetest.Fake
	acquireErr atomic.Pointer[error]
	judgeErr   error
	openTime   time.Duration

	acquires, judges, opens atomic.Int32
}

func (s *watchedSource) Acquire(ctx context.Context, waiting func(string)) (database.Lease, error) {
	s.acquires.Add(1)
	if err := s.acquireErr.Load(); err != nil {
		return nil, *err
	}
	return s.Fake.Acquire(ctx, waiting)
}

func (s *watchedSource) ValidatePosition(context.Context, source.Position) error {
	s.judges.Add(1)
	return s.judgeErr
}

func (s *watchedSource) Open(ctx context.Context, from source.Position) (database.Stream, error) {
	s.opens.Add(1)
	time.Sleep(s.openTime)
	return s.Fake.Open(ctx, from)
}

// watchSource gives the rig a checkpoint and a watchedSource. configure may be nil.
func (r *rig) watchSource(configure func(*Config)) *watchedSource {
	watched := &watchedSource{Fake: r.source}
	r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", SavedAt: time.Now()})
	r.configure = func(c *Config) {
		c.Source, c.Positions = watched, watched
		if configure != nil {
			configure(c)
		}
	}
	return watched
}

func TestInspectedStandbyValidatesOnlyInOpen(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		var verifications atomic.Int32
		var warm atomic.Bool
		watched := r.watchSource(func(c *Config) {
			c.Inspect = func(context.Context) (database.TableChanges, error) { return database.TableChanges{}, nil }
			c.VerifyCheckpoint = func(context.Context, checkpoint.Checkpoint, bool) error {
				verifications.Add(1)
				return nil
			}
			c.KeepWarm = func(ctx context.Context, _ func(error)) {
				warm.Store(true)
				<-ctx.Done()
				warm.Store(false)
			}
		})
		r.source.LoseLease(true)
		r.start()
		time.Sleep(10 * time.Minute)
		expect.Equal(t, "the standby is kept warm", warm.Load(), true)
		expect.Equal(t, "sinks of the standby", len(r.sinks), 0)

		r.source.FreeLease()
		r.insert("a")
		time.Sleep(time.Second)
		r.expectVisible("after the takeover", 1)
		expect.Equal(t, "validations besides Open", watched.judges.Load(), 0)
		expect.Equal(t, "checkpoints loaded and verified", verifications.Load(), 1)
		expect.Equal(t, "the active instance is kept warm", warm.Load(), false)
		require.NoError(t, "stop", r.shutDown())
	})
}

// An earlier success says nothing, because another connector may have replaced the checkpoint since.
func TestStandbyWhoseLastInspectionFailedDoesNotFenceAnotherConnector(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		var inspections atomic.Int32
		watched := r.watchSource(func(c *Config) {
			c.Inspect = func(context.Context) (_ database.TableChanges, err error) {
				if inspections.Add(1) > 1 {
					err = errors.New("no broker")
				}
				return database.TableChanges{}, err
			}
		})
		watched.judgeErr = fault.Position(fault.CodeForeign, "", nil, "another server")
		r.source.LoseLease(true)
		r.start()
		time.Sleep(reinspectionInterval + time.Second)
		r.source.FreeLease()
		expect.Fault(t, r.wait(), fault.CodeForeign)
		expect.Equal(t, "sinks", len(r.sinks), 0)
	})
}

func TestSinkOpensBesideTheStream(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		watched := r.watchSource(func(c *Config) {
			open := c.OpenSink
			c.OpenSink = func(ctx context.Context) (sink.Sink, error) {
				time.Sleep(3 * time.Second)
				return open(ctx)
			}
		})
		watched.openTime = 2 * time.Second
		r.insert("a")
		r.start()
		time.Sleep(3*time.Second + time.Millisecond)
		r.expectDelivered("once the slower one is open", 1)
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestSinkErrorTakesPrecedenceOverTheStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.source.FailOpen(fault.Position(fault.CodePositionLost, "", nil, "the slot is gone"))
		r.watchSource(func(c *Config) {
			c.OpenSink = func(context.Context) (sink.Sink, error) {
				time.Sleep(time.Second)
				return nil, fault.Config(fault.CodeAccessDenied, "", nil, "password")
			}
		})
		r.start()
		expect.Fault(t, r.wait(), fault.CodeAccessDenied)
	})
}

func TestPublishingResumesWithinASecondOfAServersReturn(t *testing.T) {
	t.Parallel()
	refused := errors.New("connection refused")
	for name, setErr := range map[string]func(*rig, *watchedSource, *error){
		"database": func(_ *rig, s *watchedSource, err *error) { s.acquireErr.Store(err) },
		"store": func(r *rig, _ *watchedSource, err *error) {
			r.store.FailLoad(nil)
			if err != nil {
				r.store.FailLoad(*err)
			}
		},
		"sink": func(r *rig, _ *watchedSource, err *error) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.openErr = nil
			if err != nil {
				r.openErr = func() error { return *err }
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for outage := time.Minute; outage < 65*time.Second; outage += time.Second {
				synctest.Test(t, func(t *testing.T) {
					r := newRig(t)
					var restarts atomic.Int32
					r.hooks.Restart = func(string) { restarts.Add(1) }
					watched := r.watchSource(nil)
					setErr(r, watched, &refused)
					r.insert("a")
					r.start()
					time.Sleep(outage)
					if n := watched.opens.Load(); n > 1 {
						t.Errorf("%d streams were opened during the outage", n)
					}
					if n := restarts.Load(); n > 15 {
						t.Errorf("%d restarts were counted in a minute", n)
					}

					setErr(r, watched, nil)
					time.Sleep(time.Second + time.Millisecond)
					r.expectDelivered("a second after the return", 1)
					require.NoError(t, "stop", r.shutDown())
				})
			}
		})
	}
}

func TestRejectedLoginsAndCostlyAttemptsBackOff(t *testing.T) {
	t.Parallel()
	for name, breakSource := range map[string]func(*watchedSource) (attempts *atomic.Int32){
		"rejected login": func(s *watchedSource) *atomic.Int32 {
			s.acquireErr.Store(new(error(fault.Config(fault.CodeAccessDenied, "", nil, "password"))))
			s.LoseLease(false)
			return &s.acquires
		},
		"stream does not open": func(s *watchedSource) *atomic.Int32 {
			s.FailOpen(errors.New("the slot is in use"))
			s.BreakStream(errors.New("connection reset"))
			return &s.opens
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				watched := r.watchSource(nil)
				r.start()
				attempts := breakSource(watched)
				time.Sleep(time.Minute)
				if n := attempts.Load(); n < 12 || n > 32 {
					t.Errorf("%d attempts in a minute, want one every 2.5 to 5 s", n)
				}
				watched.acquireErr.Store(nil)
				time.Sleep(maxRetryDelay)
				require.NoError(t, "stop", r.shutDown())
			})
		})
	}
}

func TestIdleSessionResetsTheRetryDelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		watched := r.watchSource(nil)
		r.start()
		for interruptions := int32(1); interruptions <= 10; interruptions++ {
			time.Sleep(2 * stableSession)
			r.source.BreakStream(errors.New("connection reset"))
			time.Sleep(2 * minRetryDelay)
			require.Equal(t, "streams", watched.opens.Load(), 1+interruptions)
		}
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestNothingIsPublishedBeforeTheChecksEnd(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.watchSource(func(c *Config) { c.AwaitChecks = func(context.Context) { time.Sleep(2 * time.Second) } })
		r.insert("a")
		r.start()
		time.Sleep(time.Second)
		r.expectDelivered("during the checks")
		time.Sleep(2 * time.Second)
		r.expectVisible("after them", 1)
		require.NoError(t, "stop", r.shutDown())
	})
}
