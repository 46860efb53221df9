package harness

import "testing"

func TestSlotsLimitTheirHolders(t *testing.T) {
	t.Setenv("OUTBOXD_TEST_POOL", t.TempDir())
	s := slots{"test", 2}
	first, second := s.tryTake(), s.tryTake()
	defer unlock(second)
	if n := s.taken(); n != 2 {
		t.Fatalf("%d slots are taken, want 2", n)
	}
	if s.take(0) != nil {
		t.Error("took a third slot")
	}
	unlock(first)
	third := s.take(0)
	defer unlock(third)
	if third == nil {
		t.Error("the released slot cannot be taken")
	}
}
