package pipeline

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

var errNoBroker = errors.New("connection refused")

// pairedSource is a source whose other instance is played by the test. That one takes the lease if the engine gives way.
type pairedSource struct {
	*sourcetest.Fake
	log *observer.ObservedLogs

	mu        sync.Mutex
	signal    database.Signal // of the other instance
	outage    error
	reads     int // of the signals
	openSinks int
	gaveWay   []int // the open sinks, each time
	lent      []int // the same, each time that it has stood by for a command
}

type pairedLease struct {
	database.Lease
	s *pairedSource
}

type countedSink struct {
	sink.Sink
	sink.Committer
	closed func()
}

func (s countedSink) Close(ctx context.Context) error {
	defer s.closed()
	return s.Sink.Close(ctx)
}

// pair gives the rig a checkpoint and another instance.
func (r *rig) pair() *pairedSource {
	core, log := observer.New(zap.InfoLevel)
	r.log = zap.New(core)
	s := &pairedSource{Fake: r.source, log: log}
	r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", SavedAt: time.Now()})
	r.openErr = func() error { return s.sinkOutage(Status{}) }
	r.wrapSink = func(opened sink.Sink) sink.Sink {
		s.locked(func() { s.openSinks++ })
		return countedSink{opened, opened.(sink.Committer), sync.OnceFunc(func() { s.locked(func() { s.openSinks-- }) })}
	}
	r.configure = func(c *Config) { c.Source, c.SinkOutage = s, s.sinkOutage }
	return s
}

func (s *pairedSource) locked(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
}

func (s *pairedSource) sinkOutage(Status) (err error) {
	s.locked(func() { err = s.outage })
	return err
}

// during lets d pass with the given outage and signal.
func (s *pairedSource) during(d time.Duration, outage error, signal database.Signal) {
	s.locked(func() { s.outage, s.signal = outage, signal })
	time.Sleep(d)
}

func (s *pairedSource) expectGaveWay(t *testing.T, label string, want bool) {
	t.Helper()
	s.locked(func() {
		expect.Equal(t, label+": gave way", len(s.gaveWay) > 0, want)
		expect.Equal(t, label+": with an open sink", slices.Contains(s.gaveWay, 1), false)
	})
}

func (s *pairedSource) borrowed() (borrowed bool) {
	s.locked(func() { borrowed = s.signal == database.Borrowing })
	return borrowed
}

func (s *pairedSource) Acquire(ctx context.Context, waiting func(string)) (database.Lease, error) {
	if s.borrowed() {
		s.locked(func() { s.lent = append(s.lent, s.openSinks) })
		waiting(database.Borrower)
	}
	for s.borrowed() {
		if err := retry.Sleep(ctx, time.Second); err != nil {
			return nil, err
		}
	}
	lease, err := s.Fake.Acquire(ctx, waiting)
	if err != nil {
		return nil, err
	}
	return pairedLease{lease, s}, nil
}

func (l pairedLease) Signaled(_ context.Context, signals ...database.Signal) (signaled bool) {
	l.s.locked(func() {
		l.s.reads++
		signaled = slices.Contains(signals, l.s.signal)
	})
	return signaled
}

func (l pairedLease) Wanted() bool { return l.s.borrowed() && l.Valid() }

func (l pairedLease) GiveWay(context.Context) {
	l.s.locked(func() { l.s.gaveWay = append(l.s.gaveWay, l.s.openSinks) })
	l.s.LoseLease(true)
}

// startWithEventInFlight returns when the engine has delivered one event, and Kafka does not acknowledge the next.
func (r *rig) startWithEventInFlight() {
	r.start()
	r.insert("a")
	time.Sleep(5 * time.Second)
	r.sink().Hold()
	r.insert("a")
}

func TestHolderGivesWayOnceOutageAndOfferHaveLasted(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		other := r.pair()
		r.startWithEventInFlight()
		other.during(29*time.Second, errNoBroker, database.CanContinue)
		other.expectGaveWay(t, "after 29 s", false)
		time.Sleep(15 * time.Second)
		other.expectGaveWay(t, "after 44 s", true)
		expect.Equal(t, "state", r.state(), Standby)
		expect.Equal(t, "warnings that say why", other.log.FilterMessageSnippet("cannot reach Kafka").FilterLevelExact(zap.WarnLevel).Len(), 1)
		expect.Equal(t, "warnings about a drain", other.log.FilterMessage(msgUnacknowledged).Len(), 0)
		expect.Equal(t, "saved position", r.savedPosition(), "fake:1")
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestHolderKeepsTheLease(t *testing.T) {
	t.Parallel()
	for name, scenario := range map[string]func(*rig, *pairedSource){
		"without an offer, as beside a release": func(_ *rig, other *pairedSource) {
			other.during(time.Hour, errNoBroker, database.NoSignal)
		},
		"from a standby that may have another checkpoint": func(_ *rig, other *pairedSource) {
			other.during(time.Hour, errNoBroker, database.ReachesKafka)
		},
		"while a broker responds": func(_ *rig, other *pairedSource) {
			other.during(time.Hour, nil, database.CanContinue)
		},
		"through one general outage after another": func(_ *rig, other *pairedSource) {
			for range 10 {
				other.during(15*time.Second, errNoBroker, database.CanContinue)
				other.during(time.Minute, errNoBroker, database.NoSignal)
				other.during(15*time.Second, errNoBroker, database.CanContinue)
				other.during(2*time.Second, nil, database.CanContinue)
			}
		},
		"while a pause is not saved": func(r *rig, other *pairedSource) {
			r.store.FailSave(errNoBroker)
			other.during(0, errNoBroker, database.CanContinue)
			expect.Equal(r.t, "paused", r.pause() == nil, false)
			time.Sleep(time.Hour)
			expect.Equal(r.t, "the status shows it", r.engine.Status().PausePending, true)
		},
		"while paused": func(r *rig, other *pairedSource) {
			require.NoError(r.t, "pause", r.pause())
			other.during(time.Hour, errNoBroker, database.CanContinue)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, r *rig) {
				other := r.pair()
				r.startWithEventInFlight()
				scenario(r, other)
				other.expectGaveWay(t, "in the end", false)
				r.abort()
				_ = r.wait() // an event may still be in flight
			})
		})
	}
}

func TestCancelingAPendingPauseLetsTheHolderGiveWay(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		other := r.pair()
		r.startWithEventInFlight()
		r.store.FailSave(errNoBroker)
		other.during(0, errNoBroker, database.CanContinue)
		expect.Equal(t, "paused", r.pause() == nil, false)
		_ = r.resume() // its retry fails
		time.Sleep(10 * time.Second)
		other.expectGaveWay(t, "after the resume", true)
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestHolderWithNothingToRepeatGivesWayAtOnce(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		other := r.pair()
		r.store.FailLoad(errNoBroker)
		other.during(0, errNoBroker, database.ReachesKafka)
		r.start()
		time.Sleep(2 * time.Second)
		other.expectGaveWay(t, "after a start", true)
		require.NoError(t, "stop", r.shutDown())
	})
}

// The bootstrap brokers respond, but the addresses that they advertise are out of reach.
func TestHolderThatHasNeverReadTheCheckpointGivesWayToAStandbyThatHas(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		other := r.pair()
		r.store.FailLoad(errNoBroker)
		r.start()
		other.during(time.Hour, nil, database.ReachesKafka)
		other.expectGaveWay(t, "to a standby that has not read it either", false)
		other.during(2*time.Second, nil, database.CanContinue)
		other.expectGaveWay(t, "to one that has", true)
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestHolderThatHasReadTheCheckpointKeepsTheLeaseWhileItsPartitionIsAway(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		other := r.pair()
		r.start()
		time.Sleep(time.Second)
		r.store.FailLoad(errNoBroker)
		r.source.LoseLease(false)
		other.during(time.Hour, nil, database.CanContinue)
		other.expectGaveWay(t, "in the end", false)
		_ = r.shutDown() // it cannot save
	})
}

// The instance is still cut off when its successor is restarted.
func TestHolderThatHasGivenWayDoesSoAgainAtOnce(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		other := r.pair()
		r.startWithEventInFlight()
		other.during(time.Minute, errNoBroker, database.CanContinue)
		r.source.FreeLease()
		time.Sleep(3 * time.Second)
		other.locked(func() { expect.Equal(t, "times that it gave way", len(other.gaveWay), 2) })
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestHolderThatHasReadACheckpointNeedsAStandbyThatHasToo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		other := r.pair()
		other.during(0, errNoBroker, database.ReachesKafka)
		r.start()
		time.Sleep(time.Hour)
		other.expectGaveWay(t, "to a standby without the checkpoint", false)
		other.during(2*time.Second, errNoBroker, database.CanContinue)
		other.expectGaveWay(t, "to one with it", true)
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestHealthyHolderOnlyAsksWhyItHasTakenOver(t *testing.T) {
	for signal, lines := range map[database.Signal]int{database.GaveWay: 1, database.CanContinue: 0} {
		t.Run(string(signal), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, r *rig) {
				other := r.pair()
				r.source.LoseLease(true)
				r.start()
				other.during(time.Second, nil, signal)
				r.source.FreeLease()
				time.Sleep(time.Hour)
				expect.Equal(t, "lines that blame Kafka", other.log.FilterMessageSnippet("cannot reach Kafka").Len(), lines)
				other.locked(func() { expect.Equal(t, "reads of the signals", other.reads, 1) })
				require.NoError(t, "stop", r.shutDown())
			})
		})
	}
}
