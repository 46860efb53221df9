package harness

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
)

// parallel is the default of -parallel. Many tests mostly wait, so it exceeds a small machine's cores; see Admit.
const parallel = 12

// Main implements TestMain. It runs the tests, then removes the pool's servers.
func Main(m *testing.M) {
	flag.Parse()
	explicit := false
	flag.Visit(func(f *flag.Flag) { explicit = explicit || f.Name == "test.parallel" })
	if !explicit {
		_ = flag.Set("test.parallel", strconv.Itoa(parallel)) // a valid value of a registered flag
	}
	_ = os.Setenv("PGSSLMODE", PostgresSSLMode) // a valid name and value
	if os.Getenv("OUTBOXD_TEST_POOL") != "" {
		presence() // a sibling that ends first leaves its idle servers to this one
	}
	code := m.Run()
	if err := closePool(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	if os.Getenv("OUTBOXD_TEST_CPU") != "" { // for command suite
		self := readStat(os.Getpid())
		fmt.Printf("CPU time: %.0f s\n", (self.own + self.exitedChildren).Seconds())
	}
	os.Exit(code)
}

// BinaryPath returns the path of the binary under test. Tests that run with -race get a binary built with -race.
// OUTBOXD_TEST_BINARY and OUTBOXD_TEST_RACE_BINARY name prebuilt ones.
func BinaryPath(t testing.TB) string {
	t.Helper()
	if path := prebuilt(); path != "" {
		return path
	}
	return built(t, usualBinary)
}

func prebuilt() string {
	if Race {
		return os.Getenv("OUTBOXD_TEST_RACE_BINARY")
	}
	return os.Getenv("OUTBOXD_TEST_BINARY")
}

// SearchingBinary returns a function like BinaryPath. If SearchesOften, its binary searches for unlogged rows so many
// times as often as usual. Its other timers are the usual ones.
func SearchingBinary(speedup int) func(testing.TB) string {
	searching := sync.OnceValues(func() (string, error) {
		return build(fmt.Sprint("outboxd-search-", speedup), fmt.Sprint("-X github.com/outboxd/outboxd/internal/base/timers.searchSpeedup=", speedup))
	})
	return func(t testing.TB) string {
		t.Helper()
		if !SearchesOften() {
			return BinaryPath(t)
		}
		return built(t, searching)
	}
}

// SearchesOften reports whether SearchingBinary builds the checkout. A prebuilt binary keeps its own timers.
func SearchesOften() bool { return prebuilt() == "" }

// ShortTimersBinary builds the checkout with the short timers of internal/base/timers, even if OUTBOXD_TEST_BINARY
// names another binary. In a long run it is the same as BinaryPath.
func ShortTimersBinary(t testing.TB) string {
	t.Helper()
	if Long() {
		return BinaryPath(t)
	}
	return built(t, shortTimersBinary)
}

var (
	usualBinary = sync.OnceValues(func() (string, error) { return build("outboxd-tested", "") })
	// It differs only in how it is linked, so nothing is compiled again.
	shortTimersBinary = sync.OnceValues(func() (string, error) {
		return build("outboxd-short-timers", "-X github.com/outboxd/outboxd/internal/base/timers.short=true")
	})
)

func built(t testing.TB, binary func() (string, error)) string {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// build builds bin/NAME. Test processes share the file, so only the first of them links it.
func build(name, linkerFlags string) (string, error) {
	root, err := repositoryRoot()
	if err != nil {
		return "", err
	}
	if Race {
		name += "-race"
	}
	path := filepath.Join(root, "bin", name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", err
	}
	defer unlock(lockFile(path+".lock", syscall.LOCK_EX))

	cmd := exec.Command("go", "build", "-race="+strconv.FormatBool(Race), "-ldflags=-s -w "+linkerFlags,
		"-o", path, "./cmd/outboxd")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the binary: %w\n%s", err, out)
	}
	return path, nil
}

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
