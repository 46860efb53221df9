package pipeline

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
)

func TestStillRejectedEventStaysParked(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.start()
		r.insert("bad", "a", "bad")
		r.expectTopic("other events", "t", "2")
		n, err := r.release(t.Context(), "t/bad")
		require.Fault(t, err, fault.CodeEventRefused)
		require.Equal(t, "events released", n, 0)
		r.insert("b")
		r.expectTopic("after the failed release", "t", "2 4")
		if got := r.savedEntries(); got != "t/bad:2" {
			t.Errorf("parked %q", got)
		}
		r.fixed.Store(true)
		n, err = r.release(t.Context(), "t/bad")
		require.NoError(t, "release", err)
		require.Equal(t, "events released", n, 2)
		r.expectTopic("released", "t", "2 4 1 3")
		_ = r.shutDown()
	})
}

// Releases that fail before the event is skipped cause no duplicates.
func TestReleaseSkipsNamedEvent(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		large := map[string]bool{"1": true, "4": true}
		reject := func(m *sink.Message) *sink.Refusal {
			if m.Topic == "t" && large[string(m.ID)] {
				return &sink.Refusal{Reason: "too_large"}
			}
			return nil
		}
		r.configureSink = func(f *sinktest.Fake) {
			f.RefuseSent, f.Alone = reject, func(m *sink.Message) bool { return reject(m) != nil }
		}
		r.start()
		r.insert("a", "a", "a")
		r.insert("a", "a", "b")
		r.expectTopic("other events", "t", "6")
		n, err := r.release(t.Context(), "t/a")
		require.Fault(t, err, fault.CodeEventRefused)
		expect.Equal(t, "events released", n, 0)
		expect.Contains(t, "fix", fault.As(err).Fix.String(), "outboxd parked release 't/a' --skip '1'")
		n, err = r.engine.Release(t.Context(), "t/a", "2", func(int, error) {})
		expect.Fault(t, err, fault.CodeConfig)
		expect.Equal(t, "skipping an event that is not first: events released", n, 0)
		var results []string
		onFinish := func(n int, err error) { results = append(results, fmt.Sprint(n, err == nil)) }
		n, err = r.engine.Release(t.Context(), "t/a", "1", onFinish)
		expect.Fault(t, err, fault.CodeEventRefused)
		expect.Equal(t, "events released", n, 2)
		for range 3 {
			n, err := r.release(t.Context(), "t/a")
			expect.Fault(t, err, fault.CodeEventRefused)
			expect.Equal(t, "events released", n, 0)
		}
		r.expectTopic("up to the next rejected event", "t", "6 2 3")
		if got := r.savedEntries(); got != "t/a:2" {
			t.Errorf("parked %q", got)
		}
		n, err = r.engine.Release(t.Context(), "t/a", "4", onFinish)
		expect.NoError(t, "Release", err)
		expect.Equal(t, "events released", n, 1)
		r.insert("a")
		r.expectTopic("without the skipped events", "t", "6 2 3 5 7")
		if got := fmt.Sprint(r.savedEntries(), results); got != "[2 false 1 true]" {
			t.Errorf("entries and reported results: %s", got)
		}
		_ = r.shutDown()
	})
}

func TestFailedReleaseDoesNotAffectTheNext(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		fixed := false
		r.rejectByKey(func(_ int, key string) *sink.Refusal {
			if key == "worse" || key == "bad" && !fixed {
				return &sink.Refusal{Reason: "too_large"}
			}
			return nil
		})
		r.start()
		r.insert("worse", "bad", "a")
		r.expectTopic("other events", "t", "3")
		fixed = true
		n, err := r.release(t.Context(), "t/worse")
		expect.Fault(t, err, fault.CodeEventRefused)
		expect.Equal(t, "events released", n, 0)
		n, err = r.release(t.Context(), "t/bad")
		expect.NoError(t, "release", err)
		expect.Equal(t, "events released", n, 1)
		r.expectTopic("released", "t", "3 2")
		_ = r.shutDown()
	})
}

func TestAbortedReleaseKeepsUnsentEventsParked(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.start()
		for range 700 { // more than one release batch
			r.insert("bad")
		}
		r.insert("a")
		r.expectTopic("other events", "t", "701")
		r.fixed.Store(true)
		r.sink().Hold()
		released := make(chan error, 1)
		go func() {
			_, err := r.release(t.Context(), "t/bad")
			released <- err
		}()
		synctest.Wait()
		r.sink().ReleaseN(1) // the first event is sent on its own
		time.Sleep(3 * time.Second)
		r.abort()
		if err := <-released; err == nil {
			t.Error("an aborted release reported success")
		}
		<-r.result
		r.start()
		time.Sleep(5 * time.Second)
		if _, err := r.release(t.Context(), "t/bad"); err != nil {
			t.Fatal(err)
		}
		r.insert("bad")
		time.Sleep(5 * time.Second)
		r.expectOrdered(702, 701, r.transactions == nil)
		_ = r.shutDown()
	})
}

// The unsent events stay parked. There are no duplicates if the engine learns the result of what it sent.
func TestInterruptedReleasePreservesOrder(t *testing.T) {
	for name, c := range map[string]struct {
		by         func(r *rig, s *sinktest.Fake)
		duplicates bool // allowed with at-least-once delivery
	}{
		"lease lost": {func(r *rig, s *sinktest.Fake) {
			r.source.LoseLease(false)
			time.Sleep(time.Second)
			s.ReleaseAll()
		}, false},
		"another was active": {func(r *rig, _ *sinktest.Fake) {
			r.source.LoseLease(true)
			time.Sleep(5 * time.Second)
			saves := r.store.Saves()
			theirs := saves[len(saves)-1]
			theirs.SavedAt = time.Now()
			r.store.Put(theirs)
			r.source.FreeLease()
		}, true},
		"sink failed":     {func(_ *rig, s *sinktest.Fake) { s.Fail(errors.New("connection lost")) }, true},
		"commit failed":   {func(_ *rig, s *sinktest.Fake) { s.FailCommit(errors.New("connection lost"), false); s.ReleaseAll() }, false},
		"commit in doubt": {func(_ *rig, s *sinktest.Fake) { s.FailCommit(errors.New("connection lost"), true); s.ReleaseAll() }, false},
		"paused": {func(r *rig, s *sinktest.Fake) {
			paused := make(chan error, 1)
			go func() { paused <- r.pause() }()
			time.Sleep(time.Second)
			s.ReleaseAll()
			if err := errors.Join(<-paused, r.resume()); err != nil {
				r.t.Error(err)
			}
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModesWithParking(t, func(t *testing.T, r *rig) {
				r.start()
				for range 1200 {
					r.insert("bad")
				}
				r.insert("a")
				r.expectTopic("other events", "t", "1201")
				r.fixed.Store(true)
				s := r.sink()
				s.Hold()
				released := make(chan error, 1)
				go func() {
					_, err := r.release(t.Context(), "t/bad")
					released <- err
				}()
				synctest.Wait()
				s.ReleaseN(1) // the first event is sent on its own
				time.Sleep(3 * time.Second)
				c.by(r, s)
				<-released
				time.Sleep(time.Minute)
				r.insert("bad")
				time.Sleep(5 * time.Second)
				if len(r.engine.Status().Parked) > 0 {
					if _, err := r.release(t.Context(), "t/bad"); err != nil {
						t.Fatal(err)
					}
				}
				r.insert("bad")
				time.Sleep(5 * time.Second)
				r.expectOrdered(1203, 1201, c.duplicates && r.transactions == nil)
				_ = r.shutDown()
			})
		})
	}
}

// expectOrdered checks that topic t holds events 1 to n, with first copies in order. The event other
// belongs to another aggregate and may appear anywhere.
func (r *rig) expectOrdered(n, other int, allowDuplicates bool) {
	r.t.Helper()
	last, seen := 0, map[int]int{}
	for id := range strings.FieldsSeq(r.topicIDs("t")) {
		var at int
		_, _ = fmt.Sscan(id, &at)
		if seen[at]++; at == other {
			continue
		}
		if seen[at] == 1 && at < last {
			r.t.Fatalf("event %d first appeared after %d", at, last)
		}
		last = max(last, at)
	}
	for at := 1; at <= n; at++ {
		if seen[at] == 0 {
			r.t.Errorf("event %d is missing", at)
		}
		if !allowDuplicates && seen[at] > 1 {
			r.t.Errorf("event %d appeared %d times, want once", at, seen[at])
		}
	}
}

// A release neither waits for the checkpoint interval nor leaves a transaction open.
func TestReleaseIgnoresLongCheckpointInterval(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.checkpointInterval = 10 * time.Minute
		r.start()
		for range parking.ReleaseBatchSize + 1 {
			r.insert("bad")
		}
		time.Sleep(5 * time.Second)
		r.fixed.Store(true)
		r.deadLetters.(*fakeLog).readDelay = 20 * time.Second
		start := time.Now()
		released := make(chan error, 1)
		go func() {
			_, err := r.release(t.Context(), "t/bad")
			released <- err
		}()
		time.Sleep(25 * time.Second)
		if got := len(strings.Fields(r.topicIDs("t"))); got != parking.ReleaseBatchSize {
			t.Errorf("topic t has %d events during the second read", got)
		}
		if err := <-released; err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took > 42*time.Second {
			t.Errorf("two reads of 20 s and two saves took %s", took)
		}
		_ = r.shutDown()
	})
}

// Released events count as unsaved, because a crash would duplicate them.
func TestReleaseStopsWhenSavesFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.start()
		for range 1200 {
			r.insert("bad")
		}
		time.Sleep(5 * time.Second)
		r.fixed.Store(true)
		r.store.FailSave(errors.New("disk full"))
		released := make(chan error, 1)
		go func() {
			_, err := r.release(t.Context(), "t/bad")
			released <- err
		}()
		time.Sleep(time.Minute)
		if n := len(strings.Fields(r.topicIDs("t"))); n != parking.ReleaseBatchSize {
			t.Errorf("sent %d without a save", n)
		}
		r.store.FailSave(nil)
		if err := <-released; err != nil {
			t.Error(err)
		}
		if n := len(strings.Fields(r.topicIDs("t"))); n != 1200 {
			t.Errorf("sent %d", n)
		}
		_ = r.shutDown()
	})
}

// The event that caused the hold is still ahead.
func TestReleaseDoesNotEndHold(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.configureSink = func(f *sinktest.Fake) {
			f.Refuse = func(m *sink.Message) *sink.Refusal {
				key := string(m.Key)
				rejectedEvent := key == "worse" || key == "bad" && !r.fixed.Load()
				rejectedLetter := m.Topic == "dead" && string(m.Headers[0].Value) == "t/worse"
				if rejectedEvent || rejectedLetter {
					return &sink.Refusal{Reason: "too_large"}
				}
				return nil
			}
		}
		r.hold = true
		logged, lines := observer.New(zap.InfoLevel)
		r.log = zap.New(logged)
		r.start()
		r.insert("bad", "a")
		r.insert("worse", "b")
		time.Sleep(time.Minute)
		r.fixed.Store(true)
		n, err := r.release(t.Context(), "t/bad")
		expect.NoError(t, "release", err)
		expect.Equal(t, "events released", n, 1)
		time.Sleep(time.Minute)
		s := r.engine.Status()
		expect.Equal(t, "state", s.State, Held)
		expect.Equal(t, "parked entries", len(s.Parked), 0)
		if n := lines.FilterMessageSnippet("hold ended").Len(); n != 0 {
			t.Errorf("logged the end of the hold %d times", n)
		}
		r.expectTopic("earlier events", "t", "2 1")
		r.abort()
		<-r.result
	})
}

// The position does not move, so only the parked entries show that there is something to save.
func TestReleaseThatOutlivesItsLeaseIsSaved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.start()
		r.insert("bad", "bad")
		time.Sleep(5 * time.Second)
		r.fixed.Store(true)
		r.sink().Hold()
		go func() { _, _ = r.release(t.Context(), "t/bad") }()
		synctest.Wait()
		r.source.LoseLease(false)
		time.Sleep(time.Second)
		r.sink().ReleaseAll()
		r.expectTopic("after the lease is back", "t", "1")
		if got := r.savedEntries(); got != "t/bad:1" {
			t.Errorf("saved entries %q, want the released event gone", got)
		}
		if err := r.shutDown(); err != nil {
			t.Error(err)
		}
	})
}

// The first released event is sent on its own, so that a rejection leaves no other event in doubt. That also holds if a
// stop ends the wait for its result.
func TestStopDuringReleaseSendsNothingMore(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.start()
		r.insert("bad", "a")
		r.expectTopic("other events", "t", "2")
		r.fixed.Store(true)
		s := r.sink()
		s.Hold()
		go r.release(t.Context(), "t/bad") //nolint:errcheck // the stop interrupts it
		time.Sleep(time.Second)
		require.Equal(t, "batches in flight during the release", s.Held(), 1)

		r.insert("a")
		stopped := make(chan error, 1)
		go func() { stopped <- r.shutDown() }()
		time.Sleep(time.Second)
		if s.Held() != 1 {
			t.Errorf("%d batches are in flight during the stop, want only the released event", s.Held())
		}
		s.ReleaseAll()
		require.NoError(t, "stop", <-stopped)

		r.start()
		r.expectTopic("after a restart", "t", "2 1 3")
		_ = r.shutDown()
	})
}
