package parking

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestLowerDeadLetterOffsetDoesNotHideParkedEvents(t *testing.T) {
	t.Parallel()
	var e Entry
	e.add(100)
	e.add(1) // written while OUTBOXD_DEAD_LETTER_TOPIC named another topic
	if e.Last != 100 || e.Events != 2 {
		t.Errorf("%d events up to offset %d, want 2 up to 100", e.Events, e.Last)
	}
}

func TestEntriesStaySorted(t *testing.T) {
	t.Parallel()
	var r Registry
	add := func(ids ...string) {
		for _, id := range ids {
			r.insert(&Entry{ID: id, durable: true})
		}
	}
	ids := func() (text string) {
		for _, e := range r.Entries() {
			text += e.ID
		}
		return text
	}
	add("f", "b", "d")
	expect.Equal(t, "entries", ids(), "bdf")
	r.remove(r.byID["d"])
	add("g", "d", "a", "e", "c")
	r.remove(r.byID["e"])
	expect.Equal(t, "entries after changes", ids(), "abcdfg")
}
