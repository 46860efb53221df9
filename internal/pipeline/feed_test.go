package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// fakeReceiver is a DeliveryReceiver.
type fakeReceiver struct {
	mu     sync.Mutex
	ids    []string
	missed bool
}

func (c *fakeReceiver) Delivered(events []EventID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range events {
		c.ids = append(c.ids, string(e.ID))
	}
}

func (c *fakeReceiver) Missed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.missed = true
}

// expect checks what was reported since its previous call.
func (c *fakeReceiver) expect(t *testing.T, label, ids string, missed bool) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	expect.Equal(t, label+": delivered", strings.Join(c.ids, " "), ids)
	expect.Equal(t, label+": missed", c.missed, missed)
	c.ids, c.missed = nil, false
}

func (r *rig) startWithFeed() *fakeReceiver {
	c := &fakeReceiver{}
	r.receiver = c
	r.start()
	return c
}

func TestFeedReportsOnlySavedEvents(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.onReject = parking.Skip
		got := r.startWithFeed()
		r.sink().Hold()
		r.insert("a", "b")
		time.Sleep(5 * time.Second)
		got.expect(t, "not acknowledged", "", false)
		r.store.HoldSaves()
		r.sink().ReleaseAll()
		if r.transactions == nil {
			time.Sleep(5 * time.Second)
			got.expect(t, "not saved", "", false)
		}
		r.store.ReleaseSaves()
		r.insert("a", "unroutable", "b")
		time.Sleep(5 * time.Second)
		got.expect(t, "saved, with one skipped", "1 2 3 5", false)

		r.insert("a")
		synctest.Wait()
		r.insert("b") // its save is not due before the stop
		synctest.Wait()
		if err := r.shutDown(); err != nil {
			t.Fatal(err)
		}
		got.expect(t, "after the stop", "6 7", false)
	})
}

func TestFeedLeavesParkedEventsToASweep(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		got := r.startWithFeed()
		r.insert("bad")
		r.expectTopic("parked", "t", "")
		r.insert("a", "bad", "b")
		r.expectTopic("other events", "t", "2 4")
		got.expect(t, "parked", "2 4", false)
		r.fixed.Store(true)
		if _, err := r.release(t.Context(), "t/bad"); err != nil {
			t.Fatal(err)
		}
		got.expect(t, "released", "", true)
		_ = r.shutDown()
	})
}

func TestFeedDoesNotTrustACommitInDoubt(t *testing.T) {
	t.Parallel()
	for applied, want := range map[bool]string{true: "", false: "1"} { // an aborted event is published again
		synctest.Test(t, func(t *testing.T) {
			r := newExactlyOnceRig(t)
			got := r.startWithFeed()
			r.sink().FailCommit(errors.New("connection lost"), applied)
			r.insert("a")
			time.Sleep(10 * time.Second)
			got.expect(t, "after the commit", want, true)
			_ = r.shutDown()
		})
	}
}

func TestFeedFollowsSavesBetweenSessions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		got := r.startWithFeed()
		r.store.FailSave(errors.New("disk full"))
		r.insert("a")
		time.Sleep(time.Second)
		r.source.BreakStream(errors.New("connection reset"))
		time.Sleep(10 * time.Second)
		got.expect(t, "not saved", "", false)
		r.store.FailSave(nil)
		time.Sleep(10 * time.Second)
		got.expect(t, "saved by the next session", "1", false)
		_ = r.shutDown()
	})
}

func TestFeedYieldsEachLeaseOnceAndTheLatestCheckpoint(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.startWithFeed()
		first := <-r.feed.Leases()
		start, _ := r.feed.NextSaved(t.Context(), checkpoint.Checkpoint{})
		idle, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c, err := r.feed.NextSaved(idle, start)
		if err == nil {
			t.Errorf("while idle: NextSaved returned %q, want an error", c.Position)
		}
		expect.Equal(t, "position of the first checkpoint", start.Position, r.savedPosition())
		r.insert("a")
		if c, _ := r.feed.NextSaved(t.Context(), start); c.Position != "fake:1" {
			t.Errorf("next position %q", c.Position)
		}

		r.source.BreakStream(errors.New("connection reset"))
		time.Sleep(10 * time.Second)
		if len(r.feed.Leases()) > 0 {
			t.Error("a new session reported the same lease again")
		}
		r.source.LoseLease(false)
		second := <-r.feed.Leases()
		expect.Equal(t, "the reported lease is new", second != first, true)
		expect.Equal(t, "the reported lease is valid", second.Valid(), true)
		_ = r.shutDown()
	})
}

func TestDeliveryLog(t *testing.T) {
	t.Parallel()
	got := &fakeReceiver{}
	l := &deliveryLog{receiver: got}
	event := func(id string) []EventID { return []EventID{{ID: []byte(id)}} }
	save := func(at cursor) {
		l.saved(checkpoint.Checkpoint{}, checkpoint.Checkpoint{Position: at.pos, Done: at.partial})
	}

	l.settled(&ticket{events: event("1"), keepsPartial: true}, cursor{pos: "a"})
	save(cursor{pos: "a"})
	got.expect(t, "snapshot rows after the saved cursor", "", false)

	inside := cursor{"b", checkpoint.Done{Tx: "x", Rows: 1}}
	l.settled(&ticket{pos: "b"}, cursor{pos: "b"})
	l.settled(&ticket{events: event("2")}, inside)
	save(cursor{pos: "b"})
	got.expect(t, "before a transaction", "1", false)
	save(inside)
	got.expect(t, "inside a transaction", "2", false)

	l.settled(&ticket{events: slices.Repeat(event("x"), maxLoggedEvents)}, inside)
	l.settled(&ticket{events: event("3"), pos: "c"}, cursor{pos: "c"})
	save(cursor{pos: "c"})
	got.expect(t, "overflow", "3", true)
}

func TestEventIDsAreCopies(t *testing.T) {
	t.Parallel()
	messages := []sink.Message{{ID: []byte("12")}, {}, {ID: []byte("345")}}
	tx := &source.Tx{}
	events := copyEventIDs([]source.Row{{Tx: tx}, {Tx: tx}, {Tx: tx}}, messages, evidence.NewHasher(nil))
	clear(messages[0].ID)
	require.Equal(t, "events", len(events), 2)
	expect.Equal(t, "first id", string(events[0].ID), "12")
	expect.Equal(t, "second id", string(events[1].ID), "345")
}

func TestOnlyRecentRowsOfTheLogAreFresh(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for tx, want := range map[*source.Tx]bool{{CommitAt: now}: true, {CommitAt: now, Loose: true}: false, {CommitAt: now.Add(-time.Hour)}: false} {
		events := copyEventIDs([]source.Row{{Tx: tx}}, []sink.Message{{ID: []byte("1")}}, evidence.NewHasher(nil))
		expect.Equal(t, fmt.Sprint("fresh, for ", tx), events[0].Fresh, want)
	}
}
