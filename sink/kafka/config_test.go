package kafka

import "testing"

func TestDeprecatedPossibleRepeatIsStillCalled(t *testing.T) {
	t.Parallel()
	var got int
	Config{PossibleRepeat: func(events int) { got = events }}.withDefaults().producerConfig(0).PossibleDuplicates(3)
	if got != 3 {
		t.Errorf("PossibleRepeat received %d, want 3", got)
	}
}
