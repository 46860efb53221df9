package compat

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const mainPackage = "github.com/outboxd/outboxd/cmd/outboxd"

// binary is the path of the built command.
type binary string

func build(t *testing.T) binary {
	t.Helper()
	path := filepath.Join(t.TempDir(), "outboxd")
	if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", path, mainPackage).CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return binary(path)
}

// offline returns a valid configuration whose servers refuse connections.
func offline(more ...string) []string {
	return append([]string{
		"OUTBOXD_SOURCE_URL=postgres://cdc@127.0.0.1:1/shop",
		"OUTBOXD_KAFKA_BROKERS=127.0.0.1:1",
		"OUTBOXD_CHECKPOINT=file:checkpoint",
		"OUTBOXD_HTTP_ADDR=127.0.0.1:1",
	}, more...)
}

// command returns a command that has no variables but env and runs in a temporary directory.
func (b binary) command(t *testing.T, env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), string(b), args...)
	cmd.Env, cmd.Dir = append([]string{}, env...), filepath.Dir(string(b))
	return cmd
}

type result struct {
	exit           int
	stdout, stderr string
}

func (b binary) run(t *testing.T, env []string, args ...string) result {
	t.Helper()
	var stdout, stderr strings.Builder
	cmd := b.command(t, env, args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); cmd.ProcessState == nil {
		t.Fatalf("outboxd %v: %v", args, err)
	}
	return result{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}

func tempFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
