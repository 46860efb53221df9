package harness

import "testing"

func TestRunnableThreadsPerCPU(t *testing.T) {
	for stat, want := range map[string]float64{
		"cpu  9 0\ncpu0 4 0\ncpu1 5 0\nctxt 7\nprocs_running 5\nprocs_blocked 1\n": 2.5,
		"": 0,
	} {
		if got := runnableThreadsPerCPU(stat); got != want {
			t.Errorf("%q: got %v, want %v", stat, got, want)
		}
	}
}
