package harness

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"
)

// Output runs a command and returns its standard output. It stops the test if the command fails.
func Output(t *testing.T, name string, args ...string) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.Command(name, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}
