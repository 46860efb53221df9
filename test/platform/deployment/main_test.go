// Package deployment runs the image, the Dockerfile, the Compose files and the Debian package as their users do. It needs
// the output of make dist and make image, and root or sudo. See docs/development/platforms.md.
package deployment

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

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
