package e2e

import (
	"bufio"
	"io"
	"os/exec"
	"regexp"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// goroutineStack accepts any goroutine, because Go may omit the stack of one that is running on another thread.
var goroutineStack = regexp.MustCompile(`(?m)^goroutine [1-9].*:\n.+\n\t\S+\.go:\d+`)

// By default Go exits with 2, which would make a crash look like a configuration error.
func TestFatalSignalAbortsWithStackAndWithoutCore(t *testing.T) {
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGSEGV, syscall.SIGABRT, syscall.SIGQUIT, syscall.SIGBUS} {
		cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", `ulimit -c "$(ulimit -Hc)" && exec "$0" run`, harness.BinaryPath(t))
		cmd.Dir = t.TempDir()
		cmd.Env = []string{"OUTBOXD_SOURCE_URL=postgres://cdc:secret@" + harness.FreeAddr(t) + "/shop", "OUTBOXD_SINK=stdout", "OUTBOXD_HTTP_ADDR=off"}
		stderr, err := cmd.StderrPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		log := bufio.NewReader(stderr)
		if _, err := log.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
		if err := cmd.Process.Signal(signal); err != nil {
			t.Fatal(err)
		}
		rest, _ := io.ReadAll(log)
		err = cmd.Wait()
		if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGABRT || status.CoreDump() {
			t.Errorf("%v: %v, want SIGABRT without a core", signal, err)
		}
		if !goroutineStack.Match(rest) {
			t.Errorf("%v: no stack in the output:\n%.2000s", signal, rest)
		}
	}
}
