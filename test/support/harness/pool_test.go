package harness

import "testing"

func TestMain(m *testing.M) { Main(m) }

func TestExclusiveServerIsPrivateAndReused(t *testing.T) {
	common := address(t, "postgres")
	var first string
	t.Run("killed", func(t *testing.T) {
		Exclusive(t, "postgres")
		first = address(t, "postgres")
		t.Run("subtest", func(t *testing.T) {
			Exclusive(t, "postgres")
			if got := address(t, "postgres"); got != first {
				t.Errorf("the subtest uses %s, want its parent's %s", got, first)
			}
		})
		Ctl(t, "kill", "postgres")
		if listening(first) || !listening(common) {
			t.Errorf("the kill should hit %s and spare %s", first, common)
		}
	})
	if got := address(t, "postgres"); got != common {
		t.Errorf("after the subtest the address is %s, want %s", got, common)
	}
	Exclusive(t, "postgres")
	if got := NewPostgres(t, "postgres").Addr(); got != first {
		t.Errorf("the next test uses %s, want %s again", got, first)
	}
}
