package pipeline

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
)

// Later events of the aggregate are parked too, across restarts, while other aggregates flow. The release
// preserves their order.
func TestParksAggregateUntilReleased(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.start()
		r.insert("a", "bad", "b")
		r.insert("c")
		r.expectTopic("other events", "t", "1 3 4")
		r.insert("bad", "d")
		r.expectTopic("later events", "t", "1 3 4 6")
		r.expectTopic("dead letters", "dead", "2 5")
		if got := r.savedEntries(); got != "t/bad:2" {
			t.Errorf("parked %q", got)
		}
		if err := r.shutDown(); err != nil {
			t.Fatal(err)
		}
		r.fixed.Store(true)
		r.start()
		r.insert("bad", "e") // the aggregate stays parked although the sink would now accept it
		r.expectTopic("after a restart", "t", "1 3 4 6 8")
		s := r.engine.Status()
		expect.Equal(t, "parked entries", len(s.Parked), 1)
		expect.Equal(t, "ParkedEvents", s.ParkedEvents, 3)
		n, err := r.release(t.Context(), "t/bad")
		require.NoError(t, "release", err)
		require.Equal(t, "events released", n, 3)
		if got := r.savedEntries(); got != "" {
			t.Errorf("parked %q after the release", got)
		}
		r.insert("bad")
		r.expectTopic("after the release", "t", "1 3 4 6 8 2 5 7 9")
		n, err = r.release(t.Context(), "t/bad")
		expect.Equal(t, "released again: events released", n, 0)
		if err == nil {
			t.Error("a second release succeeded")
		}
		if err := r.shutDown(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestEventWithoutKeyIsParkedAlone(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.start()
		r.insert("unroutable", "a", "unroutable")
		r.expectTopic("other events", "t", "2")
		if got := r.savedEntries(); got != "t#1:1 t#3:1" {
			t.Errorf("parked %q", got)
		}
		n, err := r.engine.Drop(t.Context(), "t#1", func(int, error) {})
		expect.NoError(t, "Drop", err)
		expect.Equal(t, "events dropped", n, 1)
		if got := r.savedEntries(); got != "t#3:1" {
			t.Errorf("parked %q after the drop", got)
		}
		n, err = r.engine.Drop(t.Context(), "t#3", func(int, error) {})
		expect.NoError(t, "Drop", err)
		expect.Equal(t, "events dropped", n, 1)
		_ = r.shutDown()
	})
}

func TestTopicWideRejectionParksOneEntry(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.configureSink = func(f *sinktest.Fake) {
			f.RefuseSent = func(m *sink.Message) *sink.Refusal {
				if m.Topic == "t" && !r.fixed.Load() {
					return &sink.Refusal{Reason: "not_authorized", TopicWide: true}
				}
				return nil
			}
		}
		r.start()
		r.insert("a", "b", "a")
		r.insert("c", "a")
		r.expectTopic("all", "dead", "1 2 3 4 5")
		if got := r.savedEntries(); got != "t:5" {
			t.Errorf("parked %q", got)
		}
		r.fixed.Store(true)
		n, err := r.release(t.Context(), "t")
		expect.NoError(t, "release", err)
		expect.Equal(t, "events released", n, 5)
		r.expectTopic("released", "t", "1 2 3 4 5")
		_ = r.shutDown()
	})
}

// Parking fails at ParkMax, and when the dead-letter topic rejects the letter.
func TestStopsWithoutLossWhenParkingFails(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.parkMax = 1
		r.start()
		r.insert("unroutable", "a", "unroutable", "b")
		err := r.wait()
		require.Fault(t, err, fault.CodeEventRefused)
		require.ErrorText(t, err, "OUTBOXD_PARK_MAX")
		if got := r.savedEntries(); got != "t#1:1" {
			t.Errorf("parked %q", got)
		}
		r.parkMax = 2
		configure := r.configureSink
		r.configureSink = func(f *sinktest.Fake) {
			f.RefuseSent = func(m *sink.Message) *sink.Refusal {
				if m.Topic == "dead" {
					return &sink.Refusal{Reason: "too_large", Fix: "see the topic"}
				}
				return nil
			}
		}
		r.start()
		err = r.wait()
		require.Fault(t, err, fault.CodeEventRefused)
		require.ErrorText(t, err, "dead-letter topic rejected")
		r.configureSink = configure
		r.start()
		r.expectTopic("finally", "t", "2 4")
		if got := r.savedEntries(); got != "t#1:1 t#3:1" {
			t.Errorf("parked %q", got)
		}
		_ = r.shutDown()
	})
}

// An entry with an oversized key would make every later checkpoint fail.
func TestStopsAtKeyTooLargeToPark(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.rejectByKey(func(_ int, key string) *sink.Refusal {
			if len(key) > 1 {
				return &sink.Refusal{Reason: "too_large"}
			}
			return nil
		})
		r.start()
		r.insert("a", strings.Repeat("k", checkpoint.MaxParkedIDBytes), "b")
		err := r.wait()
		require.Fault(t, err, fault.CodeEventRefused)
		expect.ErrorText(t, err, "the checkpoint allows")
		expect.Contains(t, "fix", fault.As(err).Fix.String(), "outboxd skip --id '2'")
		if got := r.savedEntries(); got != "" {
			t.Errorf("parked %.300q", got)
		}
	})
}

// The test restarts twenty times, at a rejected event and at one that waits for another. The event can then
// be skipped.
func TestRejectedDeadLetterAddsAtMostOneDuplicate(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.source.Together = 10
		r.start()
		r.insert("bad")
		r.expectTopic("first rejection", "dead", "1")
		_ = r.shutDown()
		configure := r.configureSink
		r.configureSink = func(f *sinktest.Fake) {
			configure(f)
			events := f.RefuseSent
			f.RefuseSent = func(m *sink.Message) *sink.Refusal {
				if m.Topic == "dead" {
					return &sink.Refusal{Reason: "not_authorized", TopicWide: true, Fix: "grant it"}
				}
				return events(m)
			}
		}
		next := 2
		for _, key := range []string{"bad", "unroutable"} { // "bad" waits for event 1
			r.start()
			r.insert("a", key, "b")
			r.insert("c")
			for range 20 {
				err := r.wait()
				require.Fault(t, err, fault.CodeEventRefused)
				require.ErrorText(t, err, "dead-letter topic rejected")
				r.start()
			}
			_ = r.wait()
			for id := range next + 4 {
				if n := strings.Count(" "+r.topicIDs("t")+" ", fmt.Sprintf(" %d ", id)); n > 2 {
					t.Errorf("%s: event %d was delivered %d times", key, id, n)
				}
			}
			c := r.store.Saves()[len(r.store.Saves())-1]
			if c.Refused == nil {
				t.Fatal(key + ": Refused: got nil, want a value")
			}
			require.Equal(t, key+": Refused.ID", c.Refused.ID, fmt.Sprint(next+1))
			decided := *c.Refused
			decided.Skip = true
			c.Refused = &decided
			r.store.Put(c)
			r.start()
			time.Sleep(5 * time.Second)
			_ = r.shutDown()
			next += 4
		}
		for _, id := range []int{2, 4, 5, 6, 8, 9} {
			if !strings.Contains(" "+r.topicIDs("t")+" ", fmt.Sprintf(" %d ", id)) {
				t.Errorf("event %d is lost", id)
			}
		}
	})
}

// The event can be skipped, and the hold ends once the topic accepts letters.
func TestHoldsForRejectedDeadLetter(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		configure, full := r.configureSink, atomic.Bool{}
		full.Store(true)
		r.configureSink = func(f *sinktest.Fake) {
			configure(f)
			events := f.RefuseSent
			f.RefuseSent = func(m *sink.Message) *sink.Refusal {
				if m.Topic == "dead" && full.Load() {
					return &sink.Refusal{Reason: "not_authorized", TopicWide: true, Fix: "grant it"}
				}
				return events(m)
			}
		}
		r.hold = true
		r.start()
		r.insert("a", "bad", "b", "unroutable", "c")
		time.Sleep(5 * time.Minute)
		s := r.engine.Status()
		require.Equal(t, "state", s.State, Held)
		if s.StoppedAt == nil {
			t.Fatal("StoppedAt: got nil, want a value")
		}
		require.Equal(t, "StoppedAt.ID", s.StoppedAt.ID, "2")
		if err := r.skip("2"); err != nil {
			t.Error(err)
		}
		time.Sleep(5 * time.Minute)
		s = r.engine.Status()
		require.Equal(t, "state", s.State, Held)
		if s.StoppedAt == nil {
			t.Fatal("StoppedAt: got nil, want a value")
		}
		require.Equal(t, "StoppedAt.ID", s.StoppedAt.ID, "4")
		full.Store(false)
		time.Sleep(5 * time.Minute)
		r.expectTopic("finally", "dead", "4")
		s = r.engine.Status()
		expect.Equal(t, "state", s.State, Active)
		expect.Equal(t, "StoppedAt", s.StoppedAt, nil)
		if got := slices.Compact(strings.Fields(r.topicIDs("t"))); !slices.Equal(got, []string{"1", "3", "5"}) {
			t.Errorf("topic t has %v", got)
		}
		_ = r.shutDown()
	})
}

// The row is the last before a stop, and the next start has no event id to verify it by.
func TestResumesAfterParkedUnroutableRow(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.parkMax = 1
		r.start()
		r.insert("unroutable", "unroutable", "a")
		err := r.wait()
		require.Fault(t, err, fault.CodeEventRefused)
		require.ErrorText(t, err, "OUTBOXD_PARK_MAX")
		r.parkMax = 2
		r.start()
		r.expectTopic("after raising ParkMax", "t", "3")
		if got := r.savedEntries(); got != "t#1:1 t#2:1" {
			t.Errorf("parked %q", got)
		}
		_ = r.shutDown()
	})
}

// Rejected and unroutable events join their topic's entry. In separate entries they could be released out
// of order.
func TestAggregateIsParkedInOnlyOneEntry(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.rejectByKey(func(number int, key string) *sink.Refusal {
			switch {
			case number == 1 && key == "bad":
				return &sink.Refusal{Reason: "policy_violation"}
			case number > 1: // the topic's ACL has been revoked
				return &sink.Refusal{Reason: "not_authorized", TopicWide: true}
			}
			return nil
		})
		r.route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
			for i := range rows {
				if key := rows[i].Values[1].Data; string(key) == "null-payload" && !r.fixed.Load() {
					id := rows[i].Values[0].Data
					return dst, fmt.Errorf("event %q: %w", id, &sink.Refusal{Reason: "null_payload", ID: id, Message: &sink.Message{Topic: "t", Key: key, ID: id}})
				}
				dst, _ = route(rows[i:i+1], dst)
			}
			return dst, nil
		}
		r.start()
		r.insert("other", "bad", "bad", "null-payload")
		r.insert("null-payload")
		time.Sleep(10 * time.Second)
		if got := r.savedEntries(); got != "t:5" {
			t.Errorf("parked %q", got)
		}
		r.expectTopic("dead letters", "dead", "1 2 3 4 5")
		r.fixed.Store(true)
		n, err := r.release(t.Context(), "t")
		expect.NoError(t, "release", err)
		expect.Equal(t, "events released", n, 5)
		time.Sleep(5 * time.Second)
		if got := r.topicIDs("t"); !strings.HasSuffix(got, "1 2 3 4 5") {
			t.Errorf("topic t has %q", got)
		}
		_ = r.shutDown()
	})
}

func TestRejectedEventDoesNotWaitForItselfAfterCrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.configureSink = func(f *sinktest.Fake) {
			f.Refuse = func(m *sink.Message) *sink.Refusal {
				if string(m.Key) == "bad" && m.Topic == "t" {
					return &sink.Refusal{Reason: "too_large", Detail: "large"}
				}
				return nil
			}
		}
		r.start()
		r.insert("a")
		time.Sleep(5 * time.Second)
		r.sink().Hold()
		r.insert("bad", "b", "bad")
		synctest.Wait()
		r.sink().Release(0) // the first letter is durable, but its transaction is incomplete
		time.Sleep(5 * time.Second)
		got := r.savedEntries()
		expect.Equal(t, "saved entries", got, "t/bad:1")
		expect.Equal(t, "saved position", r.savedPosition(), "fake:1")
		r.abort()
		<-r.result
		r.start()
		time.Sleep(5 * time.Second)
		var blockers []string
		for _, l := range r.deadLetters.(*fakeLog).letters {
			blockers = append(blockers, l.WaitsFor+l.Detail)
		}
		if got := fmt.Sprint(blockers); got != "[large 2 large 2]" {
			t.Errorf("letters %s", got)
		}
		_ = r.shutDown()
	})
}

// If the earlier events were resent, they would be parked after the rejected one.
func TestParksOnlyAfterEarlierEventsSettle(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.configureSink = func(f *sinktest.Fake) {
			f.Refuse = func(m *sink.Message) *sink.Refusal {
				if string(m.ID) == "2" && m.Topic == "t" && !r.fixed.Load() {
					return &sink.Refusal{Reason: "too_large"}
				}
				return nil
			}
		}
		r.start()
		r.sink().Hold()
		r.insert("k")
		r.insert("k")
		synctest.Wait()
		r.sink().Release(1) // would acknowledge a letter that was sent too early
		time.Sleep(3 * time.Second)
		r.sink().Fail(errors.New("broker gone"))
		r.expectTopic("first event", "t", "1")
		r.fixed.Store(true)
		if _, err := r.release(t.Context(), "t/k"); err != nil {
			t.Error(err)
		}
		r.expectTopic("in order", "t", "1 2")
		_ = r.shutDown()
	})
}

func TestPreviouslyRejectedEventJoinsParkedAggregate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.start()
		r.insert("bad")
		time.Sleep(5 * time.Second)
		_ = r.shutDown()
		saves := r.store.Saves()
		c := saves[len(saves)-1]
		c.Refused = &checkpoint.Refused{Tx: "2", Row: 0, ID: "2", Table: "public.outbox", Reason: "policy_violation"}
		r.store.Put(c)
		r.fixed.Store(true)
		r.insert("bad", "a")
		r.start()
		r.expectTopic("other events", "t", "3")
		if got := r.savedEntries(); got != "t/bad:2" {
			t.Errorf("parked %q", got)
		}
		_ = r.shutDown()
	})
}

// Without a dead-letter log, later events would overtake the parked ones.
func TestParkedEntriesRequireDeadLetterLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Parked: []checkpoint.Parked{{ID: "t/a", Topic: "t", Key: []byte("a")}}, SavedAt: time.Now()})
		r.start()
		err := r.wait()
		expect.Fault(t, err, fault.CodeConfig)
		expect.ErrorText(t, err, "overtake")
	})
}

func TestNewEntryExcludesLettersOfRemovedOne(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.start()
		r.insert("bad", "a")
		time.Sleep(5 * time.Second)
		for _, end := range []func() (int, error){
			func() (int, error) {
				r.fixed.Store(true)
				defer r.fixed.Store(false)
				return r.release(t.Context(), "t/bad")
			},
			func() (int, error) { return r.engine.Drop(t.Context(), "t/bad", func(int, error) {}) },
		} {
			n, err := end()
			require.NoError(t, "remove the entry", err)
			require.Equal(t, "events removed", n, 1)
			r.insert("bad")
			time.Sleep(5 * time.Second)
		}
		r.fixed.Store(true)
		n, err := r.release(t.Context(), "t/bad")
		expect.NoError(t, "release", err)
		expect.Equal(t, "events released", n, 1)
		r.expectTopic("once", "t", "2 1 4")
		_ = r.shutDown()
	})
}

// An entry whose save is in doubt could otherwise remain in the store.
func TestDropWaitsUntilEntryIsSaved(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		if r.transactions != nil {
			t.Skip("a failed commit ends the session instead")
		}
		r.start()
		r.store.FailSave(errors.New("no response"))
		r.insert("bad")
		time.Sleep(5 * time.Second)
		dropped := make(chan error, 1)
		go func() {
			_, err := r.engine.Drop(t.Context(), "t/bad", func(int, error) {})
			dropped <- err
		}()
		time.Sleep(5 * time.Second)
		r.store.FailSave(nil)
		if err := <-dropped; err != nil {
			t.Error(err)
		}
		known := slices.ContainsFunc(r.store.Saves(), func(c checkpoint.Checkpoint) bool { return len(c.Parked) == 1 })
		got := r.savedEntries()
		expect.Equal(t, "saved entries", got, "")
		expect.Equal(t, "entry was saved before the drop", known, true)
		_ = r.shutDown()
	})
}

func TestDropEndsHoldForParkMax(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.parkMax, r.hold = 1, true
		r.start()
		r.insert("unroutable", "a", "unroutable", "b")
		time.Sleep(5 * time.Minute)
		s := r.engine.Status()
		require.Equal(t, "state", s.State, Held)
		require.Equal(t, "parked entries", len(s.Parked), 1)
		for range 5 { // back to back, so that some arrive during a retry
			n, err := r.engine.Drop(t.Context(), "t#2", func(int, error) {})
			expect.Fault(t, err, fault.CodeConfig)
			expect.Equal(t, "dropping an unknown entry: events dropped", n, 0)
		}
		time.Sleep(5 * time.Minute)
		start := time.Now()
		n, err := r.engine.Drop(t.Context(), "t#1", func(int, error) {})
		expect.NoError(t, "Drop", err)
		expect.Equal(t, "events dropped", n, 1)
		expect.AtMost(t, "time taken", time.Since(start), 5*time.Second)
		r.expectTopic("after the drop", "t", "2 4")
		got := r.savedEntries()
		expect.Equal(t, "saved entries", got, "t#3:1")
		expect.Equal(t, "state", r.engine.Status().State, Active)
		_ = r.shutDown()
	})
}
