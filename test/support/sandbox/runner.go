package sandbox

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// A Runner is the start of a command line, such as "docker", or the command that enters a sandbox.
type Runner []string

// With appends arguments.
func (r Runner) With(args ...string) Runner { return slices.Concat(r, args) }

// Try returns the standard output. The error has the standard error too.
func (r Runner) Try(args ...string) (string, error) {
	return r.tryFor(harness.Patience, args...)
}

func (r Runner) tryFor(limit time.Duration, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit) // not the test's context, which ends before its clean-up
	defer cancel()
	line := r.With(args...)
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

// Run is Try for a command that must succeed.
func (r Runner) Run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := r.Try(args...)
	must(t, err)
	return out
}

// RunSlow is Run for a command that compiles or downloads.
func (r Runner) RunSlow(t *testing.T, args ...string) {
	t.Helper()
	_, err := r.tryFor(4*harness.Patience, args...)
	must(t, err)
}

// Await repeats a command until it succeeds.
func (r Runner) Await(t *testing.T, what string, args ...string) {
	t.Helper()
	var err error
	defer func() {
		if err != nil {
			t.Logf("the last attempt: %v", err)
		}
	}()
	harness.Eventually(t, what, func() bool {
		_, err = r.Try(args...)
		return err == nil
	})
}

// LogOnFailure adds a command's output to the log of a failed test.
func (r Runner) LogOnFailure(t *testing.T, args ...string) {
	t.Cleanup(func() {
		if t.Failed() {
			out, err := r.Try(args...)
			t.Logf("%s: %v\n%s", strings.Join(args, " "), err, out)
		}
	})
}

// Shell runs a bash script, which stops at its first failure.
func (r Runner) Shell(t *testing.T, script string) string {
	t.Helper()
	return r.Run(t, "bash", "-e", "-o", "pipefail", "-c", script)
}

// Write creates a file and its directory.
func (r Runner) Write(t *testing.T, path, text string) {
	t.Helper()
	r.Run(t, "sh", "-ec", `mkdir -p "${1%/*}"; printf %s "$2" >"$1"`, "sh", path, text)
}

// Spawn leaves a command running in a sandbox.
func (r Runner) Spawn(t *testing.T, args ...string) {
	t.Helper()
	log := "/var/log/" + filepath.Base(args[0])
	r.With("sh", "-c", `setsid "$@" </dev/null >>"$0" 2>&1 &`, log).Run(t, args...)
	r.LogOnFailure(t, "tail", "-n", "40", log)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
