// Package upgrade hands a running connector from a released binary to the current one and back,
// on real servers, and checks that no event is lost or reordered. See docs/reference/compatibility.md.
package upgrade

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

const repository = "../../.."

// The versions that a test of one stored format applies to. The other tests run against every release.
var (
	withoutLedger      = []string{"0.1.0"}
	withLedgerOnly     = []string{"0.2.0"}          // no tally
	withTally          = []string{"0.3.0", "0.4.0"} // and all else that stored_state_test.go lists
	withPurgeCutoff    = []string{"0.4.0"}          // and a Postgres position's message prefix and column hashes
	withoutColumnLists = []string{"0.1.0", "0.2.0"}
)

// releaseBuilds has a function for each version that returns the path of its binary.
var releaseBuilds = func() map[string]func() (string, error) {
	builds := map[string]func() (string, error){}
	for _, r := range release.All() {
		builds[r.Version] = sync.OnceValues(func() (string, error) { return buildRelease(r.Commit) })
	}
	return builds
}()

// binaries returns the paths of a release's binary and of the one under test.
func binaries(t testing.TB, version string) (released, current string) {
	t.Helper()
	build, listed := releaseBuilds[version]
	if !listed {
		t.Fatalf("%s is not in releases.txt", version)
	}
	released, err := build()
	if err != nil {
		t.Fatal(err)
	}
	return released, harness.BinaryPath(t)
}

// buildRelease builds a released commit into the test cache, unless it is there already.
func buildRelease(commit string) (string, error) {
	out, err := exec.Command(filepath.Join(repository, "test/support/services/ctl"), "cache").Output()
	if err != nil {
		return "", fmt.Errorf("ctl cache: %w", err)
	}
	bin := filepath.Join(strings.TrimSpace(string(out)), "bin")
	path := filepath.Join(bin, "outboxd-"+commit[:7])
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	if err := run(repository, "git", "cat-file", "-e", commit); err != nil {
		return "", fmt.Errorf("the released commit is not in this clone; if the clone is shallow, run git fetch --unshallow: %w", err)
	}
	if err := os.MkdirAll(bin, 0o755); err != nil {
		return "", err
	}
	work, err := os.MkdirTemp(bin, "release-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(work)
	if err := run(repository, "git", "archive", "-o", filepath.Join(work, "source.tar"), commit); err != nil {
		return "", err
	}
	if err := run(work, "tar", "-xf", "source.tar"); err != nil {
		return "", err
	}
	// With the settings of make build, the libraries are compiled already.
	err = run(work, "env", "CGO_ENABLED=0", "go", "build", "-trimpath", "-buildvcs=false",
		"-ldflags=-s -w -X main.version="+commit[:7], "-o", "outboxd", "./cmd/outboxd")
	if err != nil {
		return "", err
	}
	return path, os.Rename(filepath.Join(work, "outboxd"), path) // atomic, for checkouts that share the cache
}

func run(dir, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}
