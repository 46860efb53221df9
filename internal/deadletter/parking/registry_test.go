package parking

import "testing"

func TestLowerDeadLetterOffsetDoesNotHideParkedEvents(t *testing.T) {
	t.Parallel()
	var e Entry
	e.add(100)
	e.add(1) // written while OUTBOXD_DEAD_LETTER_TOPIC named another topic
	if e.Last != 100 || e.Events != 2 {
		t.Errorf("%d events up to offset %d, want 2 up to 100", e.Events, e.Last)
	}
}
