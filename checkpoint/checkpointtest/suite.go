package checkpointtest

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// Place is an initially empty storage location, such as a file or a topic, for one test case.
type Place struct {
	// Open opens the named connector's store, as a new process would.
	Open func(t *testing.T, name string) checkpoint.Store
	// Corrupt makes the stored checkpoint unreadable.
	Corrupt func(t *testing.T)
}

// Run tests the checkpoint.Store contract. It calls fresh once for each case.
func Run(t *testing.T, fresh func(t *testing.T) Place) {
	for _, c := range []struct {
		name string
		test func(*testing.T, Place)
	}{
		{"empty store returns ErrNone", testEmpty},
		{"another process loads a saved checkpoint", testRoundTrip},
		{"last save wins", testLastSaveWins},
		{"stores a first-start marker", testFirstStartMarker},
		{"stores progress, rejection, pause and skips", testOperatorState},
		{"stores parked entries", testParked},
		{"stores the ledger with the position", testLedger},
		{"keeps the purge time apart from the checkpoint", testPurgeTime},
		{"rejects and preserves another connector's checkpoint", testForeign},
		{"rejects a corrupt checkpoint until it is deleted", testCorrupt},
		{"Delete removes the checkpoint", testDelete},
	} {
		t.Run(c.name, func(t *testing.T) { c.test(t, fresh(t)) })
	}
}

const name = "orders-outbox"

func at(position source.Position) checkpoint.Checkpoint {
	// Check that nanoseconds and a non-UTC time survive the round trip.
	when := time.Date(2026, 11, 30, 12, 34, 56, 123456789, time.FixedZone("", 3600))
	return checkpoint.Checkpoint{Name: name, Position: position, SavedAt: when}
}

func testOperatorState(t *testing.T, p Place) {
	c := at("pos:7")
	c.Done = checkpoint.Done{Tx: "t", Rows: 3, ID: "e3"}
	c.Refused = &checkpoint.Refused{Tx: "t", Row: 3, ID: "e4", Table: "outbox", Reason: "too_large", Skip: true, Why: "known"}
	c.Paused = &checkpoint.Paused{By: "ann@box", Why: "migration", At: c.SavedAt}
	c.Skipped = []checkpoint.Skipped{{Topic: "orders", ID: `e"2`, Table: "outbox", Reason: "too_large", At: c.SavedAt.UTC()}}
	save(t, open(t, p, name), c)
	got, err := open(t, p, name).Load(t.Context())
	switch {
	case err != nil:
		t.Fatal(err)
	case !slices.Equal(got.Skipped, c.Skipped):
		t.Errorf("Load returned %+v", got.Skipped)
	case got.Done != c.Done, got.Refused == nil || *got.Refused != *c.Refused:
		t.Errorf("Load returned %+v %+v", got, got.Refused)
	case got.Paused == nil || got.Paused.By != c.Paused.By || got.Paused.Why != c.Paused.Why || !got.Paused.At.Equal(c.Paused.At):
		t.Errorf("Load returned %+v", got.Paused)
	}
}

func open(t *testing.T, p Place, name string) checkpoint.Store {
	t.Helper()
	s := p.Open(t, name)
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	return s
}

func save(t *testing.T, s checkpoint.Store, c checkpoint.Checkpoint) {
	t.Helper()
	if err := s.Save(t.Context(), c); err != nil {
		t.Fatalf("Save: %v", err)
	}
}

func expect(t *testing.T, s checkpoint.Store, want checkpoint.Checkpoint) {
	t.Helper()
	got, err := s.Load(t.Context())
	if err != nil {
		t.Fatalf("Load: %v", err)
	}
	if !got.Equal(want) {
		t.Fatalf("Load returned %+v, want %+v", got, want)
	}
}

func expectNone(t *testing.T, s checkpoint.Store) {
	t.Helper()
	if c, err := s.Load(t.Context()); !errors.Is(err, checkpoint.ErrNone) {
		t.Fatalf("Load returned %+v, %v; want ErrNone", c, err)
	}
}

func expectFault(t *testing.T, err error, code string) {
	t.Helper()
	f := fault.As(err)
	if f == nil || f.Code != code || f.Exit != fault.ExitPosition {
		t.Fatalf("got %v, want a fault %s with exit %d", err, code, fault.ExitPosition)
	}
	if f.Found == "" || f.Fix == "" {
		t.Fatalf("fault lacks a cause or a fix: %+v", f)
	}
	if errors.Is(err, checkpoint.ErrNone) {
		t.Fatal("the fault must not match ErrNone")
	}
}

func testEmpty(t *testing.T, p Place) {
	s := open(t, p, name)
	expectNone(t, s)
	expectNone(t, s)
}

func testRoundTrip(t *testing.T, p Place) {
	want := at(`pg1;7301;"tab	and ü\"";0/16B3748`)
	s := open(t, p, name)
	save(t, s, want)
	expect(t, s, want)
	expect(t, open(t, p, name), want)
	want.Done = checkpoint.Done{Tx: "0/16B3800", Rows: 70000, ID: `"7` + "\u00fc"}
	save(t, s, want)
	expect(t, open(t, p, name), want)
}

func testLastSaveWins(t *testing.T, p Place) {
	s := open(t, p, name)
	long := at(source.Position(make([]byte, 4096)))
	save(t, s, long)
	want := at("short")
	save(t, s, want)
	expect(t, s, want)
	expect(t, open(t, p, name), want)
}

func testFirstStartMarker(t *testing.T, p Place) {
	save(t, open(t, p, name), at(""))
	s := open(t, p, name)
	expect(t, s, at(""))
	if c, _ := s.Load(t.Context()); !c.Intent() {
		t.Fatal("want an intent")
	}
}

func testParked(t *testing.T, p Place) {
	when := time.Date(2026, 11, 30, 1, 2, 3, 4000, time.UTC)
	entry := func(id string, key []byte, events int) checkpoint.Parked {
		return checkpoint.Parked{ID: id, Topic: "orders", Key: key, Event: "7", Table: "public.outbox", Reason: "too_large", Detail: `"<ü>"`, Since: when, Events: events, Next: 12}
	}
	whole := entry("orders", nil, 3)
	whole.Whole = true
	many := func(events int) (all []checkpoint.Parked) { // the default maximum, which exceeds one Kafka batch
		for i := range 10_000 {
			key := fmt.Sprintf("%05d", i)
			all = append(all, entry("orders/"+key, []byte(key), events))
		}
		return all
	}
	s := open(t, p, name)
	for i, entries := range [][]checkpoint.Parked{
		{entry("orders/7", []byte("7"), 1)},
		{entry("orders/0xff", []byte{0xff}, 1), entry("orders/7", []byte("7"), 2)}, // one more, one changed
		{entry("orders/0xff", []byte{0xff}, 1), entry("orders/7", []byte("7"), 2)}, // unchanged
		{whole, entry("orders#9", nil, 1), entry("orders/", []byte{}, 1)},          // all replaced; an empty key is not a null key
		{},
		{entry("orders/8", []byte("8"), 1)},
		many(1),
		many(2),
		{},
	} {
		c := at(source.Position(rune('a' + i)))
		c.Parked = entries
		save(t, s, c)
		if i == 2 {
			s = open(t, p, name) // the next save comes from a new process that has not called Load
			continue
		}
		for _, reader := range []checkpoint.Store{s, open(t, p, name)} {
			got, err := reader.Load(t.Context())
			if err != nil || !got.Equal(c) || len(got.Parked) != len(entries) || (len(entries) > 0 && !reflect.DeepEqual(got.Parked, entries)) {
				t.Fatalf("save %d: got %d entries at %q, %v; want %d at %q\nthe first are %+v, want %+v", i, len(got.Parked), got.Position, err,
					len(entries), c.Position, got.Parked[:min(3, len(got.Parked))], entries[:min(3, len(entries))])
			}
		}
	}
	if err := s.Delete(t.Context()); err != nil {
		t.Fatal(err)
	}
	c := at("z")
	c.Parked = []checkpoint.Parked{entry("orders/9", []byte("9"), 1)}
	save(t, s, c)
	if got, err := open(t, p, name).Load(t.Context()); err != nil || !reflect.DeepEqual(got.Parked, c.Parked) {
		t.Fatalf("after a delete: %+v, %v", got, err)
	}
}

func testForeign(t *testing.T, p Place) {
	want := at("1")
	ours := open(t, p, name)
	save(t, ours, want)

	other := want
	other.Name = "another-connector"
	theirs := open(t, p, other.Name)
	_, err := theirs.Load(t.Context())
	expectFault(t, err, fault.CodeForeign)
	expectFault(t, theirs.Save(t.Context(), other), fault.CodeForeign)
	expectFault(t, theirs.Delete(t.Context()), fault.CodeForeign)
	expectFault(t, ours.Save(t.Context(), other), fault.CodeForeign)

	// Save must check ownership even without a prior Load.
	expectFault(t, open(t, p, other.Name).Save(t.Context(), other), fault.CodeForeign)
	expect(t, ours, want)
}

func testCorrupt(t *testing.T, p Place) {
	save(t, open(t, p, name), at("1"))
	p.Corrupt(t)
	s := open(t, p, name)
	_, err := s.Load(t.Context())
	expectFault(t, err, fault.CodeCheckpointUnreadable)
	expectFault(t, s.Save(t.Context(), at("2")), fault.CodeCheckpointUnreadable)
	if err := s.Delete(t.Context()); err != nil {
		t.Fatalf("Delete: %v", err)
	}
	expectNone(t, s)
}

func testDelete(t *testing.T, p Place) {
	s := open(t, p, name)
	if err := s.Delete(t.Context()); err != nil {
		t.Fatalf("Delete of nothing: %v", err)
	}
	save(t, s, at("1"))
	if err := s.Delete(t.Context()); err != nil {
		t.Fatalf("Delete: %v", err)
	}
	expectNone(t, s)
	expectNone(t, open(t, p, name))
	save(t, s, at("2"))
	expect(t, s, at("2"))
}
