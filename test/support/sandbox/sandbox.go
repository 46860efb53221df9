// Package sandbox runs container engines and systemd in namespaces of their own, so that they leave the machine
// unchanged. It needs root, or sudo without a password.
package sandbox

import (
	"bufio"
	"bytes"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// New starts the script sandbox, which describes the arguments, until the end of the test. The test must be in a
// package of test/platform.
func New(t *testing.T, root, network string, directories ...string) Runner {
	t.Helper()
	script := Runner{"../../support/sandbox/sandbox"}
	if os.Getuid() != 0 {
		sudo := Runner{"sudo", "--non-interactive"}
		if _, err := sudo.Try("true"); err != nil {
			t.Fatalf("this test needs root, or sudo without a password: %v", err)
		}
		script = sudo.With(script...)
	}
	name := harness.Unique("outboxd-test-")
	line := script.With("start", name, root, network).With(directories...)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Ctrl-C must not interrupt its clean-up
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = stdin.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("sandbox: %v\n%s", err, &stderr)
		}
	})
	pid, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		t.Fatalf("the sandbox did not start: %v", err)
	}
	return script.With("enter", name, strings.TrimSpace(pid))
}
