package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Backup copies the data of a running database service. restore kills the service, and starts it again from that copy.
// Like a base backup, the copy has no replication slots.
func Backup(t testing.TB, service string) (restore func()) {
	t.Helper()
	data := dataDir(t, service)
	backup := data + ".backup"
	snapshot(t, service, backup, "*.pid", "pg_replslot/*")
	return func() {
		t.Helper()
		Ctl(t, "kill", service)
		if err := os.RemoveAll(data); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(backup, data); err != nil {
			t.Fatal(err)
		}
		Ctl(t, "start", service)
	}
}

// copyData replaces the data of the stopped service to with that of the running service from, and returns its
// directory. Files that match omit are removed.
func copyData(t testing.TB, from, to string, omit ...string) string {
	t.Helper()
	target := dataDir(t, to)
	snapshot(t, from, target, omit...)
	return target
}

func dataDir(t testing.TB, service string) string {
	t.Helper()
	s := exclusive.all(t)[service]
	if s == nil {
		t.Fatalf("copying %s would disturb other tests: call harness.Exclusive first", service)
		return ""
	}
	return filepath.Join(s.dir, service, "data")
}

// snapshot replaces target with the data of a running service. The service is frozen meanwhile, so the copy is what a
// disk snapshot would hold.
func snapshot(t testing.TB, service, target string, omit ...string) {
	t.Helper()
	source := dataDir(t, service)
	if err := os.RemoveAll(target); err != nil {
		t.Fatal(err)
	}
	Ctl(t, "freeze", service)
	out, err := exec.Command("cp", "-a", source, target).CombinedOutput() // keeps the owner
	Ctl(t, "thaw", service)
	if err != nil {
		t.Fatalf("copy the data of %s: %v\n%s", service, err, out)
	}
	for _, pattern := range omit {
		paths, _ := filepath.Glob(filepath.Join(target, pattern))
		for _, path := range paths {
			if err := os.RemoveAll(path); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// appendFile appends text to a file, which it creates if necessary.
func appendFile(t testing.TB, path, text string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteString(text); err != nil {
		t.Fatal(err)
	}
}
