// Package checkpointtest provides the contract suite that every checkpoint store must pass, and an in-memory store with
// fault injection.
package checkpointtest

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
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

// name is the connector whose checkpoint the tests save.
const name = "orders-outbox"

// nthPosition returns the positions "a", "b" and so on.
func nthPosition(n int) source.Position { return source.Position(rune('a' + n)) }

// at returns a checkpoint at a position.
func at(position source.Position) checkpoint.Checkpoint {
	// Check that nanoseconds and a non-UTC time survive the round trip.
	when := time.Date(2026, 11, 30, 12, 34, 56, 123456789, time.FixedZone("", 3600))
	return checkpoint.Checkpoint{Name: name, Position: position, SavedAt: when}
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

// testFirstStartMarker saves an intent.
func testFirstStartMarker(t *testing.T, p Place) {
	save(t, open(t, p, name), at(""))
	s := open(t, p, name)
	expect(t, s, at(""))
	if c, _ := s.Load(t.Context()); !c.Intent() {
		t.Fatal("want an intent")
	}
}

func testOperatorState(t *testing.T, p Place) {
	want := at("pos:7")
	want.Done = checkpoint.Done{Tx: "t", Rows: 3, ID: "e3"}
	want.Refused = &checkpoint.Refused{
		Tx:     "t",
		Row:    3,
		ID:     "e4",
		Table:  "outbox",
		Reason: "too_large",
		Skip:   true,
		Why:    "known",
	}
	want.Paused = &checkpoint.Paused{By: "ann@box", Why: "migration", At: want.SavedAt}
	want.Skipped = []checkpoint.Skipped{
		{Topic: "orders", ID: `e"2`, Table: "outbox", Reason: "too_large", At: want.SavedAt.UTC()},
	}
	save(t, open(t, p, name), want)

	got := load(t, open(t, p, name))
	if !slices.Equal(got.Skipped, want.Skipped) {
		t.Errorf("got Skipped %+v, want %+v", got.Skipped, want.Skipped)
	}
	if got.Done != want.Done {
		t.Errorf("got Done %+v, want %+v", got.Done, want.Done)
	}
	if !reflect.DeepEqual(got.Refused, want.Refused) {
		t.Errorf("got Refused %+v, want %+v", got.Refused, want.Refused)
	}
	if got.Paused == nil {
		t.Fatalf("got no Paused, want %+v", want.Paused)
	}
	if got.Paused.By != want.Paused.By {
		t.Errorf("got Paused.By %q, want %q", got.Paused.By, want.Paused.By)
	}
	if got.Paused.Why != want.Paused.Why {
		t.Errorf("got Paused.Why %q, want %q", got.Paused.Why, want.Paused.Why)
	}
	if !got.Paused.At.Equal(want.Paused.At) {
		t.Errorf("got Paused.At %v, want %v", got.Paused.At, want.Paused.At)
	}
}

// testParked saves a series of sets of parked entries. A store may write only the entries that changed, so the steps
// cover every kind of change.
func testParked(t *testing.T, p Place) {
	wholeTopic := parkedEntry("orders", nil, 3)
	wholeTopic.Whole = true
	binaryKey := parkedEntry("orders/0xff", []byte{0xff}, 1)
	nullKey := parkedEntry("orders#9", nil, 1)
	emptyKey := parkedEntry("orders/", []byte{}, 1)
	const unchangedStep = 2
	steps := [][]checkpoint.Parked{
		{parkedEntry("orders/7", []byte("7"), 1)},
		{binaryKey, parkedEntry("orders/7", []byte("7"), 2)}, // one more, one changed
		{binaryKey, parkedEntry("orders/7", []byte("7"), 2)}, // unchangedStep
		{wholeTopic, nullKey, emptyKey},                      // all replaced
		{},
		{parkedEntry("orders/8", []byte("8"), 1)},
		manyParkedEntries(1),
		manyParkedEntries(2),
		{},
	}

	s := open(t, p, name)
	for i, entries := range steps {
		want := at(nthPosition(i))
		want.Parked = entries
		save(t, s, want)
		if i == unchangedStep {
			s = open(t, p, name) // the next save comes from a new process that has not called Load
			continue
		}
		for _, reader := range []checkpoint.Store{s, open(t, p, name)} {
			expectParked(t, expect(t, reader, want), entries)
		}
	}

	// The entries from before a Delete must not reappear with the next save.
	if err := s.Delete(t.Context()); err != nil {
		t.Fatal(err)
	}
	want := at("z")
	want.Parked = []checkpoint.Parked{parkedEntry("orders/9", []byte("9"), 1)}
	save(t, s, want)
	expectParked(t, load(t, open(t, p, name)), want.Parked)
}

func parkedEntry(id string, key []byte, events int) checkpoint.Parked {
	return checkpoint.Parked{
		ID:     id,
		Topic:  "orders",
		Key:    key,
		Event:  "7",
		Table:  "public.outbox",
		Reason: "too_large",
		Detail: `"<ü>"`,
		Since:  time.Date(2026, 11, 30, 1, 2, 3, 4000, time.UTC),
		Events: events,
		Next:   12,
	}
}

// manyParkedEntries returns the default maximum of entries, which exceeds one Kafka batch.
func manyParkedEntries(events int) []checkpoint.Parked {
	var entries []checkpoint.Parked
	for i := range 10_000 {
		key := fmt.Sprintf("%05d", i)
		entries = append(entries, parkedEntry("orders/"+key, []byte(key), events))
	}
	return entries
}

func expectParked(t *testing.T, got checkpoint.Checkpoint, want []checkpoint.Parked) {
	t.Helper()
	if len(got.Parked) != len(want) {
		t.Fatalf("at %q: got %d parked entries, want %d", got.Position, len(got.Parked), len(want))
	}
	for i := range want {
		if !reflect.DeepEqual(got.Parked[i], want[i]) {
			t.Fatalf("at %q: parked entry %d is %+v, want %+v", got.Position, i, got.Parked[i], want[i])
		}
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

// testLedger saves a series of ledgers, and loads each with a store that stays open and with a new one.
// A store may keep a long ledger apart from the checkpoint, so the series changes between all sizes.
func testLedger(t *testing.T, p Place) {
	short := `{"<ü>":"\n"}`
	long := strings.Repeat("0123456789abcdef", 16<<10)
	otherLong := long[1:] + "!"
	steps := []struct {
		ledger      string
		reopenFirst bool // the save comes from a new process that has not called Load
		deleteFirst bool
	}{
		{ledger: short},
		{ledger: ""},
		{ledger: long},
		{ledger: long},
		{ledger: otherLong},
		{ledger: short},
		{ledger: otherLong},
		{ledger: ""},
		{ledger: long},
		{ledger: long, reopenFirst: true},
		{ledger: long, deleteFirst: true},
	}

	writer := open(t, p, name)
	lastingReader := open(t, p, name)
	for i, step := range steps {
		if step.reopenFirst {
			writer = open(t, p, name)
		}
		if step.deleteFirst {
			if err := writer.Delete(t.Context()); err != nil {
				t.Fatal(err)
			}
		}

		want := at(nthPosition(i))
		want.Ledger = step.ledger
		want.Tally = strings.Repeat("tally", i%3) // differs from the previous one, and is sometimes empty
		want.Offsets = strings.Repeat("offsets", i%2)
		want.Columns = strings.Repeat("columns", (i+1)%2)
		want.Sign(checkpoint.Instance{Host: strings.Repeat("host", i%3), Address: ":8080", Session: "7"})
		save(t, writer, want)

		for _, reader := range []checkpoint.Store{lastingReader, open(t, p, name)} {
			got := expect(t, reader, want)
			if got.Ledger != want.Ledger {
				t.Fatalf("save %d: got another ledger, of %d bytes; want %d", i, len(got.Ledger), len(want.Ledger))
			}
			if got.Tally != want.Tally {
				t.Fatalf("save %d: got tally %q, want %q", i, got.Tally, want.Tally)
			}
			if got.Offsets != want.Offsets {
				t.Fatalf("save %d: got offsets %q, want %q", i, got.Offsets, want.Offsets)
			}
			if got.SavedBy() != want.SavedBy() {
				t.Fatalf("save %d: got the instance %+v, want %+v", i, got.SavedBy(), want.SavedBy())
			}
			if got.Columns != want.Columns {
				t.Fatalf("save %d: got columns %q, want %q", i, got.Columns, want.Columns)
			}
		}
	}
}

// testPurgeTime checks that saving the purge time and saving the checkpoint leave each other alone, and that Delete
// removes both.
func testPurgeTime(t *testing.T, p Place) {
	s := open(t, p, name)
	purger := open(t, p, name)
	expectTime := func(want time.Time) {
		t.Helper()
		got, err := open(t, p, name).LoadPurgeNote(t.Context())
		if err != nil {
			t.Fatalf("LoadPurgeNote: %v", err)
		}
		if !got.At.Equal(want) {
			t.Fatalf("LoadPurgeNote returned %v, want %v", got, want)
		}
	}

	expectTime(time.Time{})
	for i := range 2 {
		c := at(nthPosition(i))
		save(t, s, c)
		purged := c.SavedAt.Add(time.Duration(i+1) * time.Hour)
		if err := purger.SavePurgeNote(t.Context(), checkpoint.PurgeNote{At: purged}); err != nil {
			t.Fatal(err)
		}
		expect(t, open(t, p, name), c)
		save(t, s, at("later"))
		expectTime(purged)
	}
	if err := s.Delete(t.Context()); err != nil {
		t.Fatal(err)
	}
	expectTime(time.Time{})
	expectNone(t, s)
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

func load(t *testing.T, s checkpoint.Store) checkpoint.Checkpoint {
	t.Helper()
	c, err := s.Load(t.Context())
	if err != nil {
		t.Fatalf("Load: %v", err)
	}
	return c
}

// expect loads the checkpoint, checks that it is the same save as want, and returns it for further checks.
func expect(t *testing.T, s checkpoint.Store, want checkpoint.Checkpoint) checkpoint.Checkpoint {
	t.Helper()
	got := load(t, s)
	if !got.Equal(want) {
		t.Fatalf("Load returned %s, want %s", describe(got), describe(want))
	}
	return got
}

// describe returns the fields that Checkpoint.Equal compares. The others can be very long.
func describe(c checkpoint.Checkpoint) string {
	return fmt.Sprintf("%q at %q with Done %+v, saved at %v", c.Name, c.Position, c.Done, c.SavedAt)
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
	if f == nil || f.Code != code {
		t.Fatalf("got %v, want a fault %s", err, code)
	}
	if f.Exit != fault.ExitPosition {
		t.Fatalf("got exit code %d, want %d: %v", f.Exit, fault.ExitPosition, err)
	}
	if f.Summary() == "" || f.Fix.String() == "" {
		t.Fatalf("fault lacks a cause or a fix: %+v", f)
	}
	if errors.Is(err, checkpoint.ErrNone) {
		t.Fatal("the fault must not match ErrNone")
	}
}
