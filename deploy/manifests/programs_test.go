package manifests

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"
)

// tool returns the path of a program that test/support/services/ctl provides.
func tool(t *testing.T, name string) string {
	t.Helper()
	out, err := exec.Command("../../test/support/services/ctl", "tool", name).CombinedOutput()
	if err != nil {
		t.Fatalf("ctl tool %s: %v\n%s", name, err, out)
	}
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	return lines[len(lines)-1]
}

// runCleanly returns a command's standard output. A warning on standard error fails the test.
func runCleanly(t *testing.T, cmd *exec.Cmd) []byte {
	t.Helper()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil || stderr.Len() > 0 {
		t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
	}
	return out
}
