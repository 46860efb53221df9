package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
)

// box keeps dead letters in the sinks of a rig, in a topic called dead.
type box struct {
	r       *rig
	letters []parking.Letter // by number
	slow    time.Duration    // what a read takes
	closed  atomic.Bool      // a read fails after 30 s, for a transaction is open in the topic
	end     int64            // as it was …
	asked   time.Time        // … then
}

func (b *box) Wrap(_ context.Context, l *parking.Letter) ([]sink.Message, error) {
	b.letters = append(b.letters, *l)
	m := sink.Message{Topic: "dead", Value: fmt.Append(nil, len(b.letters)-1), Headers: []sink.Header{{Name: "entry", Value: []byte(l.Entry)}}}
	if l.Known != nil {
		m.ID = l.Known.ID
	}
	return []sink.Message{m}, nil
}

// End gives what it was a while ago, where it may.
func (b *box) End(_ context.Context, since time.Time) (int64, error) {
	if b.asked.IsZero() || !b.asked.After(since) {
		b.end, b.asked = int64(len(b.there())), time.Now()
	}
	return b.end, nil
}

// there gives what readers see in the topic.
func (b *box) there() (all []sink.Message) {
	b.r.mu.Lock()
	defer b.r.mu.Unlock()
	for _, s := range b.r.sinks {
		visible := s.Delivered()
		if b.r.transactions != nil {
			visible = s.Committed()
		}
		for _, m := range visible {
			if m.Topic == "dead" {
				all = append(all, m)
			}
		}
	}
	return all
}

func (b *box) Read(_ context.Context, e *checkpoint.Parked, limit int) (found []parking.Letter, more bool, err error) {
	time.Sleep(b.slow)
	if b.closed.Load() {
		time.Sleep(30 * time.Second)
		return nil, false, errors.New("a transaction is open")
	}
	for i, m := range b.there() {
		if int64(i) < e.Next || string(m.Headers[0].Value) != e.ID {
			continue
		}
		if len(found) == limit {
			return found, true, nil
		}
		var n int
		if _, err := fmt.Sscan(string(m.Value), &n); err != nil {
			return nil, false, err
		}
		l := b.letters[n]
		l.Next = int64(i) + 1
		found = append(found, l)
	}
	return found, false, nil
}

// parking makes a rig that parks what its sinks refuse: key bad, once it was sent.
func (r *rig) withParking() *rig {
	r.refusing()
	r.onReject, r.parkMax = parking.Park, 10
	r.letters = &box{r: r}
	return r
}

// to gives the ids that readers see in a topic, in order.
func (r *rig) to(topic string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var ids []string
	for _, s := range r.sinks {
		visible := s.Delivered()
		if r.transactions != nil {
			visible = s.Committed()
		}
		for _, m := range visible {
			if m.Topic == topic {
				ids = append(ids, string(m.ID))
			}
		}
	}
	return strings.Join(ids, " ")
}

// release has the engine send an entry again.
func (r *rig) release(ctx context.Context, id string) (int, error) {
	return r.engine.Release(ctx, id, "", func(int, error) {})
}

func (r *rig) want(what, topic, ids string) {
	r.t.Helper()
	time.Sleep(5 * time.Second) // of the bubble: saves and commits are over
	if got := r.to(topic); got != ids {
		r.t.Errorf("%s: %s has %q, want %q", what, topic, got, ids)
	}
}

// parked gives what the newest checkpoint says is parked, as ID:events.
func (r *rig) parked() string {
	saves := r.store.Saves()
	var all []string
	for _, p := range saves[len(saves)-1].Parked {
		all = append(all, fmt.Sprintf("%s:%d", p.ID, p.Events))
	}
	return strings.Join(all, " ")
}

// everyDelivery runs a test at least once and exactly once.
func everyDelivery(t *testing.T, test func(t *testing.T, r *rig)) {
	t.Parallel()
	for name, rigOf := range map[string]func(*testing.T) *rig{"at-least-once": newRig, "exactly-once": exactlyOnce} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, rigOf(t).withParking()) })
		})
	}
}

// An event that is refused is kept, with later events of its key behind it, across
// restarts, and all are sent in order when it is released; others flow meanwhile.
func TestParkAndRelease(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.start()
		r.append("a", "bad", "b")
		r.append("c")
		r.want("others", "t", "1 3 4")
		r.append("bad", "d")
		r.want("later ones", "t", "1 3 4 6")
		r.want("dead letters", "dead", "2 5")
		if got := r.parked(); got != "t/bad:2" {
			t.Errorf("parked %q", got)
		}
		if err := r.end(true); err != nil {
			t.Fatal(err)
		}
		r.mended.Store(true)
		r.start()
		r.append("bad", "e") // what is parked is parked still, though it would be taken now
		r.want("after a restart", "t", "1 3 4 6 8")
		if s := r.engine.Status(); len(s.Parked) != 1 || s.ParkedEvents != 3 {
			t.Errorf("status %+v", s)
		}
		if n, err := r.release(t.Context(), "t/bad"); n != 3 || err != nil {
			t.Fatalf("released %d, %v", n, err)
		}
		if got := r.parked(); got != "" {
			t.Errorf("parked %q after the release", got)
		}
		r.append("bad")
		r.want("after the release", "t", "1 3 4 6 8 2 5 7 9")
		if n, err := r.release(t.Context(), "t/bad"); n != 0 || err == nil {
			t.Errorf("released again: %d, %v", n, err)
		}
		if err := r.end(true); err != nil {
			t.Fatal(err)
		}
	})
}

// What is still refused stays parked, and the run goes on.
func TestReleaseOfWhatIsStillRefused(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.start()
		r.append("bad", "a", "bad")
		r.want("others", "t", "2")
		if n, err := r.release(t.Context(), "t/bad"); n != 0 || !fault.Is(err, fault.CodeEventRefused) {
			t.Fatalf("released %d, %v", n, err)
		}
		r.append("b")
		r.want("goes on", "t", "2 4")
		if got := r.parked(); got != "t/bad:2" {
			t.Errorf("parked %q", got)
		}
		r.mended.Store(true)
		if n, err := r.release(t.Context(), "t/bad"); n != 2 || err != nil {
			t.Fatalf("released %d, %v", n, err)
		}
		r.want("released", "t", "2 4 1 3")
		_ = r.end(true)
	})
}

// What has no key is parked alone, and nothing waits behind it.
func TestParkWithoutAKey(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.start()
		r.append("unroutable", "a", "unroutable")
		r.want("others", "t", "2")
		if got := r.parked(); got != "t#1:1 t#3:1" {
			t.Errorf("parked %q", got)
		}
		if n, err := r.engine.Drop(t.Context(), "t#1", func(int, error) {}); n != 1 || err != nil {
			t.Errorf("dropped %d, %v", n, err)
		}
		if got := r.parked(); got != "t#3:1" {
			t.Errorf("parked %q after the drop", got)
		}
		if n, err := r.engine.Drop(t.Context(), "t#3", func(int, error) {}); n != 1 || err != nil {
			t.Errorf("dropped %d, %v", n, err)
		}
		_ = r.end(true)
	})
}

// A refusal of the whole topic parks it as one entry.
func TestParkATopic(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.prepare = func(f *sinktest.Fake) {
			f.RefuseSent = func(m *sink.Message) *sink.Refusal {
				if m.Topic == "t" && !r.mended.Load() {
					return &sink.Refusal{Reason: "not_authorized", TopicWide: true}
				}
				return nil
			}
		}
		r.start()
		r.append("a", "b", "a")
		r.append("c", "a")
		r.want("all", "dead", "1 2 3 4 5")
		if got := r.parked(); got != "t:5" {
			t.Errorf("parked %q", got)
		}
		r.mended.Store(true)
		if n, err := r.release(t.Context(), "t"); n != 5 || err != nil {
			t.Errorf("released %d, %v", n, err)
		}
		r.want("released", "t", "1 2 3 4 5")
		_ = r.end(true)
	})
}

// When the dead-letter topic refuses too, or too much is parked, the run stops and loses nothing.
func TestParkingHasLimits(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.parkMax = 1
		r.start()
		r.append("unroutable", "a", "unroutable", "b")
		if err := r.end(false); !fault.Is(err, fault.CodeEventRefused) || !strings.Contains(err.Error(), "OUTBOXD_PARK_MAX") {
			t.Fatalf("result %v", err)
		}
		if got := r.parked(); got != "t#1:1" {
			t.Errorf("parked %q", got)
		}
		r.parkMax = 2
		refusing := r.prepare
		r.prepare = func(f *sinktest.Fake) {
			f.RefuseSent = func(m *sink.Message) *sink.Refusal {
				if m.Topic == "dead" {
					return &sink.Refusal{Reason: "too_large", Fix: "see the topic"}
				}
				return nil
			}
		}
		r.start()
		if err := r.end(false); !fault.Is(err, fault.CodeEventRefused) || !strings.Contains(err.Error(), "dead-letter topic rejected") {
			t.Fatalf("result %v", err)
		}
		r.prepare = refusing
		r.start()
		r.want("in the end", "t", "2 4")
		if got := r.parked(); got != "t#1:1 t#3:1" {
			t.Errorf("parked %q", got)
		}
		_ = r.end(true)
	})
}

// An entry whose key no record of a checkpoint has room for would keep every later one from being saved.
func TestParkingHasNoRoomForAKey(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.refusals(func(_ int, key string) *sink.Refusal {
			if len(key) > 1 {
				return &sink.Refusal{Reason: "too_large"}
			}
			return nil
		})
		r.start()
		r.append("a", strings.Repeat("k", checkpoint.MaxParkedIDBytes), "b")
		if err := r.end(false); !fault.Is(err, fault.CodeEventRefused) || !strings.Contains(err.Error(), "the checkpoint allows") || !strings.Contains(fault.As(err).Fix, "outboxd skip --id '2'") {
			t.Errorf("result %.300v", err)
		}
		if got := r.parked(); got != "" {
			t.Errorf("parked %.300q", got)
		}
	})
}

// Twenty starts against a dead-letter topic that refuses add at most one copy of any event,
// of one that is refused itself as of one that waits behind another, and that one can be left out.
func TestDeadLetterTopicRefuses(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.source.Together = 10
		r.start()
		r.append("bad")
		r.want("one is parked", "dead", "1")
		_ = r.end(true)
		refusing := r.prepare
		r.prepare = func(f *sinktest.Fake) {
			refusing(f)
			events := f.RefuseSent
			f.RefuseSent = func(m *sink.Message) *sink.Refusal {
				if m.Topic == "dead" {
					return &sink.Refusal{Reason: "not_authorized", TopicWide: true, Fix: "grant it"}
				}
				return events(m)
			}
		}
		next := 2
		for _, key := range []string{"bad", "unroutable"} { // the first waits behind event 1
			r.start()
			r.append("a", key, "b")
			r.append("c")
			for range 20 {
				if err := r.end(false); !fault.Is(err, fault.CodeEventRefused) || !strings.Contains(err.Error(), "dead-letter topic rejected") {
					t.Fatalf("%s: result %v", key, err)
				}
				r.start()
			}
			_ = r.end(false)
			for id := range next + 4 {
				if n := strings.Count(" "+r.to("t")+" ", fmt.Sprintf(" %d ", id)); n > 2 {
					t.Errorf("%s: event %d was delivered %d times", key, id, n)
				}
			}
			c := r.store.Saves()[len(r.store.Saves())-1]
			if c.Refused == nil || c.Refused.ID != fmt.Sprint(next+1) {
				t.Fatalf("%s: it stands at %+v", key, c.Refused)
			}
			decided := *c.Refused
			decided.Skip = true
			c.Refused = &decided
			r.store.Put(c)
			r.start()
			time.Sleep(5 * time.Second)
			_ = r.end(true)
			next += 4
		}
		for _, id := range []int{2, 4, 5, 6, 8, 9} {
			if !strings.Contains(" "+r.to("t")+" ", fmt.Sprintf(" %d ", id)) {
				t.Errorf("event %d is lost", id)
			}
		}
	})
}

// Held for that, it can be told to leave the event out, and goes on by itself once the topic takes it.
func TestHeldForADeadLetter(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		refusing, full := r.prepare, atomic.Bool{}
		full.Store(true)
		r.prepare = func(f *sinktest.Fake) {
			refusing(f)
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
		r.append("a", "bad", "b", "unroutable", "c")
		time.Sleep(5 * time.Minute)
		if s := r.engine.Status(); s.State != Held || s.Stopped == nil || s.Stopped.ID != "2" {
			t.Fatalf("it is %s at %+v", s.State, s.Stopped)
		}
		if err := r.skip("2"); err != nil {
			t.Error(err)
		}
		time.Sleep(5 * time.Minute)
		if s := r.engine.Status(); s.State != Held || s.Stopped == nil || s.Stopped.ID != "4" {
			t.Fatalf("it is %s at %+v", s.State, s.Stopped)
		}
		full.Store(false)
		time.Sleep(5 * time.Minute)
		r.want("in the end", "dead", "4")
		if s := r.engine.Status(); s.State != Active || s.Stopped != nil {
			t.Errorf("it is %s at %+v", s.State, s.Stopped)
		}
		if got := slices.Compact(strings.Fields(r.to("t"))); !slices.Equal(got, []string{"1", "3", "5"}) {
			t.Errorf("t has %v", got)
		}
		_ = r.end(true)
	})
}

// A row that no record can be made of is the last before the place of a stop: the next start
// can't tell which event it was, and goes on behind it.
func TestStopBehindWhatHasNoRecord(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.parkMax = 1
		r.start()
		r.append("unroutable", "unroutable", "a")
		if err := r.end(false); !fault.Is(err, fault.CodeEventRefused) || !strings.Contains(err.Error(), "OUTBOXD_PARK_MAX") {
			t.Fatalf("result %v", err)
		}
		r.parkMax = 2
		r.start()
		r.want("with room for both", "t", "3")
		if got := r.parked(); got != "t#1:1 t#2:1" {
			t.Errorf("parked %q", got)
		}
		_ = r.end(true)
	})
}

// A release that is cut loses nothing: what it had not sent is parked still.
func TestReleaseCut(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.start()
		for range 700 { // more than are sent at once
			r.append("bad")
		}
		r.append("a")
		r.want("others", "t", "701")
		r.mended.Store(true)
		r.sink().Hold()
		released := make(chan error, 1)
		go func() {
			_, err := r.release(t.Context(), "t/bad")
			released <- err
		}()
		synctest.Wait()
		r.sink().ReleaseN(1) // the first, alone
		time.Sleep(3 * time.Second)
		r.cut()
		if err := <-released; err == nil {
			t.Error("a release that was cut says that it is done")
		}
		<-r.result
		r.start()
		time.Sleep(5 * time.Second)
		if _, err := r.release(t.Context(), "t/bad"); err != nil {
			t.Fatal(err)
		}
		r.append("bad")
		time.Sleep(5 * time.Second)
		r.inOrder(702, 701, r.transactions == nil)
		_ = r.end(true)
	})
}

// inOrder wants events 1 to n in topic t, first copies in order but for one, which is another aggregate's.
func (r *rig) inOrder(n, other int, repeats bool) {
	r.t.Helper()
	last, seen := 0, map[int]int{}
	for _, id := range strings.Fields(r.to("t")) {
		var at int
		_, _ = fmt.Sscan(id, &at)
		if seen[at]++; at == other {
			continue
		}
		if seen[at] == 1 && at < last {
			r.t.Fatalf("event %d came first behind %d", at, last)
		}
		last = max(last, at)
	}
	for at := 1; at <= n; at++ {
		if copies := seen[at]; copies == 0 || !repeats && copies > 1 {
			r.t.Errorf("event %d came %d times", at, copies)
		}
	}
}

// Whatever ends the session in the middle of a release, the rest is parked still, and
// nothing overtakes it. Where the process knows what became of what it had sent, nothing
// is repeated either.
func TestReleaseInterrupted(t *testing.T) {
	for name, c := range map[string]struct {
		by      func(r *rig, s *sinktest.Fake)
		repeats bool // at least once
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
		"sink failed":    {func(_ *rig, s *sinktest.Fake) { s.Fail(errors.New("cut")) }, true},
		"commit failed":  {func(_ *rig, s *sinktest.Fake) { s.FailCommit(errors.New("cut"), false); s.ReleaseAll() }, false},
		"commit unknown": {func(_ *rig, s *sinktest.Fake) { s.FailCommit(errors.New("cut"), true); s.ReleaseAll() }, false},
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
			everyDelivery(t, func(t *testing.T, r *rig) {
				r.start()
				for range 1200 {
					r.append("bad")
				}
				r.append("a")
				r.want("others", "t", "1201")
				r.mended.Store(true)
				s := r.sink()
				s.Hold()
				released := make(chan error, 1)
				go func() {
					_, err := r.release(t.Context(), "t/bad")
					released <- err
				}()
				synctest.Wait()
				s.ReleaseN(1) // the first, alone
				time.Sleep(3 * time.Second)
				c.by(r, s)
				<-released
				time.Sleep(time.Minute)
				r.append("bad")
				time.Sleep(5 * time.Second)
				if len(r.engine.Status().Parked) > 0 {
					if _, err := r.release(t.Context(), "t/bad"); err != nil {
						t.Fatal(err)
					}
				}
				r.append("bad")
				time.Sleep(5 * time.Second)
				r.inOrder(1203, 1201, c.repeats && r.transactions == nil)
				_ = r.end(true)
			})
		})
	}
}

// refusals has each sink refuse what it is sent as the given function says, by key,
// with the number of the sink, until it is mended.
func (r *rig) refusals(of func(sinkNumber int, key string) *sink.Refusal) {
	n := 0
	r.prepare = func(f *sinktest.Fake) {
		n++
		number := n
		f.RefuseSent = func(m *sink.Message) *sink.Refusal {
			if m.Topic != "t" || r.mended.Load() {
				return nil
			}
			return of(number, string(m.Key))
		}
	}
}

// An aggregate waits in one place, or its events would come out of order: what is known
// to be refused, or gives no record, goes behind what is parked of its topic already.
func TestAnAggregateWaitsInOnePlace(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.refusals(func(number int, key string) *sink.Refusal {
			switch {
			case number == 1 && key == "bad":
				return &sink.Refusal{Reason: "policy_violation"}
			case number > 1: // the right on the topic is taken away meanwhile
				return &sink.Refusal{Reason: "not_authorized", TopicWide: true}
			}
			return nil
		})
		r.route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
			for i := range rows {
				if key := rows[i].Values[1].Data; string(key) == "void" && !r.mended.Load() {
					id := rows[i].Values[0].Data
					return dst, fmt.Errorf("event %q: %w", id, &sink.Refusal{Reason: "null_payload", ID: id, Message: &sink.Message{Topic: "t", Key: key, ID: id}})
				}
				dst, _ = route(rows[i:i+1], dst)
			}
			return dst, nil
		}
		r.start()
		r.append("other", "bad", "bad", "void")
		r.append("void")
		time.Sleep(10 * time.Second)
		if got := r.parked(); got != "t:5" {
			t.Errorf("parked %q", got)
		}
		r.want("dead letters", "dead", "1 2 3 4 5")
		r.mended.Store(true)
		if n, err := r.release(t.Context(), "t"); n != 5 || err != nil {
			t.Errorf("released %d, %v", n, err)
		}
		time.Sleep(5 * time.Second)
		if got := r.to("t"); !strings.HasSuffix(got, "1 2 3 4 5") {
			t.Errorf("t has %q", got)
		}
		_ = r.end(true)
	})
}

// What comes once more after a crash is not held behind itself.
func TestARefusedEventDoesNotWaitBehindItself(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.prepare = func(f *sinktest.Fake) {
			f.Refuse = func(m *sink.Message) *sink.Refusal {
				if string(m.Key) == "bad" && m.Topic == "t" {
					return &sink.Refusal{Reason: "too_large", Detail: "large"}
				}
				return nil
			}
		}
		r.start()
		r.append("a")
		time.Sleep(5 * time.Second)
		r.sink().Hold()
		r.append("bad", "bad")
		synctest.Wait()
		r.sink().Release(0) // the first letter is durable, its transaction is not through
		time.Sleep(5 * time.Second)
		if got := r.parked(); got != "t/bad:1" || r.saved() != "fake:1" {
			t.Errorf("parked %q at %s", got, r.saved())
		}
		r.cut()
		<-r.result
		r.start()
		time.Sleep(5 * time.Second)
		var behind []string
		for _, l := range r.letters.(*box).letters {
			behind = append(behind, l.Behind+l.Detail)
		}
		if got := fmt.Sprint(behind); got != "[large 2 large 2]" {
			t.Errorf("the letters: %s", got)
		}
		_ = r.end(true)
	})
}

// An event that is refused before it is sent is parked when those before it are through: were
// they sent again, they would wait behind it.
func TestParkedBehindWhatIsOnItsWay(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.prepare = func(f *sinktest.Fake) {
			f.Refuse = func(m *sink.Message) *sink.Refusal {
				if string(m.ID) == "2" && m.Topic == "t" && !r.mended.Load() {
					return &sink.Refusal{Reason: "too_large"}
				}
				return nil
			}
		}
		r.start()
		r.sink().Hold()
		r.append("k")
		r.append("k")
		synctest.Wait()
		r.sink().Release(1) // a letter, if there is one
		time.Sleep(3 * time.Second)
		r.sink().Fail(errors.New("broker gone"))
		r.want("the first", "t", "1")
		r.mended.Store(true)
		if _, err := r.release(t.Context(), "t/k"); err != nil {
			t.Error(err)
		}
		r.want("in order", "t", "1 2")
		_ = r.end(true)
	})
}

// A release that ends the session is no reason to refuse the next one.
func TestReleaseBehindOneThatIsRefused(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		mended := false
		r.refusals(func(_ int, key string) *sink.Refusal {
			if key == "worse" || key == "bad" && !mended {
				return &sink.Refusal{Reason: "too_large"}
			}
			return nil
		})
		r.start()
		r.append("worse", "bad", "a")
		r.want("others", "t", "3")
		mended = true
		if n, err := r.release(t.Context(), "t/worse"); n != 0 || !fault.Is(err, fault.CodeEventRefused) {
			t.Errorf("released %d, %v", n, err)
		}
		if n, err := r.release(t.Context(), "t/bad"); n != 1 || err != nil {
			t.Errorf("released %d, %v", n, err)
		}
		r.want("released", "t", "3 2")
		_ = r.end(true)
	})
}

// A long time between saves makes no release wait, and leaves no transaction open.
func TestReleaseWithRareSaves(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.interval = 10 * time.Minute
		r.start()
		for range parking.ReleaseBatchSize + 1 {
			r.append("bad")
		}
		time.Sleep(5 * time.Second)
		r.mended.Store(true)
		r.letters.(*box).slow = 20 * time.Second
		began := time.Now()
		released := make(chan error, 1)
		go func() {
			_, err := r.release(t.Context(), "t/bad")
			released <- err
		}()
		time.Sleep(25 * time.Second)
		if got := len(strings.Fields(r.to("t"))); got != parking.ReleaseBatchSize {
			t.Errorf("while it reads on, t has %d", got)
		}
		if err := <-released; err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > 42*time.Second {
			t.Errorf("two reads of 20 s and two saves took %s", took)
		}
		_ = r.end(true)
	})
}

// An entry is forgotten when the store has it for certain: one of which it is not known would stay there.
func TestDropOfWhatIsNotSaved(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		if r.transactions != nil { // there a save that fails ends the session
			return
		}
		r.start()
		r.store.FailSave(errors.New("no answer"))
		r.append("bad")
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
		if got := r.parked(); got != "" || !known {
			t.Errorf("parked %q, the store had it: %t", got, known)
		}
		_ = r.end(true)
	})
}

// What it is held for may be what is parked: that can be dropped, and it goes on.
func TestDropWhileHeld(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.parkMax, r.hold = 1, true
		r.start()
		r.append("unroutable", "a", "unroutable", "b")
		time.Sleep(5 * time.Minute)
		if s := r.engine.Status(); s.State != Held || len(s.Parked) != 1 {
			t.Fatalf("it is %s with %d parked", s.State, len(s.Parked))
		}
		for range 5 { // one right behind the other, while an attempt is under way
			if n, err := r.engine.Drop(t.Context(), "t#2", func(int, error) {}); n != 0 || !fault.Is(err, fault.CodeConfig) {
				t.Errorf("dropped what is not there: %d, %v", n, err)
			}
		}
		time.Sleep(5 * time.Minute)
		began := time.Now()
		if n, err := r.engine.Drop(t.Context(), "t#1", func(int, error) {}); n != 1 || err != nil || time.Since(began) > 5*time.Second {
			t.Errorf("dropped %d, %v after %s", n, err, time.Since(began))
		}
		r.want("it goes on", "t", "2 4")
		if got := r.parked(); got != "t#3:1" || r.engine.Status().State != Active {
			t.Errorf("parked %q, it is %s", got, r.engine.Status().State)
		}
		_ = r.end(true)
	})
}

// Nobody waits for an answer that does not come.
func TestAsksOfWhoCanNot(t *testing.T) {
	t.Parallel()
	for name, to := range map[string]func(r *rig){
		"paused": func(r *rig) {
			if err := r.engine.Pause(r.t.Context(), "ann", ""); err != nil {
				r.t.Error(err)
			}
		},
		"standby": func(r *rig) { r.source.LoseLease(true) },
		"held": func(r *rig) {
			r.source.FailOpen(fault.Position(fault.CodePositionLost, "fix", nil, "gone"))
			r.source.BreakStream(context.Canceled)
		},
		"stopped": func(r *rig) { close(r.stop); r.stop = make(chan struct{}) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t).withParking()
				r.hold = true
				r.start()
				r.append("bad")
				time.Sleep(5 * time.Second)
				to(r)
				time.Sleep(time.Minute)
				if s := r.engine.Status().State; string(s) != name {
					t.Fatalf("it is %s", s)
				}
				began := time.Now()
				if _, err := r.release(t.Context(), "t/bad"); fault.As(err) == nil || time.Since(began) > 10*time.Second {
					t.Errorf("after %s: %v", time.Since(began), err)
				}
				r.cut()
				<-r.result
			})
		})
	}
}

// Who waits no longer than that is told what becomes of it.
func TestAskThatDoesNotBeginInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.start()
		r.append("bad", "unroutable")
		time.Sleep(5 * time.Second)
		r.sink().Hold()
		r.append("a")
		time.Sleep(5 * time.Second)
		r.mended.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := r.release(ctx, "t/bad"); !fault.Is(err, fault.CodeWrongState) || !strings.Contains(err.Error(), "not finished yet") {
			t.Errorf("release: %v", err)
		}
		if _, err := r.engine.Drop(ctx, "t#2", func(int, error) {}); !fault.Is(err, fault.CodeWrongState) || !strings.Contains(err.Error(), "timed out in the queue") {
			t.Errorf("drop: %v", err)
		}
		r.sink().ReleaseAll()
		r.want("it went on by itself", "t", "3 1")
		if got := r.parked(); got != "t#2:1" { // nothing was dropped
			t.Errorf("parked %q", got)
		}
		_ = r.end(true)
	})
}

// What is parked must not be overtaken by a sink that knows nothing of it.
func TestParkedWithoutDeadLetters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Parked: []checkpoint.Parked{{ID: "t/a", Topic: "t", Key: []byte("a")}}, SavedAt: time.Now()})
		r.start()
		if err := r.end(false); !fault.Is(err, fault.CodeConfig) || !strings.Contains(err.Error(), "overtake") {
			t.Errorf("result %v", err)
		}
	})
}

// A stop does not wait for what was asked for and not begun.
func TestStopWithAsks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.start()
		r.append("bad", "unroutable")
		time.Sleep(5 * time.Second)
		r.sink().Hold()
		r.append("a")
		time.Sleep(5 * time.Second)
		answers := make(chan error, 2)
		for _, id := range []string{"t/bad", "t#2"} {
			go func() {
				_, err := r.engine.Drop(t.Context(), id, func(int, error) {})
				answers <- err
			}()
			synctest.Wait()
		}
		began := time.Now()
		close(r.stop)
		for range 2 {
			if err := <-answers; !fault.Is(err, fault.CodeWrongState) || time.Since(began) > time.Second {
				t.Errorf("after %s: %v", time.Since(began), err)
			}
		}
		r.sink().ReleaseAll()
		if err := r.end(false); err != nil {
			t.Error(err)
		}
		if got := r.parked(); got != "t#2:1 t/bad:1" {
			t.Errorf("parked %q", got)
		}
	})
}

// An event that an earlier process stopped at is not tried while its aggregate waits.
func TestAStoppedEventWaitsToo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.start()
		r.append("bad")
		time.Sleep(5 * time.Second)
		_ = r.end(true)
		saves := r.store.Saves()
		c := saves[len(saves)-1]
		c.Refused = &checkpoint.Refused{Tx: "2", Row: 0, ID: "2", Table: "public.outbox", Reason: "policy_violation"}
		r.store.Put(c)
		r.mended.Store(true)
		r.append("bad", "a")
		r.start()
		r.want("others", "t", "3")
		if got := r.parked(); got != "t/bad:2" {
			t.Errorf("parked %q", got)
		}
		_ = r.end(true)
	})
}

// What a release sends counts as delivered and not saved: a crash would repeat it.
func TestReleaseStopsWhenSavesFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.start()
		for range 1200 {
			r.append("bad")
		}
		time.Sleep(5 * time.Second)
		r.mended.Store(true)
		r.store.FailSave(errors.New("disk full"))
		released := make(chan error, 1)
		go func() {
			_, err := r.release(t.Context(), "t/bad")
			released <- err
		}()
		time.Sleep(time.Minute)
		if n := len(strings.Fields(r.to("t"))); n != parking.ReleaseBatchSize {
			t.Errorf("sent %d without a save", n)
		}
		r.store.FailSave(nil)
		if err := <-released; err != nil {
			t.Error(err)
		}
		if n := len(strings.Fields(r.to("t"))); n != 1200 {
			t.Errorf("sent %d", n)
		}
		_ = r.end(true)
	})
}

// A release ends no hold: the event that it is held for is still ahead.
func TestReleaseEndsNoHold(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.prepare = func(f *sinktest.Fake) {
			f.Refuse = func(m *sink.Message) *sink.Refusal {
				if key := string(m.Key); key == "worse" || key == "bad" && !r.mended.Load() || m.Topic == "dead" && string(m.Headers[0].Value) == "t/worse" {
					return &sink.Refusal{Reason: "too_large"}
				}
				return nil
			}
		}
		r.hold = true
		logged, lines := observer.New(zap.InfoLevel)
		r.log = zap.New(logged)
		r.start()
		r.append("bad", "a")
		r.append("worse", "b")
		time.Sleep(time.Minute)
		r.mended.Store(true)
		if n, err := r.release(t.Context(), "t/bad"); n != 1 || err != nil {
			t.Errorf("released %d, %v", n, err)
		}
		time.Sleep(time.Minute)
		if s := r.engine.Status(); s.State != Held || len(s.Parked) != 0 {
			t.Errorf("it is %s with %v parked", s.State, s.Parked)
		}
		if n := lines.FilterMessageSnippet("hold ended").Len(); n != 0 {
			t.Errorf("%d times it said that it goes on", n)
		}
		r.want("what stands before it", "t", "2 1")
		r.cut()
		<-r.result
	})
}

// An event that is refused for good is left out of a release, by its id, and what waits
// behind it is sent. Tries before that repeat nothing.
func TestReleaseWithoutAnEvent(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		large := map[string]bool{"1": true, "4": true}
		refuse := func(m *sink.Message) *sink.Refusal {
			if m.Topic == "t" && large[string(m.ID)] {
				return &sink.Refusal{Reason: "too_large"}
			}
			return nil
		}
		r.prepare = func(f *sinktest.Fake) {
			f.RefuseSent, f.Alone = refuse, func(m *sink.Message) bool { return refuse(m) != nil }
		}
		r.start()
		r.append("a", "a", "a")
		r.append("a", "a", "b")
		r.want("others", "t", "6")
		if n, err := r.release(t.Context(), "t/a"); n != 0 || !fault.Is(err, fault.CodeEventRefused) || !strings.Contains(fault.As(err).Fix, "outboxd parked release 't/a' --skip '1'") {
			t.Errorf("released %d, %v", n, err)
		}
		if n, err := r.engine.Release(t.Context(), "t/a", "2", func(int, error) {}); n != 0 || !fault.Is(err, fault.CodeConfig) {
			t.Errorf("without one that is not the first: %d, %v", n, err)
		}
		var told []string
		over := func(n int, err error) { told = append(told, fmt.Sprint(n, err == nil)) }
		if n, err := r.engine.Release(t.Context(), "t/a", "1", over); n != 2 || !fault.Is(err, fault.CodeEventRefused) {
			t.Errorf("released %d, %v", n, err)
		}
		for range 3 {
			if n, err := r.release(t.Context(), "t/a"); n != 0 || !fault.Is(err, fault.CodeEventRefused) {
				t.Errorf("released %d, %v", n, err)
			}
		}
		r.want("up to the next", "t", "6 2 3")
		if got := r.parked(); got != "t/a:2" {
			t.Errorf("parked %q", got)
		}
		if n, err := r.engine.Release(t.Context(), "t/a", "4", over); n != 1 || err != nil {
			t.Errorf("released %d, %v", n, err)
		}
		r.append("a")
		r.want("all but these", "t", "6 2 3 5 7")
		if got := fmt.Sprint(r.parked(), told); got != "[2 false 1 true]" {
			t.Errorf("parked and told: %s", got)
		}
		_ = r.end(true)
	})
}
