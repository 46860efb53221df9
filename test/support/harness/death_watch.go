package harness

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

const deathCheckInterval = 250 * time.Millisecond

// aftermath is how long a wait continues after a process has died. A test may wait for the last records of a process
// that it expects to fail, and on a busy machine they reach the consumer after the exit.
var aftermath = 5 * time.Second

// processes holds the processes of each test.
var processes scoped[*Process]

// deathWatch ends a wait that can no longer succeed, because outboxd or a shared server has died.
type deathWatch struct {
	t         testing.TB
	checkedAt time.Time
	noticedAt time.Time // when a check first found a dead process
}

func newDeathWatch(t testing.TB) *deathWatch { return &deathWatch{t: t, checkedAt: time.Now()} }

// check returns the reason to stop waiting, or nil. It is cheap enough for every round of a wait.
func (w *deathWatch) check() error {
	if time.Since(w.checkedAt) < deathCheckInterval {
		return nil
	}
	w.checkedAt = time.Now()
	if service := deadSharedServer(w.t); service != "" {
		return fmt.Errorf("the server %s has died; test/support/services/ctl log %[1]s prints its log", service)
	}
	p := crashedProcess(w.t)
	if p == nil {
		return nil
	}
	if w.noticedAt.IsZero() {
		w.noticedAt = time.Now()
	}
	if time.Since(w.noticedAt) < aftermath {
		return nil
	}
	return fmt.Errorf("process %d has died with %s", p.cmd.Process.Pid, p.Ending())
}

// crashedProcess returns a process that has failed although the test has neither ended it nor looked at its exit.
func crashedProcess(t testing.TB) *Process {
	for _, p := range processes.all(t) {
		if p.endKnown.Load() || !p.exited() {
			continue
		}
		if !p.cmd.ProcessState.Success() {
			return p
		}
	}
	return nil
}

// deadSharedServer returns the name of a shared server that has exited, or "". No test may stop one; see Ctl.
func deadSharedServer(t testing.TB) string {
	pids, overridden := variables.all(t)["OUTBOXD_TEST_PIDS"]
	if !overridden {
		pids = os.Getenv("OUTBOXD_TEST_PIDS")
	}
	for entry := range strings.FieldsSeq(pids) {
		service, pid, _ := strings.Cut(entry, "=")
		if !slices.Contains(shared, service) {
			continue
		}
		// A process that has exited has no command line, even if nothing has reaped it.
		if command, _ := os.ReadFile("/proc/" + pid + "/cmdline"); len(command) == 0 {
			return service
		}
	}
	return ""
}
