package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// BuildRelease returns the path of a released commit's binary. It builds it into the test cache, unless it is there
// already.
func BuildRelease(commit string) (string, error) {
	repository, err := repositoryRoot()
	if err != nil {
		return "", err
	}
	out, err := exec.Command(filepath.Join(repository, "test/support/services/ctl"), "cache").Output()
	if err != nil {
		return "", fmt.Errorf("ctl cache: %w", err)
	}
	bin := filepath.Join(strings.TrimSpace(string(out)), "bin")
	path := filepath.Join(bin, "outboxd-"+commit[:7])
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	if err := runIn(repository, "git", "cat-file", "-e", commit); err != nil {
		return "", fmt.Errorf("the released commit is not in this clone; if the clone is shallow, run git fetch --unshallow: %w", err)
	}
	if err := os.MkdirAll(bin, 0o755); err != nil {
		return "", err
	}
	work, err := os.MkdirTemp(bin, "release-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(work) //nolint:errcheck // a leftover in the cache does no harm
	if err := runIn(repository, "git", "archive", "-o", filepath.Join(work, "source.tar"), commit); err != nil {
		return "", err
	}
	if err := runIn(work, "tar", "-xf", "source.tar"); err != nil {
		return "", err
	}
	// With the settings of make build, the libraries are compiled already.
	err = runIn(work, "env", "CGO_ENABLED=0", "go", "build", "-trimpath", "-buildvcs=false",
		"-ldflags=-s -w -X main.version="+commit[:7], "-o", "outboxd", "./cmd/outboxd")
	if err != nil {
		return "", err
	}
	return path, os.Rename(filepath.Join(work, "outboxd"), path) // atomic, for checkouts that share the cache
}

func runIn(dir, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}
