package harness

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
)

// parallel is the default of -parallel. The tests mostly wait for servers, so it exceeds a small machine's cores.
const parallel = 8

// Main implements TestMain. It runs the tests, then removes the pool's servers and the binary, if it built one.
func Main(m *testing.M) {
	flag.Parse()
	explicit := false
	flag.Visit(func(f *flag.Flag) { explicit = explicit || f.Name == "test.parallel" })
	if !explicit {
		_ = flag.Set("test.parallel", strconv.Itoa(parallel)) // a valid value of a registered flag
	}
	code := m.Run()
	if err := errors.Join(pool.close(), os.RemoveAll(buildDir)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// BinaryPath returns the path of the binary under test. Tests that run with -race get a binary built with -race.
// OUTBOXD_TEST_BINARY and OUTBOXD_TEST_RACE_BINARY name prebuilt ones.
func BinaryPath(t testing.TB) string {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

var buildDir string

var binary = sync.OnceValues(func() (string, error) {
	prebuilt := os.Getenv("OUTBOXD_TEST_BINARY")
	if Race {
		prebuilt = os.Getenv("OUTBOXD_TEST_RACE_BINARY")
	}
	if prebuilt != "" {
		return prebuilt, nil
	}
	root, err := repositoryRoot()
	if err != nil {
		return "", err
	}
	if buildDir, err = os.MkdirTemp("", "outboxd-test-"); err != nil {
		return "", fmt.Errorf("create a directory for the binary: %w", err)
	}
	path := filepath.Join(buildDir, "outboxd")
	build := exec.Command("go", "build", "-race="+strconv.FormatBool(Race), "-o", path, "./cmd/outboxd")
	build.Dir = root
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the binary: %w\n%s", err, out)
	}
	return path, nil
})

// repositoryRoot returns the nearest ancestor of the working directory that contains cmd/outboxd.
func repositoryRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "cmd", "outboxd")); err == nil {
			return dir, nil
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			return "", fmt.Errorf("no parent directory contains cmd/outboxd")
		}
		dir = parent
	}
}
