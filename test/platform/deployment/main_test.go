// Package deployment runs the image, the Dockerfile, the Compose files and the Debian package as their users do. It needs
// the output of make dist and make image, and root or sudo. See docs/development/platforms.md.
package deployment

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	return string(data)
}

// inRepository returns the absolute path of a file of the checkout.
func inRepository(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("../../..", name))
	must(t, err)
	return path
}

// made is inRepository for a file that a make target writes.
func made(t *testing.T, target, name string) string {
	t.Helper()
	path := inRepository(t, name)
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("run make %s first: %v", target, err)
	}
	return path
}

func ctl(t *testing.T, args ...string) string {
	t.Helper()
	return harness.Output(t, inRepository(t, "test/support/services/ctl"), args...)
}

func decode[T any](t *testing.T, text string) (value T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	return value
}

// A runner is the start of a command line, such as "docker", or the command that enters a sandbox.
type runner []string

func (r runner) with(args ...string) runner { return slices.Concat(r, args) }

// try returns the standard output. The error has the standard error too.
func (r runner) try(args ...string) (string, error) {
	return r.tryFor(harness.Patience, args...)
}

func (r runner) tryFor(limit time.Duration, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit) // not the test's context, which ends before its clean-up
	defer cancel()
	line := r.with(args...)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.WaitDelay = harness.Patience / 10 // a process in a sandbox outlives nsenter, and keeps the pipes open
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (r runner) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := r.try(args...)
	must(t, err)
	return out
}

// runSlow is run for a command that compiles or downloads.
func (r runner) runSlow(t *testing.T, args ...string) {
	t.Helper()
	_, err := r.tryFor(4*harness.Patience, args...)
	must(t, err)
}

// await repeats a command until it succeeds.
func (r runner) await(t *testing.T, what string, args ...string) {
	t.Helper()
	var err error
	defer func() {
		if err != nil {
			t.Logf("the last attempt: %v", err)
		}
	}()
	harness.Eventually(t, what, func() bool {
		_, err = r.try(args...)
		return err == nil
	})
}

// logOnFailure adds a command's output to the log of a failed test.
func (r runner) logOnFailure(t *testing.T, args ...string) {
	t.Cleanup(func() {
		if t.Failed() {
			out, err := r.try(args...)
			t.Logf("%s: %v\n%s", strings.Join(args, " "), err, out)
		}
	})
}

func (r runner) shell(t *testing.T, script string) string {
	t.Helper()
	return r.run(t, "bash", "-e", "-o", "pipefail", "-c", script)
}

func (r runner) write(t *testing.T, path, text string) {
	t.Helper()
	r.run(t, "sh", "-ec", `mkdir -p "${1%/*}"; printf %s "$2" >"$1"`, "sh", path, text)
}

// spawn leaves a command running in a sandbox.
func (r runner) spawn(t *testing.T, args ...string) {
	t.Helper()
	r.with("sh", "-c", `setsid "$@" </dev/null >>/var/log/spawned 2>&1 &`, "sh").run(t, args...)
	r.logOnFailure(t, "tail", "-n", "40", "/var/log/spawned")
}

// newSandbox starts the script sandbox, which describes the arguments, until the end of the test.
func newSandbox(t *testing.T, root, network string, directories ...string) runner {
	t.Helper()
	script := runner{inRepository(t, "test/platform/deployment/sandbox")}
	if os.Getuid() != 0 {
		sudo := runner{"sudo", "--non-interactive"}
		if _, err := sudo.try("true"); err != nil {
			t.Fatalf("this test needs root, or sudo without a password: %v", err)
		}
		script = sudo.with(script...)
	}
	name := harness.Unique("outboxd-test-")
	line := script.with("start", name, root, network).with(directories...)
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
	return script.with("enter", name, strings.TrimSpace(pid))
}
