package harness

import (
	"fmt"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// stopped records why a wait stops its test.
type stopped struct {
	testing.TB
	message string
}

func (s *stopped) Fatalf(format string, args ...any) {
	s.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func stopMessage(t *testing.T, wait func(testing.TB)) string {
	s := &stopped{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		wait(s)
	}()
	<-done
	return s.message
}

func withoutAftermath(t *testing.T) {
	usual := aftermath
	aftermath = 0
	t.Cleanup(func() { aftermath = usual })
}

func TestEveryWaitEndsWhenAProcessDies(t *testing.T) {
	withoutAftermath(t)
	other := script(t, "exec sleep 600", nil)
	script(t, "echo last words >&2", nil)
	for name, wait := range map[string]func(testing.TB){
		"Eventually":  func(t testing.TB) { Eventually(t, "never", func() bool { return false }) },
		"WaitRecords": func(t testing.TB) { (&Tail{}).WaitRecords(t, 1) },
		"WaitEvents":  func(t testing.TB) { (&Tail{}).WaitEvents(t, 1) },
		"WaitLog":     func(t testing.TB) { other.WaitLog(t, "never", 0) },
		"WaitReady":   func(t testing.TB) { other.WaitReady(t) },
	} {
		if got, want := stopMessage(t, wait), "has died with exit status 0 after last words"; !strings.Contains(got, want) {
			t.Errorf("%s stopped with %q, want %q", name, got, want)
		}
	}
}

func TestWaitOutlastsAnExpectedEnd(t *testing.T) {
	withoutAftermath(t)
	script(t, "exec sleep 600", nil).Kill()
	script(t, "exit 3", nil).Wait(t)
	<-Start(t, Command{Binary: "true", Args: []string{"verify"}}).done
	start := time.Now()
	Eventually(t, "the processes were checked", func() bool { return time.Since(start) > 3*deathCheckInterval })
}

func TestWaitEndsWhenASharedServerDies(t *testing.T) {
	server := script(t, "exec sleep 600", nil)
	Setenv(t, "OUTBOXD_TEST_PIDS", fmt.Sprintf("kafka=%d", server.cmd.Process.Pid))
	server.Kill()
	got := stopMessage(t, func(t testing.TB) { Eventually(t, "never", func() bool { return false }) })
	if want := "the server kafka has died"; !strings.Contains(got, want) {
		t.Errorf("stopped with %q, want %q", got, want)
	}
}

func TestWaitEndsWhenAnExclusiveServerDies(t *testing.T) {
	withoutAftermath(t)
	Disposable(t, "mysql")
	if err := syscall.Kill(ServerPIDs(t, "mysql")[0], syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	got := stopMessage(t, func(t testing.TB) { Eventually(t, "never", func() bool { return false }) })
	if want := "the server mysql has died"; !strings.Contains(got, want) {
		t.Errorf("stopped with %q, want %q", got, want)
	}
}
